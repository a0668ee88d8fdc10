//! The series from which alerts are derived.

use serde_json::json;

use super::*;
use crate::describe::certificates::Outside;
use crate::report::metrics::platform;
use crate::state::OperationKind;
use crate::state::format::{STATE_FORMAT, decode_command, decode_state, encode_command, encode_state};

/// The value of the only series of this metric that has all these label values.
fn value(world: &World, metric: &str, values: &[&str]) -> Option<f64> {
    let outside = Outside { now: world.now, ca_expires: None, certificate_life: Millis::seconds(3_000) };
    // As a new leader would compute it.
    let mut samples = platform(&decode_state(&encode_state(&world.state)).unwrap(), &outside);
    samples.retain(|sample| {
        sample.metric.name == metric
            && values.iter().all(|value| sample.labels.iter().any(|(_, has)| has == value))
    });
    assert!(samples.len() <= 1, "{samples:?}");
    samples.first().map(|sample| sample.value)
}

/// Failovers and switchovers.
fn changes(world: &World, service: &str) -> (Option<f64>, Option<f64>) {
    let of = |metric| value(world, metric, &[service]);
    (of("muster_service_failovers_total"), of("muster_service_switchovers_total"))
}

fn report(world: &mut World, id: MemberId, seen: Observed) {
    let (host, boot) = (world.state.members[&id].host.clone(), BootId("boot-1".to_owned()));
    let (members, gone, answers) = (vec![(id, Some(seen))], Vec::new(), Vec::new());
    world.must(CommandKind::Observe(Observation {
        host,
        boot,
        generation: generation(1),
        members,
        gone,
        answers,
    }));
}

/// A database that is older than the state's format.
fn upgraded() -> World {
    let mut world = World::with_postgres();
    world.must(CommandKind::RaiseFormat { to: STATE_FORMAT });
    world
}

/// The primary's host dies and another member takes over. Returns the two slots.
fn fail_over(world: &mut World) -> (String, String) {
    let service = name("pg-main");
    let old = world.state.members[&world.leaders[&service]].clone();
    let members = world.state.members_of(&service);
    let (new, slot) =
        members.values().find(|(_, m)| m.host != old.host).map(|(id, m)| (*id, m.slot.to_string())).unwrap();
    world.down((1..=3).find(|number| host_id(*number) == old.host).unwrap());
    world.leaders.insert(service, new);
    world.run_for(Millis::seconds(5));
    (old.slot.to_string(), slot)
}

#[test]
fn a_failover_is_counted_once_and_names_both_slots() {
    let mut world = upgraded();
    assert_eq!(changes(&world, "pg-main"), (Some(0.0), Some(0.0)));
    let began = world.now.0 as f64 / 1_000.0;
    let old = world.leaders[&name("pg-main")];
    let before = world.state.members[&old].clone();
    let (from, to) = fail_over(&mut world);
    let at = value(&world, "muster_service_last_failover_timestamp_seconds", &[&from, &to]).unwrap();
    assert!((began..began + 5.0).contains(&at));
    // It thaws, and first reports what it saw last.
    world.up((1..=3).find(|number| host_id(*number) == before.host).unwrap(), "boot-1");
    report(&mut world, old, before.observed.unwrap());
    world.run_for(Millis::seconds(60));
    assert_eq!(changes(&world, "pg-main"), (Some(1.0), Some(0.0)));
}

#[test]
fn a_switchover_and_an_update_are_not_failovers() {
    let mut world = upgraded();
    let kind = OperationKind::Switchover { to: None };
    let reply = world.must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None });
    assert_eq!(value(&world, "muster_service_rollout", &["pg-main-etcd"]), Some(1.0));
    assert_eq!(world.await_end(reply.operation.unwrap().0), OperationState::Done);
    assert_eq!(changes(&world, "pg-main"), (Some(0.0), Some(1.0)));
    world.apply_spec(&spec(json!({ "pg-main": { "kind": "postgres", "resources": { "memory": "2GiB" } } })));
    world.run_for(Millis::seconds(600));
    assert_eq!(changes(&world, "pg-main"), (Some(0.0), Some(2.0)));
    assert_eq!(value(&world, "muster_service_rollout", &["pg-main"]), Some(0.0));
}

#[test]
fn nothing_is_recorded_while_coordinators_of_0_1_share_the_log() {
    let mut world = World::with_postgres();
    fail_over(&mut world);
    assert!(world.state.services.values().all(|service| service.primaries.is_empty()));
}

