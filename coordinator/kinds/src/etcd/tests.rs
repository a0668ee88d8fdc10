//! Golden files and decisions of this kind.

use std::collections::BTreeMap;

use muster_model::observed::TaskOutcome;
use muster_model::spec::Detection;
use muster_model::time::Timestamp;
use muster_model::view::HealthWord;
use muster_state::model::procedure::Procedure;
use serde_json::json;

use super::{Etcd, join, render};
use crate::golden::{child_of_postgres, compare, facts, locks, member, name, peer, refused, running, spec};
use crate::kind::{Kind, Lifecycle, MemberFacts, ProcedureStep, Procedures, ServiceFacts, UpdateStep};

const POSTGRES: &str = r#"{"kind":"postgres"}"#;

#[test]
fn members_are_rendered_as_the_golden_files_say() {
    let mut scene = child_of_postgres(POSTGRES, "etcd");
    for index in 0..scene.peers.len() {
        compare(&format!("etcd/ha-{}", index + 1), &scene.render(index));
    }
    scene.peers = locks();
    scene.peers[1] = peer(2, 9, 36);
    scene.joins_existing = true;
    compare("etcd/joins", &scene.render(1));
}

#[test]
fn a_changed_peer_needs_no_new_container() {
    let mut scene = child_of_postgres(POSTGRES, "etcd");
    let before = scene.render(0);
    scene.peers[1] = peer(2, 9, 36);
    let after = scene.render(0);
    assert_ne!(before.files, after.files);
    assert_eq!(before.container_hash(), after.container_hash());
}

