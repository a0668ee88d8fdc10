//! Which members are told to refuse writes when a disk runs out, and what is shown.

use muster_model::observed::DiskReport;
use muster_model::plan::{Ask, CLASSES_FEATURE, S3Operation};
use muster_model::view::HealthWord;
use serde_json::json;

use super::disk_space::{GIB, member, platform, report, usage};
use super::health::status;
use super::*;
use crate::kind::restriction::{IN_FORCE, LIFT, RESTRICT};

const DATABASE: &str = "pg-main";

fn database() -> World {
    platform(3, json!({ DATABASE: { "kind": "postgres", "pool": true } }))
}

/// Reports the disk of one slot, of which its member and other files use this many GiB.
fn fill(world: &mut World, service: &str, slot: u32, own: u64, others: u64) {
    let (id, host) = member(world, service, slot);
    let outgrowing = Vec::from_iter((own + others > 84).then_some(id));
    let mut disk = DiskReport { outgrowing, ..usage(id, own * GIB) };
    disk.file_systems[0].free -= others * GIB;
    report(world, &host, disk);
}

/// The requests of the members of a service that have the probe `probe`.
fn asked(world: &World, service: &str, probe: &str) -> Vec<Ask> {
    let service = name(service);
    let members = world.state.members.of(&service).map(|(_, row)| row);
    let probes = members.flat_map(|row| crate::plan::probes::added(&world.state, row));
    probes.filter(|it| it.name == probe).map(|it| it.probe.ask).collect()
}

pub(super) fn outgrown() -> World {
    let mut world = database();
    fill(&mut world, DATABASE, 2, 86, 0);
    world
}

#[test]
fn all_members_are_restricted_until_the_smallest_disk_has_space() {
    let mut world = outgrown();
    assert_eq!(asked(&world, DATABASE, RESTRICT).len(), 3);
    assert_eq!(asked(&world, "pg-main-etcd", RESTRICT), []);
    let view = status(&world.state);
    let health = &view.services[0].health;
    assert_eq!((health.word, health.reasons[0].code()), (HealthWord::Down, "writes-refused-for-disk"));
    let problem = |id: &str| view.problems.iter().find(|it| it.id == id).unwrap();
    let (full, host) = (problem("database-full/pg-main"), member(&world, DATABASE, 2).1);
    assert!(full.urgent && full.summary.contains(&world.state.host_name(&host)), "{full:?}");
    assert_eq!(problem("service/pg-main").cause.as_ref(), Some(&full.id));

    fill(&mut world, DATABASE, 2, 40, 0);
    assert_eq!(asked(&world, DATABASE, LIFT).len(), 3);
    assert_eq!(status(&world.state).services[0].health.word, HealthWord::Healthy);
}

#[test]
fn other_files_on_one_host_stop_writes_only_if_the_other_members_cannot_continue() {
    let mut world = database();
    for (slot, others) in [(1, 0), (2, 0), (3, 75)] {
        fill(&mut world, DATABASE, slot, 10, others);
    }
    assert_eq!(asked(&world, DATABASE, RESTRICT).len(), 3, "its own growth has reached the reserve");

    let mut world = database();
    for (slot, others) in [(1, 0), (2, 0), (3, 78)] {
        fill(&mut world, DATABASE, slot, 10, others);
    }
    assert_eq!(asked(&world, DATABASE, RESTRICT), []);
    assert!(
        status(&world.state).problems.iter().any(|it| it.summary.starts_with("pg-main is about to fill"))
    );

    let mut world = database();
    for (slot, own, others) in [(1, 10, 0), (2, 10, 38), (3, 45, 43)] {
        fill(&mut world, DATABASE, slot, own, others);
    }
    assert_eq!(asked(&world, DATABASE, RESTRICT).len(), 3, "the second disk is as full, and has not said so");
}

#[test]
fn poolers_follow_what_the_primary_reports() {
    let mut world = outgrown();
    assert_eq!(asked(&world, "pg-main-pool", LIFT).len(), 2);
    let id = member(&world, DATABASE, 1).0;
    let seen = world.state.members.get_mut(id).unwrap().observed.as_mut().unwrap();
    seen.facts.insert(IN_FORCE.to_owned(), "yes".to_owned());
    assert_eq!(asked(&world, "pg-main-pool", RESTRICT).len(), 2);
}

#[test]
fn the_plans_of_nats_refuse_publishing_only_while_a_disk_is_full() {
    let mut world = platform(3, json!({ "bus": { "kind": "nats" } }));
    let members = |world: &mut World| {
        world.rounds(3);
        let plans = world.state.hosts.keys().filter_map(|host| crate::plan::published(&world.state, host));
        plans.flat_map(|plan| plan.members).map(|it| it.rendered).collect::<Vec<_>>()
    };
    let refusing = |all: &[muster_model::plan::Rendered]| {
        all.iter().filter(|it| it.files[0].content.contains("default_permissions")).count()
    };
    let before = members(&mut world);
    fill(&mut world, "bus", 1, 86, 0);
    let during = members(&mut world);
    assert_eq!([refusing(&before), refusing(&during)], [0, 3]);
    assert_eq!(before[0].container_hash(), during[0].container_hash(), "it restarts");
    fill(&mut world, "bus", 1, 40, 0);
    assert_eq!(members(&mut world), before);
}

#[test]
fn an_older_agent_gets_no_request_that_it_cannot_read() {
    let mut world = platform(3, json!({ "files": { "kind": "s3" } }));
    fill(&mut world, "files", 1, 86, 0);
    for (index, host) in world.state.hosts.values_mut().enumerate() {
        let features = &mut Arc::make_mut(&mut host.facts).features;
        features.retain(|it| it != CLASSES_FEATURE);
        features.extend((index > 0).then(|| CLASSES_FEATURE.to_owned()));
    }
    let asks = asked(&world, "files", RESTRICT);
    let refuses = |ask: &Ask| matches!(ask, Ask::S3(it) if matches!(it.what, S3Operation::Uploads { refused: true, .. }));
    assert!(asks.len() == 2 && asks.iter().all(refuses), "{asks:?}");
}
