//! The output of `muster explain`.

use super::*;
use crate::status::explain;

#[test]
fn one_slot_is_explained_without_the_others() {
    let mut world = World::with_postgres();
    let slot = "pg-main/2".parse().unwrap();
    let host = world.state.members_of(&name("pg-main"))[&2].1.host.clone();
    world.down((1..=3).find(|number| host_id(*number) == host).unwrap());
    let told = explain::slot(&world.state, &slot, world.now).unwrap();
    let lines = |title: &str| {
        let section = told.sections.iter().find(|section| section.title == title).unwrap();
        section.lines.join("\n")
    };
    assert!(
        lines("Placement").starts_with("pg-main/2: member ") && !lines("Placement").contains("pg-main/3: ")
    );
    assert!(
        lines("Gates").starts_with("pg-main/2 on ") && lines("Gates").contains("host is down"),
        "{told:?}"
    );
    assert!(!told.events.is_empty() && told.events.iter().all(|event| event.about == "pg-main/2"));
    assert!(explain::slot(&world.state, &"pg-main/9".parse().unwrap(), world.now).is_none());
}

/// `muster host drain` reads the host's members from this.
#[test]
fn a_service_does_not_hide_a_host_of_the_same_name() {
    let mut world = World::with_postgres();
    world.state.hosts.get_mut(&host_id(1)).unwrap().name = name("pg-main");
    let view = explain::named(&world.state, &name("pg-main"), world.now).unwrap();
    assert!(!view.members.is_empty());
    for title in ["Placement of pg-main", "Host"] {
        assert!(view.sections.iter().any(|section| section.title == title), "{title}");
    }
}

/// Such a service would be shown as not bootstrapped forever.
#[test]
fn bootstrap_is_not_mentioned_for_independent_members() {
    let database = World::with_postgres();
    let app = super::next_steps::web(1);
    let tells = |world: &World, service: &str| {
        let told = explain::service(&world.state, &name(service), world.now).expect("it is there");
        told.sections.iter().flat_map(|section| &section.lines).any(|line| line.contains("bootstrapped"))
    };
    assert!(tells(&database, "pg-main") && tells(&database, "pg-main-etcd"));
    assert!(!tells(&database, "pg-main-proxy") && !tells(&app, "web"));
}
