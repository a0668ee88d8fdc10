//! The log stores of the catalog, from the spec file to the host plans.

use muster_model::plan::{LogsPlan, TELEMETRY_FEATURE};

use super::app_secrets::serves;
use super::claims::{apply_file, errors, world};
use super::*;
use crate::plan::published;
use crate::spec::spec_file;
use crate::state::OperationKind;

fn file(settings: &str) -> String {
    format!("muster: 1\nplatform: demo\nservices:\n  logs: {{ {settings} }}\n")
}

/// Host 3 has an old agent.
fn running(settings: &str) -> World {
    let mut world = world();
    for host in [host_id(1), host_id(2)] {
        let mut facts = HostFacts::clone(&world.state.hosts[&host].facts);
        facts.features.push(TELEMETRY_FEATURE.to_owned());
        let (boot, engine) = (BootId("boot-1".to_owned()), (true, world.now));
        world.must(CommandKind::HostFacts {
            host,
            boot,
            facts: Arc::new(facts),
            engine,
            conditions: Vec::new(),
        });
    }
    apply_file(&mut world, &file(settings));
    world.run_until("the store serves", |state| serves(state, "logs"));
    world.run_for(Millis::seconds(5));
    world
}

fn logs_plan(world: &World, host: usize) -> Option<LogsPlan> {
    published(&world.state, &host_id(host)).unwrap().telemetry.logs
}

#[test]
fn agents_are_told_of_every_replica_also_while_it_is_stopped() {
    let mut world = running("kind: victoria-logs, replicas: 2, retention: 2d");
    let plan = logs_plan(&world, 1).unwrap();
    assert_eq!(plan.stores.iter().map(|store| store.address.port()).collect::<Vec<_>>(), [9428, 9428]);
    assert_eq!((plan.api.as_str(), plan.retention_seconds), (LogsPlan::VICTORIA_LOGS, 172_800));
    assert_eq!((logs_plan(&world, 2).as_ref(), logs_plan(&world, 3)), (Some(&plan), None));
    let stop = world.request("logs", OperationKind::Stop);
    assert_eq!(world.await_end(stop.0), OperationState::Done);
    world.run_for(Millis::seconds(1));
    assert_eq!(logs_plan(&world, 1), Some(plan));
}

#[test]
fn loki_is_configured_for_what_the_agents_are_told() {
    let world = running("kind: loki, retention: 30d");
    let plan = logs_plan(&world, 1).unwrap();
    assert_eq!((plan.api.as_str(), plan.push_path.as_str()), (LogsPlan::LOKI, "/loki/api/v1/push"));
    let (_, member) = world.state.members.of(&name("logs")).next().unwrap();
    let files = &member.rendering.as_ref().unwrap().rendered.files;
    let config = &files.iter().find(|file| file.path == "/muster/loki.yaml").unwrap().content;
    assert!(config.contains(&format!("  http_listen_port: {}\n", plan.stores[0].address.port())), "{config}");
    assert!(config.contains("  retention_period: \"2592000s\"\n"), "{config}");
    assert!(config.contains("  query_ingesters_within: 0s\n"), "{config}");
}

#[test]
fn settings_out_of_range_are_refused_at_their_field() {
    for kind in ["loki", "victoria-logs"] {
        for setting in
            ["retention: 1h", "retention: 400d", "retention: 7", "replicas: 4", "retention_size: 1MiB"]
        {
            let yaml = file(&format!("kind: {kind}, {setting}"));
            let found = spec_file::parse(&yaml).err().unwrap_or_else(|| errors(&yaml));
            let field = format!("services.logs.{}", setting.split_once(':').unwrap().0);
            assert!(found.iter().any(|one| one.path == field && one.line == 4), "{yaml}{found:?}");
        }
    }
}
