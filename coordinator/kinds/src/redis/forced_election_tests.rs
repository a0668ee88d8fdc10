//! The forced election of a cluster after a fence.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;
use muster_model::observed::{Answer, TaskOutcome};
use muster_model::time::Timestamp;
use serde_json::json;

use super::tests::{healthy, node, records, with};
use super::{Redis, reason};
use crate::golden::{name, spec};
use crate::kind::{Fencing, HostLoss, MemberFacts, Promotion, ServiceFacts};

const SPEC: &str = r#"{"kind":"redis","network":"dbnet","defaults":2}"#;

/// The first member's host went down at 9 s. Its primaries last listed the replicas at these addresses as in sync.
pub(super) fn lose<T>(
    service: &ServiceFacts<'_>,
    synced: &str,
    read: impl Fn(&mut HostLoss<'_>, &[MemberId]) -> T,
) -> T {
    let host = service.members[0].host.clone();
    let (mut after, mut last) = (service.clone(), BTreeMap::new());
    for member in after.members.iter_mut().filter(|member| member.host == host) {
        (member.host_up, member.host_since) = (false, Timestamp(9_000));
        let primary = member.seen.take().filter(|seen| seen.role.as_deref() == Some("master"));
        last.extend(primary.map(|seen| (member.member, seen)));
    }
    for seen in last.values_mut() {
        seen.facts.insert("confirmed".to_owned(), synced.to_owned());
    }
    let last_seen = last.iter().map(|(id, seen)| (*id, seen)).collect();
    let mut loss = HostLoss {
        service: &after,
        platform_id: "test",
        host: &host,
        last_seen,
        has_clients: false,
        lost_at: after.now,
    };
    let primaries = Redis.primaries(&loss);
    read(&mut loss, &primaries)
}

fn cluster<T>(
    json: &str,
    members: Vec<MemberFacts>,
    synced: &[u32],
    read: impl Fn(&mut HostLoss<'_>, &[MemberId]) -> T,
) -> T {
    let (service, spec, records) = (name("cache"), spec(json), records());
    let synced: Vec<String> = synced.iter().map(|slot| format!("172.31.20.{slot}")).collect();
    lose(&with(&service, &spec, members, &records), &synced.join(","), read)
}

fn done(label: &str, answer: &serde_json::Value) -> (String, TaskOutcome) {
    (label.to_owned(), TaskOutcome::Done { answer: answer.to_string() })
}

#[test]
fn only_a_synced_replica_with_a_majority_is_forced() {
    let verdict =
        |json, members, synced| cluster(json, members, synced, |loss, old| Redis.may_fence(loss, old));
    assert_eq!(verdict(SPEC, healthy(), &[12]), Ok(()));
    assert_eq!(verdict(SPEC, healthy(), &[]), Err(reason::no_synced_replica("cache/11")));
    assert_eq!(verdict(super::tests::CLUSTER, healthy(), &[12]), Err(reason::fence_needs_defaults()));
    let mut piled = healthy();
    (piled[2], piled[3]) = (node(21, 3, Err(22)), node(22, 1, Ok(5_461)));
    assert_eq!(verdict(SPEC, piled, &[12, 21]), Err(reason::too_few_voters(1, 3)));
}

#[test]
fn a_shard_that_has_elected_needs_no_fence() {
    let mut members = healthy();
    members[1] = node(12, 2, Ok(5_461));
    cluster(SPEC, members, &[12], |loss, primaries| {
        assert_eq!(primaries, []);
        let old = [MemberId(11)];
        assert_eq!(Redis.promote(loss, &old, &[]), Promotion::Refused(reason::already_elected()));
        assert_eq!(Redis.promote(loss, &old, &[done("force 1 @9500", &json!({}))]), Promotion::Done);
    });
}

#[test]
fn the_replica_with_the_highest_offset_is_forced_once() {
    let members = healthy().into_iter().chain([node(13, 3, Err(11))]).collect();
    cluster(SPEC, members, &[12, 13], |loss, old| {
        let next = |answers: &[(String, TaskOutcome)]| Redis.promote(loss, old, answers);
        assert!(matches!(next(&[]), Promotion::Task { label, .. } if label == "offsets 1"));
        let offset = |value: &str| json!({ "slave_repl_offset": value });
        let offsets = done("offsets 1", &json!({ "info-12": offset("90"), "info-13": offset("100") }));
        let Promotion::Task { label, task } = next(&[offsets]) else { panic!("no task") };
        assert_eq!(task.member, MemberId(13));
        assert_eq!(next(&[done(&label, &json!({}))]), Promotion::Wait);
        let late = next(&[done("force 1 @3000", &json!({}))]);
        assert_eq!(late, Promotion::Uncertain(reason::forced_election_failed(1)));
        let refused = (label, TaskOutcome::Refused { why: String::new() });
        assert_eq!(next(&[refused]), Promotion::Refused(reason::election_not_forced(1)));
        let partial = done("offsets 1", &json!({ "info-12": offset("90") }));
        assert!(matches!(next(&[partial]), Promotion::Refused(_)));
    });
}

#[test]
fn the_guard_refuses_a_restarted_replica_and_a_running_election() {
    let step = cluster(SPEC, healthy(), &[12], |loss, old| Redis.promote(loss, old, &[]));
    let Promotion::Task { task, .. } = step else { panic!("{step:?}") };
    let guard = task.guard.unwrap();
    let holds = |since: &str, state: &str| {
        let info = json!({ "role": "slave", "loading": "0", "master_host": "172.31.10.11", "master_link_status": "down",
            "master_link_down_since_seconds": since, "master_sync_in_progress": "0" });
        let body = json!({ "info": info, "cluster": { "cluster_state": state } }).to_string();
        guard.accept.holds(&Answer { ok: true, code: None, body })
    };
    assert!(holds("0", "ok") && holds("3", "ok"));
    assert!(!holds("-1", "ok") && !holds("60", "ok") && !holds("0", "fail"));
}