#[test]
fn the_second_generation_gets_fast_timers_and_restarts_for_them_only_on_a_lan() {
    let render = |defaults: u32, detection| {
        let mut scene = child_of_postgres(&format!(r#"{{"kind":"postgres","defaults":{defaults}}}"#), "etcd");
        scene.platform.detection = detection;
        scene.render(0)
    };
    let (slow, fast) = (render(2, Detection::Wan), render(2, Detection::Lan));
    let first = render(1, Detection::Lan);
    assert_eq!(first, render(1, Detection::Vps));
    assert!([&first, &slow].iter().all(|it| it.files[0].content.contains("\nelection-timeout: 2500\n")));
    let rented = render(2, Detection::Vps);
    compare("etcd/defaults-2", &rented);
    assert_eq!((&rented.files, rented.container_hash()), (&fast.files, slow.container_hash()));
    assert!(fast.files[0].content.contains("\nheartbeat-interval: 100\nelection-timeout: 1000\n"));
    assert_ne!(fast.container_hash(), slow.container_hash());
}

#[test]
fn it_does_not_stand_alone() {
    refused(r#"{"kind":"etcd"}"#, "kind");
}

#[test]
fn roles_and_alarms_are_read() {
    let ok = json!({"health":"true","reason":""});
    let status = json!({"header":{"member_id":"7"},"leader":"7","dbSize":"1"});
    let quiet = json!({"header":{}});
    let it = |health: &serde_json::Value, status: &serde_json::Value, alarm: &serde_json::Value| {
        let answers = [
            ("health", true, health.clone()),
            ("status", true, status.clone()),
            ("alarm", true, alarm.clone()),
        ];
        Etcd.interpret(&spec(r#"{"kind":"etcd"}"#), &running("x", 1, 1, &answers))
    };
    let leader = it(&ok, &status, &quiet);
    assert_eq!((leader.role.as_deref(), leader.ready), (Some("leader"), true));
    let follower = it(&ok, &json!({"header":{"member_id":"8"},"leader":"7"}), &quiet);
    assert_eq!((follower.role.as_deref(), follower.ready), (Some("follower"), true));
    let alone = it(
        &json!({"health":"false","reason":"RAFT NO LEADER"}),
        &json!({"header":{"member_id":"8"}}),
        &quiet,
    );
    assert_eq!((alone.role, alone.ready, alone.detail.as_str()), (None, false, "no leader"));
    let learner = it(&ok, &json!({"header":{"member_id":"9"},"isLearner":true}), &quiet);
    assert_eq!((learner.role.as_deref(), learner.detail.as_str()), (Some("learner"), "no leader"));
    let full = it(&ok, &status, &json!({"alarms":[{"memberID":"7","alarm":"NOSPACE"}]}));
    assert!(
        !full.ready && full.caught_up && full.detail.starts_with("alarm NOSPACE: database quota exceeded")
    );
    let corrupt = it(&ok, &status, &json!({"alarms":[{"memberID":"7","alarm":"CORRUPT"}]}));
    assert_eq!((corrupt.ready, corrupt.detail.as_str()), (false, "alarm CORRUPT"));
    let away = it(&json!({"health":"false"}), &status, &json!({"alarms":[{"alarm":"NOSPACE"}]}));
    assert!(!away.caught_up, "full, and not in step either");
}

#[test]
fn sizes_enter_state_in_steps_and_small_ones_not_at_all() {
    let facts = |on_disk: u64, in_use: u64| {
        let size = |mib: u64| (mib << 20).to_string();
        let status = json!({"header":{"member_id":"7"},"leader":"7","dbSize":size(on_disk),"dbSizeInUse":size(in_use)});
        let seen =
            Etcd.interpret(&spec(r#"{"kind":"etcd"}"#), &running("x", 1, 1, &[("status", true, status)]));
        seen.facts.into_iter().map(|(key, value)| format!("{key} {value}")).collect::<Vec<_>>()
    };
    assert_eq!(facts(31, 3), Vec::<String>::new());
    assert_eq!(facts(32, 3), ["in-use 32", "on-disk 32"]);
    assert_eq!(facts(191, 33), ["in-use 64", "on-disk 160"]);
    assert_eq!(facts(191, 60), facts(160, 40), "the same for State");
}

#[test]
fn all_start_together_and_are_touched_one_by_one_leader_last() {
    let (service, spec) = (name("locks"), spec(r#"{"kind":"etcd"}"#));
    let mut two = facts(&service, &spec, vec![member(1, "leader", true), member(2, "follower", true)]);
    two.slots = 3;
    two.formed = false;
    assert!(Etcd.may_start(&two, 1).is_err(), "the third address is not known yet");
    let mut members =
        vec![member(1, "leader", true), member(2, "follower", true), member(3, "follower", true)];
    assert!(Etcd.may_start(&facts(&service, &spec, members.clone()), 1).is_ok());
    let mut order = Vec::new();
    members.iter_mut().for_each(|member| member.current = false);
    while let UpdateStep::Recreate(next) = Etcd.next_update(&facts(&service, &spec, members.clone())) {
        order.push(next.0);
        members.iter_mut().filter(|member| member.member == next).for_each(|member| member.current = true);
    }
    assert_eq!(order, [2, 3, 1]);
    members[0].current = false;
    members[2] = member(3, "follower", false);
    let step = Etcd.next_update(&facts(&service, &spec, members.clone()));
    assert!(matches!(step, UpdateStep::Wait(why) if why.text().contains("locks/3")));
    let health = Etcd.health(&facts(&service, &spec, members.clone()));
    assert_eq!(health.word, HealthWord::Critical);
    members[0].seen = None;
    assert_eq!(Etcd.health(&facts(&service, &spec, members)).word, HealthWord::Down);
}

/// The procedure that adds member 3.
fn joining() -> Procedure {
    Procedure {
        name: join::JOIN.to_owned(),
        why: String::new(),
        can_wait: false,
        arguments: BTreeMap::from([("member".to_owned(), "3".to_owned())]),
    }
}

/// For example, its image was pushed only after the operation had paused.
#[test]
fn a_new_member_that_starts_late_gets_its_vote_without_an_operator() {
    let (service, spec) = (name("locks"), spec(r#"{"kind":"etcd"}"#));
    let records = BTreeMap::from([("slot-3".to_owned(), "3".to_owned())]);
    let can_resume = |third: MemberFacts| {
        let members = vec![member(1, "leader", true), member(2, "follower", true), third];
        let known = ServiceFacts { records: &records, ..facts(&service, &spec, members) };
        Etcd.resumes_automatically(&known, &joining())
    };
    let new = |role, ready| MemberFacts { joins_existing: true, ..member(3, role, ready) };
    let missing = MemberFacts { seen: None, ..new("", false) };
    assert!(!can_resume(missing.clone()), "nothing has changed");
    assert!(can_resume(new("learner", false)) && can_resume(new("follower", true)));
    assert!(can_resume(MemberFacts { host_up: false, ..missing }), "it makes way, and begins again later");
}

#[test]
fn a_join_pauses_after_twenty_failures() {
    let (service, spec) = (name("locks"), spec(r#"{"kind":"etcd"}"#));
    let new = MemberFacts { joins_existing: true, ..member(3, "", false) };
    let it = facts(&service, &spec, vec![member(1, "leader", true), member(2, "follower", true), new]);
    let failed = (
        "locks-3-3 is put on the list".to_owned(),
        TaskOutcome::Failed { why: "unhealthy cluster".to_owned() },
    );
    let after = |tries| Etcd.proceed(&it, &joining(), &vec![failed.clone(); tries]);
    assert!(matches!(after(19), ProcedureStep::Task { .. }));
    let ProcedureStep::NeedsOperator { reason, .. } = after(20) else { panic!("nobody was asked") };
    assert_eq!(reason.text(), "locks: adding locks-3-3 as a learner failed: unhealthy cluster");
}

#[test]
fn quorum_recovery_starts_with_a_confirmation() {
    let (service, spec) = (name("locks"), spec(r#"{"kind":"etcd"}"#));
    let gone = |slot| MemberFacts { host_up: false, seen: None, ..member(slot, "", false) };
    let known = facts(&service, &spec, vec![member(1, "", false), gone(2), gone(3)]);
    let it = ServiceFacts { now: Timestamp(100_000), ..known };
    let due = Etcd.due(&it).expect("nobody is left who could agree");
    let next = Etcd.proceed(&it, &due, &[]);
    assert!(matches!(next, ProcedureStep::NeedsOperator { confirms: true, .. }), "{next:?}");
}

#[test]
fn a_learner_says_that_it_has_no_vote_yet() {
    let status = json!({"header":{"member_id":"9"},"leader":"7","isLearner":true});
    let answers = [("health", true, json!({"health":"true"})), ("status", true, status)];
    let seen = Etcd.interpret(&spec(r#"{"kind":"etcd"}"#), &running("x", 1, 1, &answers));
    assert_eq!((seen.ready, seen.detail.as_str()), (false, "learner, not yet a voting member"));
}

#[test]
fn the_largest_file_is_reported_in_mib() {
    let (service, spec) = (name("locks"), spec(r#"{"kind":"etcd"}"#));
    let with_file = |slot, on_disk: u64| {
        let size = |mib: u64| (mib << 20).to_string();
        let status = json!({"dbSize":size(on_disk),"dbSizeInUse":size(10)});
        let seen = Etcd.interpret(&spec, &running("locks", slot, 1, &[("status", true, status)]));
        MemberFacts { seen: Some(seen), ..member(slot, "", true) }
    };
    let told = Etcd.detail(&facts(&service, &spec, vec![with_file(1, 100), with_file(2, 200)]));
    assert_eq!(told, ["locks: largest database file is 192 MiB of a 512 MiB quota, 32 MiB in use"]);
}

#[test]
fn a_member_is_defragmented_according_to_its_own_quota() {
    let (service, spec) = (name("locks"), spec(r#"{"kind":"etcd","members":1}"#));
    let is_due = |quota: u64| {
        let size = |mib: u64| (mib << 20).to_string();
        let status = json!({
            "header": { "member_id": "7" }, "leader": "7",
            "dbSize": size(20), "dbSizeInUse": size(1), "dbSizeQuota": size(quota),
        });
        let answers = [("health", true, json!({"health":"true"})), ("status", true, status)];
        let seen = Some(Etcd.interpret(&spec, &running("locks", 1, 1, &answers)));
        let known = facts(&service, &spec, vec![MemberFacts { seen, ..member(1, "", true) }]);
        Etcd.due(&ServiceFacts { slots: 1, ..known }).is_some()
    };
    assert_eq!([32, 512].map(is_due), [true, false]);
}

#[test]
fn a_member_of_0_4_keeps_its_limit_and_its_quota() {
    let current = child_of_postgres(r#"{"kind":"postgres","defaults":2}"#, "etcd").render(0);
    let mut released = current.clone();
    released.limits.memory_bytes = 256 << 20;
    released.env.insert("GOMEMLIMIT".to_owned(), (160_u64 << 20).to_string());
    let (head, _) = current.files[0].content.split_once("auto-compaction-retention").unwrap();
    released.files[0].content =
        format!("{head}auto-compaction-retention: 1h\nquota-backend-bytes: 536870912\n");
    assert!(render::SIZE_CORRECTION.is_added(&released, &current));
    assert_eq!(crate::kind::correction::withhold(&[&render::SIZE_CORRECTION], &current, &released), released);
}
