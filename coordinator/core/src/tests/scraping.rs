//! Discovery: which targets Prometheus gets, by which way it reaches each, and the agents' blocks in the monitoring network.

use serde_json::{Value, json};

use super::*;
use crate::kind::discovery::TargetGroup;
use crate::plan::telemetry::{bridge, targets};
use crate::state::format::STATE_FORMAT;

/// A service as the catalog stores its role.
fn scraper() -> Value {
    json!({
        "kind": "app", "image": "prom:1", "networks": ["monnet"], "metrics": 9090,
        "provides": { "role": "metrics", "exports": {} },
    })
}

fn upgrade_agent(world: &mut World, number: usize) {
    let row = &world.state.hosts[&host_id(number)];
    let facts = HostFacts {
        features: vec![muster_model::plan::TELEMETRY_FEATURE.to_owned()],
        ..(*row.facts).clone()
    };
    let (boot, engine) = (row.boot.clone().unwrap(), row.engine);
    let (host, facts) = (host_id(number), Arc::new(facts));
    world.must(CommandKind::HostFacts { host, boot, facts, engine, conditions: Vec::new() });
}

/// The first `upgraded` of the hosts have a current agent.
pub(super) fn platform(hosts: usize, upgraded: usize, mut services: Value) -> World {
    let mut world = World::new(hosts);
    world.must(CommandKind::RaiseFormat { to: STATE_FORMAT });
    world.must(CommandKind::NameCoordinator { node: 1, name: name("first") });
    (1..=upgraded).for_each(|number| upgrade_agent(&mut world, number));
    services["metrics"] = scraper();
    world.apply_spec(&spec(services));
    world.run_for(Millis::seconds(60));
    assert!(all_ready(&world.state));
    world
}

fn member<'a>(state: &'a State, service: &str) -> &'a crate::state::Member {
    state.members_of(&name(service))[&1].1
}

fn all_targets(state: &State) -> Vec<TargetGroup> {
    let spec = &state.services[&name("metrics")].spec;
    [targets::control_plane(state, spec, &member(state, "metrics").host), targets::shared(state, spec)]
        .concat()
}

fn instances(state: &State, job: &str) -> Vec<String> {
    let of_job = all_targets(state).into_iter().filter(|group| group.labels["job"] == job);
    of_job.map(|group| group.labels["instance"].clone()).collect()
}

fn web(networks: &[&str], metrics: &Value) -> Value {
    json!({ "kind": "app", "image": "web:1", "networks": networks, "metrics": metrics })
}

#[test]
fn every_target_is_open_to_the_scraper_and_relayed_if_it_is_outside_monnet() {
    let world = platform(
        3,
        3,
        json!({
            "pg-main": { "kind": "postgres", "metrics": true },
            "outside": web(&["proxy"], &json!({ "port": 9100, "path": "/stats" })),
            "inside": web(&["proxy", "monnet"], &json!(9100)),
            "query": web(&["monnet"], &json!({ "port": 9100, "path": "/stats?format=text" })),
        }),
    );
    let state = &world.state;
    for (job, count) in [("muster", 1), ("muster-coordinator", 1), ("muster-agent", 3), ("app", 4)] {
        assert_eq!(instances(state, job).len(), count, "{job}");
    }
    for job in ["postgres", "patroni"] {
        assert_eq!(instances(state, job), ["pg-main/1", "pg-main/2", "pg-main/3"]);
    }
    assert_eq!(instances(state, "etcd").len(), 3);
    let scraper = bridge::address_of(member(state, "metrics")).unwrap();
    let plans: Vec<HostPlan> = state.hosts.keys().map(|host| plan::published(state, host).unwrap()).collect();
    let rules = || plans.iter().flat_map(|plan| &plan.network.rules);
    let pages = || plans.iter().flat_map(|plan| &plan.telemetry.metrics.as_ref().unwrap().pages);
    for group in all_targets(state) {
        let mut open = rules().filter(|rule| format!("{}:{}", rule.address, rule.port) == group.targets[0]);
        assert!(open.any(|rule| rule.sources.iter().any(|net| net.contains(&scraper))), "{group:?}");
        let path = &group.labels["__metrics_path__"];
        assert_eq!(path.starts_with("/members/"), pages().any(|page| page.at == *path), "{group:?}");
    }
    let relayed: BTreeSet<&str> = pages().map(|page| page.path.as_str()).collect();
    assert_eq!(relayed, BTreeSet::from(["/stats", "/stats?format=text"]));
    let declared: Vec<_> = rules().filter(|rule| [9100, 9471].contains(&rule.port)).collect();
    assert_eq!(declared.len(), 4, "three agents and `inside`");
    assert!(declared.iter().all(|rule| rule.network == name("monnet") && rule.sources == [scraper.into()]));
}

#[test]
fn a_lost_host_stays_listed_and_a_stopped_service_does_not() {
    let mut services = json!({ "web": web(&["proxy"], &json!(9100)) });
    services["web"]["volumes"] = json!([{ "name": "data", "path": "/data" }]);
    let mut world = platform(3, 3, services);
    let (before, inputs) = (all_targets(&world.state), member(&world.state, "metrics").rendering.clone());
    let lost = (1..=3).find(|number| host_id(*number) == member(&world.state, "web").host).unwrap();
    assert_ne!(host_id(lost), member(&world.state, "metrics").host);
    world.down(lost);
    world.run_for(Millis::seconds(60));
    assert_eq!(all_targets(&world.state), before);
    assert_eq!(member(&world.state, "metrics").rendering, inputs, "nothing is rendered again");
    world.up(lost, "boot-2");
    let kind = crate::state::OperationKind::Stop;
    world.must(CommandKind::StartOperation { service: name("web"), kind, seen: None });
    world.run_for(Millis::seconds(60));
    assert_eq!(instances(&world.state, "app"), ["metrics/1"]);
    assert_ne!(member(&world.state, "metrics").rendering, inputs);
}

#[test]
fn an_old_agent_is_left_out_until_it_is_upgraded() {
    let mut world = platform(3, 2, json!({}));
    assert_eq!(instances(&world.state, "muster-agent"), ["vps-1", "vps-2"]);
    let old = plan::published(&world.state, &host_id(3)).unwrap();
    assert!(old.telemetry.is_empty() && old.network.networks.is_empty());
    upgrade_agent(&mut world, 3);
    world.run_for(Millis::seconds(5));
    assert_eq!(instances(&world.state, "muster-agent").len(), 3);
}

#[test]
fn hosts_beyond_the_blocks_of_monnet_are_named_and_nothing_is_handed_back_and_forth() {
    let mut world = platform(17, 17, json!({}));
    assert_eq!(instances(&world.state, "muster-agent").len(), 16);
    assert_eq!(world.lead(), 0);
    let notices =
        Vec::from_iter(world.shown_notices().into_iter().filter(|it| it.contains("sends no metrics")));
    assert!(notices.len() == 1 && notices[0].contains("vps-17"), "{notices:?}");
}

#[test]
fn a_platform_without_monitoring_has_none_of_it() {
    let mut world = World::new(2);
    world.must(CommandKind::RaiseFormat { to: STATE_FORMAT });
    upgrade_agent(&mut world, 1);
    world.apply_spec(&spec(json!({ "web": web(&["proxy"], &json!(9100)) })));
    world.run_for(Millis::seconds(10));
    assert!(!world.state.blocks.contains_key(&bridge::network()));
    let plan = plan::published(&world.state, &member(&world.state, "web").host).unwrap();
    assert!(plan.telemetry.is_empty() && plan.network.rules.is_empty());
}
