//! Dry runs: the changes, warnings and refusals of a plan.

use muster_model::view::PlanView;
use muster_spec::Places;

use super::*;
use crate::review::dry_run;

/// Plans a spec that has no source file.
fn plan(world: &World, spec: &Arc<PlatformSpec>) -> PlanView {
    dry_run::plan(&world.state, spec, &Places::default(), world.now, &[])
}

fn json(text: &str) -> Arc<PlatformSpec> {
    spec(serde_json::from_str(text).unwrap())
}

#[test]
fn a_first_apply_says_where_members_go_and_what_survives() {
    let world = World::new(3);
    let view = plan(&world, &spec(postgres()));
    assert_eq!(view.refusals, Vec::new());
    assert_eq!(view.placement.len(), 8, "{:?}", view.placement);
    assert_eq!(view.changes[0].mark, "+");
    assert!(
        view.survivability.iter().any(|line| line == "pg-main survives the loss of any one host"),
        "{view:?}"
    );
}

#[test]
fn a_changed_image_re_creates_members_and_another_field_does_not() {
    let world = World::with_postgres();
    let image = json(r#"{"pg-main":{"kind":"postgres","image":"muster/postgres:15.9"}}"#);
    let view = plan(&world, &image);
    assert_eq!(
        (view.changes[0].mark.as_str(), view.changes[0].what.as_str()),
        ("+/-", "service pg-main: image")
    );
    let quiet = json(r#"{"pg-main":{"kind":"postgres","replace_after":"1h"}}"#);
    assert_eq!(plan(&world, &quiet).changes[0].mark, "~");
    let major = json(r#"{"pg-main":{"kind":"postgres","image":"muster/postgres:16"}}"#);
    let refused = plan(&world, &major).refusals;
    assert!(refused.len() == 1 && refused[0].message.contains("different major versions"), "{refused:?}");
}

#[test]
fn a_file_that_reverts_a_commands_change_gets_a_warning() {
    let mut world = World::with_postgres();
    let file = "muster: 1\nplatform: demo\nservices:\n  pg-main: { kind: postgres, members: 3 }\n";
    let written = json(r#"{"pg-main":{"kind":"postgres","members":3}}"#);
    world.must(CommandKind::ApplySpec { spec: Arc::clone(&written), yaml: file.into(), at: None });
    world.join(4);
    let four = r#"{"pg-main":{"kind":"postgres","members":4,"parameters":{"work_mem":"8MB"}}}"#;
    world.must(CommandKind::ApplySpec { spec: json(four), yaml: "".into(), at: None });
    let view = plan(&world, &written);
    let said = |text: &str| view.warnings.iter().any(|line| line.contains(text));
    assert!(
        said("`members` was changed to 4 by a command") && said("this file has 3"),
        "{:?}",
        view.warnings
    );
    let same = plan(&world, &json(four));
    assert_eq!(same.warnings, Vec::<String>::new());
    let other = four.replace("8MB", "16MB");
    let view = plan(&world, &json(&other));
    let line =
        view.changes.iter().find(|change| change.what == "service pg-main: parameters.work_mem").unwrap();
    assert_eq!((line.from.as_deref(), line.to.as_deref()), (Some("8MB"), Some("16MB")));
}

#[test]
fn members_on_hosts_that_are_no_longer_allowed_are_named() {
    let world = World::with_postgres();
    let only = json(r#"{"pg-main":{"kind":"postgres","place":{"hosts":["vps-1","vps-2"]}}}"#);
    let view = plan(&world, &only);
    let named =
        view.warnings.iter().filter(|line| line.contains("vps-3, which is not listed in `place.hosts`"));
    assert!(named.count() >= 2, "{:?}", view.warnings);
    assert!(view.warnings.iter().any(|line| line.contains("until `muster service replace pg-main/")));
}

#[test]
fn no_replacement_is_suggested_for_the_only_copy() {
    let mut world = World::new(2);
    let on = |host: &str| {
        json(&format!(
            r#"{{"pg-main":{{"kind":"postgres","mode":"single","place":{{"hosts":["{host}"]}}}}}}"#
        ))
    };
    world.apply_spec(&on("vps-1"));
    world.run_until("all ready", |state| state.members.len() == 2 && all_ready(state));
    let view = plan(&world, &on("vps-2"));
    let line = view.warnings.iter().find(|line| line.starts_with("pg-main/1 is on host vps-1")).unwrap();
    assert!(line.ends_with("it stays there because it has the only copy of its data"), "{line}");
}

#[test]
fn users_that_are_cut_off_or_led_elsewhere_are_named() {
    let world = World::with_postgres();
    let told = |users: &str| {
        let text = r#"{"pg-main":{"kind":"postgres","users":[USERS]}}"#;
        plan(&world, &json(&text.replace("USERS", users))).warnings
    };
    let cut = "pg-main: user `app` will lose access; to keep it, list it under `users:`";
    assert_eq!(told(r#"{"name":"report"}"#), [cut]);
    let led = told(r#"{"name":"report"},{"name":"app"}"#);
    assert!(
        led.len() == 1 && led[0].contains("user `app` will point to `report` instead of `app`"),
        "{led:?}"
    );
    assert_eq!(told(r#"{"name":"app"},{"name":"report"}"#), Vec::<String>::new());
}

#[test]
fn a_default_network_that_is_written_as_it_is_changes_nothing() {
    let world = World::new(1);
    let changes = |subnet: &str| {
        let yaml = format!("muster: 1\nplatform: demo\nnetworks:\n  proxy: {{subnet: {subnet}}}\n");
        plan(&world, &Arc::new(muster_spec::parse(&yaml).unwrap().spec)).changes
    };
    assert_eq!(changes("172.30.0.0/24"), Vec::new());
    let other = changes("10.9.0.0/24");
    assert!(other.len() == 1 && other[0].mark == "~" && other[0].what == "network proxy", "{other:?}");
}

#[test]
fn respelling_is_no_change_and_a_shell_default_is_a_warning() {
    let file = |fields: &str| {
        let yaml =
            format!("muster: 1\nplatform: demo\nservices:\n  web: {{kind: app, image: a:1, {fields}}}\n");
        Arc::new(crate::spec::spec_file::parse(&yaml).unwrap().spec)
    };
    let mut world = World::new(1);
    let applied = file("command: [a, b], env: {A: '1'}, ports: [{port: 80}], stop: {timeout: 90s}");
    world.state = dry_run::trial(&world.state, &applied, world.now);
    let view = plan(&world, &file("command: a b, env: [A=1], ports: 80, stop: {timeout: 1m30s}"));
    assert_eq!((view.changes, view.warnings), (Vec::new(), Vec::new()));
    let warnings = plan(&world, &file("command: [sh, -c, 'a ${B:-2}'], env: {A: '${A:-1}'}")).warnings;
    assert!(
        warnings.len() == 1 && warnings[0].starts_with("services.web.env.A: `${A:-...}`"),
        "{warnings:?}"
    );
}

#[test]
fn a_dry_run_changes_nothing() {
    let world = World::with_postgres();
    let before = world.state.clone();
    let _ = plan(&world, &spec(postgres()));
    assert_eq!(before, world.state);
}

#[test]
fn a_strict_database_survives_a_host_with_three_members_and_not_with_two() {
    let mut world = World::new(3);
    let strict = |members: u32| {
        let text =
            r#"{"pg-main":{"kind":"postgres","synchronous_strict":true,"survive":"host","members":N}}"#;
        json(&text.replace('N', &members.to_string()))
    };
    let judge = |world: &World| {
        assert_eq!(plan(world, &strict(3)).refusals, Vec::new());
        let found = plan(world, &strict(2)).refusals;
        assert!(found.len() == 2 && found[0].message.contains("until a replica confirms"), "{found:?}");
    };
    judge(&world);
    // The surplus third member still runs, but must not be counted.
    world.apply_spec(&strict(3));
    world.run_until("all ready", |state| state.members.len() == 8 && all_ready(state));
    judge(&world);
}

#[test]
fn an_outage_refuses_no_file_that_demands_to_survive_a_host() {
    let mut world = World::new(3);
    let written =
        |more: &str| json(&format!(r#"{{"pg-main":{{"kind":"postgres","survive":"host"{more}}}}}"#));
    world.apply_spec(&written(""));
    world.run_until("all ready", |state| state.members.len() == 8 && all_ready(state));
    world.down(2);
    assert!(
        plan(&world, &written("")).survivability.iter().any(|line| line.starts_with("losing host vps-1"))
    );
    for more in ["", r#","replace_after":"1h""#, r#","image":"muster/postgres:15.9""#] {
        let view = plan(&world, &written(more));
        assert_eq!((view.refusals, view.warnings), (Vec::new(), Vec::new()), "{more}");
    }
    // An applied spec that no longer meets `survive` gets a warning, not a refusal.
    world.state.hosts.get_mut(&host_id(3)).unwrap().zone = "zone-1".to_owned();
    let by_zone = json(r#"{"pg-main":{"kind":"postgres","survive":"zone"}}"#);
    assert!(!plan(&world, &by_zone).refusals.is_empty());
    world.apply_spec(&by_zone);
    let view = plan(&world, &by_zone);
    assert!(
        view.refusals.is_empty() && view.warnings.iter().any(|line| line.contains("losing zone zone-1")),
        "{view:?}"
    );
}

#[test]
fn lowering_parameters_warns_that_writes_stop() {
    let world = World::with_postgres();
    let parameters = |number: u32| {
        json(&format!(r#"{{"pg-main":{{"kind":"postgres","parameters":{{"max_connections":{number}}}}}}}"#))
    };
    assert!(plan(&world, &parameters(50)).warnings.iter().any(|line| line.contains("writes stop")));
    assert_eq!(plan(&world, &parameters(200)).warnings, Vec::<String>::new());
}
