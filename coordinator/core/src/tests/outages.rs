//! Databases without a primary: what prevents it, and what status says about it.

use muster_model::observed::Impairment;
use muster_model::reason::MemberFlag;
use serde_json::json;

use super::*;
use crate::state::Impaired;
use crate::state::format::{FORMAT_4, decode_state, encode_state};
use crate::status::view::{self, Local};

pub(super) fn fixture(file: &str) -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(file)
}

/// The text of the service's outage reason after this many more seconds.
fn outage(state: &State, service: &str, seconds: u64) -> Option<String> {
    let local = Local { now: state.at.after(Millis::seconds(seconds)), ..Local::default() };
    let reasons = view::service(state, &local, &name(service)).unwrap().health.reasons;
    reasons.iter().find(|reason| reason.code() == "primary-outage").map(ToString::to_string)
}

pub(super) fn report(world: &mut World, id: MemberId, change: impl Fn(&mut Observed)) {
    let mut seen = world.state.members[&id].observed.clone().unwrap();
    change(&mut seen);
    world.must(CommandKind::Observe(Observation {
        host: world.state.members[&id].host.clone(),
        boot: BootId("boot-1".to_owned()),
        generation: generation(1),
        members: vec![(id, Some(seen))],
        gone: Vec::new(),
        answers: Vec::new(),
    }));
}

fn lose_host_of(world: &mut World, id: MemberId) {
    let host = world.state.members[&id].host.clone();
    world.down((1..=3).find(|number| host_id(*number) == host).unwrap());
}

pub(super) fn upgraded() -> (World, MemberId) {
    let mut world = World::with_postgres();
    world.must(CommandKind::RaiseFormat { to: FORMAT_4 });
    world.run_for(Millis::seconds(30));
    let primary = world.leaders[&name("pg-main")];
    (world, primary)
}

/// The primary's host is lost, and the replicas stop streaming. Returns the one that has this role.
fn orphaned(role: &str) -> (World, MemberId) {
    let (mut world, primary) = upgraded();
    lose_host_of(&mut world, primary);
    let replicas: Vec<MemberId> =
        world.state.members.of(&name("pg-main")).map(|(id, _)| id).filter(|id| *id != primary).collect();
    for (id, role) in replicas.iter().zip(["replica", role]) {
        report(&mut world, *id, |seen| (seen.ready, seen.role) = (false, Some(role.to_owned())));
    }
    (world, replicas[1])
}

#[test]
fn an_upgrade_lifts_the_lag_limit_of_a_synchronous_standby_by_a_reload() {
    let mut world = World::new(0);
    world.state = decode_state(&std::fs::read(fixture("state-3-fences.json")).unwrap()).unwrap();
    world.now = world.state.at;
    let render = |world: &mut World| {
        world.lead();
        let service = name("pg-main");
        let members = world.state.members.of(&service).map(|(_, row)| {
            assert!(row.pending.is_none());
            let rendering = row.rendering.as_ref().unwrap();
            let file =
                rendering.rendered.files.iter().find(|file| file.path == "/muster/converge.json").unwrap();
            let wanted: serde_json::Value = serde_json::from_str(&file.content).unwrap();
            (
                rendering.container_hash.clone(),
                wanted["settings"]["maximum_lag_on_failover"].as_i64().unwrap(),
            )
        });
        members.unzip::<_, _, Vec<_>, Vec<_>>()
    };
    let (containers, limits) = render(&mut world);
    assert_eq!(limits, [1 << 20; 3]);
    world.must(CommandKind::RaiseFormat { to: FORMAT_4 });
    assert_eq!(render(&mut world), (containers, vec![i64::MAX; 3]));
}