#[test]
fn each_shard_of_a_redis_cluster_fails_over_by_itself() {
    let mut world = World::with_redis(1, [11, 21, 31]);
    world.must(CommandKind::RaiseFormat { to: STATE_FORMAT });
    let mut claim = |slot: u32, ready: bool| {
        let (id, row) = world.state.members_of(&name("cache"))[&slot];
        let seen = Observed { role: Some("master".to_owned()), ready, ..row.observed.clone().unwrap() };
        report(&mut world, id, seen);
        let history = &world.state.services[&name("cache")].primaries;
        (history.failovers, history.last_failover.map(|last| (last.from, last.to)))
    };
    assert_eq!(claim(12, false), (0, None), "an empty server calls itself master");
    assert_eq!(claim(22, true), (1, Some((21, 22))));
    assert_eq!(claim(21, true), (1, Some((21, 22))), "a stale report of the old master");
    assert_eq!(claim(32, true), (2, Some((31, 32))));
}

#[test]
fn a_redundant_service_is_at_risk_after_one_loss_and_a_single_one_never_claims_to_be_redundant() {
    let mut world = upgraded();
    let mut services = postgres();
    services["web"] = json!({ "kind": "app", "image": "web:1" });
    world.apply_spec(&spec(services));
    world.run_for(Millis::seconds(30));
    let risk = |world: &World, service| {
        ["muster_service_hosts_fatal", "muster_service_redundant"]
            .map(|metric| value(world, metric, &[service]))
    };
    assert_eq!(risk(&world, "pg-main"), [Some(0.0), Some(1.0)]);
    assert_eq!(risk(&world, "web"), [Some(1.0), Some(0.0)]);
    assert_eq!(value(&world, "muster_service_health", &["pg-main", "healthy"]), Some(1.0));
    fail_over(&mut world);
    assert_eq!(risk(&world, "pg-main"), [Some(2.0), Some(1.0)]);
    assert_eq!(value(&world, "muster_service_health", &["pg-main", "healthy"]), Some(0.0));
    for metric in ["muster_service_members_ready", "muster_service_quorum"] {
        assert_eq!(value(&world, metric, &["pg-main-etcd"]), Some(2.0));
    }
    let up = (1..=3).filter_map(|number| value(&world, "muster_host_up", &[&format!("vps-{number}")]));
    assert_eq!(up.filter(|up| *up == 0.0).count(), 1);
}

#[test]
fn a_paused_operation_is_a_series_until_it_goes_on() {
    let mut world = upgraded();
    world.bad_image = "broken".to_owned();
    world.apply_spec(&spec(
        json!({ "pg-main": { "kind": "postgres", "image": "muster/postgres:15-broken" } }),
    ));
    assert_eq!(value(&world, "muster_operation_needs_operator", &[]), None);
    world.run_until("paused", |state| state.operations.values().any(|op| op.needs_operator.is_some()));
    assert_eq!(value(&world, "muster_operation_needs_operator", &["pg-main", "update"]), Some(1.0));
    assert_eq!(value(&world, "muster_service_rollout", &["pg-main"]), Some(0.0));
}

#[test]
fn a_hosts_newest_certificate_counts() {
    let mut world = World::new(1);
    for (serial, expires) in [("01", 9_000_000), ("02", 5_000_000)] {
        let (subject, key_digest) = (format!("muster://demo/agent/{}", host_id(1)), "ab".to_owned());
        let (serial, expires) = (serial.to_owned(), Timestamp(expires));
        world.must(CommandKind::RecordCertificate { serial, subject, key_digest, expires });
    }
    assert_eq!(
        value(&world, "muster_certificate_expiry_timestamp_seconds", &["host", "vps-1"]),
        Some(9_000.0)
    );
    assert_eq!(value(&world, "muster_certificate_renewal_timestamp_seconds", &["vps-1"]), Some(7_000.0));
}

/// `MUSTER_BLESS=1` writes a file that is missing.
#[test]
fn the_stored_history_and_the_block_command_are_read_as_they_were_written() {
    let fixture = |file: &str| std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(file);
    let mut world = upgraded();
    fail_over(&mut world);
    let history = &world.state.services[&name("pg-main")].primaries;
    let stored =
        muster_property::committed(&fixture("primaries-3.json"), || serde_json::to_vec(history).unwrap());
    let read: crate::state::Primaries = serde_json::from_slice(&stored).unwrap();
    assert!(read.failovers == 1 && serde_json::to_vec(&read).unwrap() == stored);
    let block =
        crate::state::command::NewBlock { network: name("monnet"), net: "172.31.50.0/28".parse().unwrap() };
    let command = Command::internal(CommandKind::GiveBlock { host: host_id(1), block });
    let stored = muster_property::committed(&fixture("commands-3-blocks.jsonl"), || encode_command(&command));
    assert_eq!(decode_command(&stored).unwrap(), command);
}