#[test]
fn a_standby_that_is_not_promoted_is_named_after_a_minute() {
    let (mut world, standby) = orphaned("sync_standby");
    assert_eq!(outage(&world.state, "pg-main", 59), None);
    let text = outage(&world.state, "pg-main", 60).unwrap();
    let slot = world.state.members[&standby].slot.index;
    let command =
        format!("--candidate pg-main-{slot}-{standby} --force`, which loses no acknowledged commit");
    assert!(text.contains("host is down") && text.ends_with(&command), "{text}");
    report(&mut world, standby, |seen| seen.flag(MemberFlag::FailoverPaused));
    assert!(outage(&world.state, "pg-main", 60).unwrap().contains("patroni.yml resume`"));
    report(&mut world, standby, |seen| (seen.ready, seen.role) = (true, Some("leader".to_owned())));
    assert!(world.state.services[&name("pg-main")].primaries.vacant_since.is_empty());
}

#[test]
fn a_failover_that_loses_commits_says_so_and_then_refers_to_its_confirmation() {
    let (mut world, _) = orphaned("replica");
    assert!(outage(&world.state, "pg-main", 60).unwrap().ends_with("that this replica has not received"));
    world.now = world.now.after(Millis::seconds(61));
    for _ in 0..10 {
        world.lead();
        let answer = json!({ "xlog": { "received_location": 1 } }).to_string();
        for task in world.state.tasks.values_mut() {
            task.answer = Some((world.now, TaskOutcome::Done { answer: answer.clone() }));
        }
        world.settled = None;
    }
    let text = outage(&world.state, "pg-main", 0).unwrap();
    assert!(
        text.contains("`muster op continue ") && text.contains("writes that only they had are lost"),
        "{text}"
    );
}

#[test]
fn no_forced_failover_is_suggested_while_replicas_stream_from_a_silent_host() {
    let (mut world, primary) = upgraded();
    lose_host_of(&mut world, primary);
    let text = outage(&world.state, "pg-main", 60).unwrap();
    assert!(text.contains("`systemctl restart muster-agent`") && !text.contains("patronictl"), "{text}");
    let host = world.state.members[&primary].host.clone();
    let impaired = Impaired { cause: Impairment::DiskFailing, services: [].into(), held: [].into() };
    world.state.hosts.get_mut(&host).unwrap().impaired = Some(impaired);
    let text = outage(&world.state, "pg-main", 60).unwrap();
    assert!(text.contains("(its disk rejects writes)") && !text.contains("systemctl"), "{text}");
}

#[test]
fn the_minute_counts_from_the_first_failure_of_a_primary_whose_reports_keep_changing() {
    let (mut world, primary) = upgraded();
    for restarts in 0..7 {
        assert_eq!(outage(&world.state, "pg-main", 0), None);
        report(&mut world, primary, |seen| (seen.ready, seen.restarts) = (false, restarts));
        world.now = world.now.after(Millis::seconds(10));
    }
    let text = outage(&world.state, "pg-main", 0).unwrap();
    assert!(text.contains(&format!("`docker restart muster-pg-main-1-m{primary}`")), "{text}");
    report(&mut world, primary, |seen| (seen.running, seen.detail) = (false, "Docker error: no".to_owned()));
    let text = outage(&world.state, "pg-main", 0).unwrap();
    assert!(text.contains("Docker error: no") && !text.contains("muster logs"), "{text}");
}

#[test]
fn one_shard_without_a_primary_is_an_outage() {
    let mut world = World::with_redis(1, [11, 21, 31]);
    world.must(CommandKind::RaiseFormat { to: FORMAT_4 });
    let (primary, _) = world.state.members_of(&name("cache"))[&21];
    lose_host_of(&mut world, primary);
    assert!(outage(&world.state, "cache", 60).unwrap().contains("cache/21"));
}

#[test]
fn format_4_is_read_and_written_without_loss() {
    let bytes = muster_property::committed(&fixture("state-4.json"), || {
        encode_state(&orphaned("sync_standby").0.state)
    });
    let state = decode_state(&bytes).unwrap();
    assert!(state.format == FORMAT_4 && encode_state(&state) == bytes);
    assert!(outage(&state, "pg-main", 60).is_some());
    assert!(state.services[&name("pg-main")].served().is_some());
}
