//! Tests of the cold start, including the cases that need confirmation.

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::TaskOutcome;
use muster_model::plan::TaskKind;
use muster_model::reason::MemberFlag;
use muster_model::spec::ServiceSpec;
use muster_model::time::Timestamp;
use muster_model::view::Scheduling;
use muster_state::model::procedure::{OPERATOR_CONFIRMATION, Procedure};
use serde_json::json;

use super::tests::{HA, UUID, cluster};
use super::{CLUSTER_UUID, HOLDERS, Mariadb};
use crate::golden::{facts, member, name, spec};
use crate::kind::{Lifecycle, MemberFacts, ProcedureStep, Procedures, ServiceFacts};

fn outside_cluster(started: bool) -> impl Fn(&mut MemberFacts) {
    move |member| {
        member.started = started;
        let seen = member.seen.as_mut().unwrap();
        (seen.running, seen.stopped, seen.ready) = (started, !started, false);
        member.stopped = !started;
        seen.role = Some("apart".to_owned());
    }
}

fn position(uuid: &str, seqno: i64) -> TaskOutcome {
    let answer = json!({ "data": true, "uuid": uuid, "seqno": seqno, "last_to_stop": false }).to_string();
    TaskOutcome::Done { answer: format!("a line of the engine\n{answer}\n") }
}

fn one_shot_of(step: &ProcedureStep) -> (String, Vec<String>) {
    let ProcedureStep::Task { label, task, .. } = step else { panic!("{step:?}") };
    let TaskKind::OneShot { command, .. } = &task.what else { panic!("{task:?}") };
    (label.clone(), command.clone())
}

#[test]
fn a_cold_start_bootstraps_from_the_highest_seqno() {
    let (service, spec) = (name("orders"), spec(HA));
    let records = BTreeMap::from([(CLUSTER_UUID.to_owned(), UUID.to_owned())]);
    let mut facts = ServiceFacts { records: &records, ..cluster(&service, &spec, ["", "", ""]) };
    facts.members.iter_mut().for_each(outside_cluster(true));
    assert_eq!(Mariadb.due(&facts), None, "they may still find each other");
    facts.now = Timestamp(60_000);
    let procedure = Mariadb.due(&facts).unwrap();
    let next = |facts: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]| {
        Mariadb.proceed(facts, &procedure, answers)
    };
    let all: Vec<MemberId> = (1..=3).map(MemberId).collect();
    assert_eq!(next(&facts, &[]), ProcedureStep::Stop(all.clone()));
    facts.members.iter_mut().for_each(outside_cluster(false));
    facts.members[2].stopped = false;
    assert_eq!(next(&facts, &[]), ProcedureStep::Stop(all), "a stop that is not confirmed");
    facts.members[2].stopped = true;
    // After a spec change, the stopped container has an older revision than the member.
    facts.members[1].seen = None;
    let mut answers = Vec::new();
    for (slot, seqno) in [(1, 40), (2, 52), (3, 51)] {
        assert_eq!(one_shot_of(&next(&facts, &answers)).0, format!("read {slot}"));
        answers.push((format!("read {slot}"), position(UUID, seqno)));
    }
    let (label, command) = one_shot_of(&next(&facts, &answers));
    assert_eq!((label.as_str(), command.last().unwrap().as_str()), ("mark 2", format!("{UUID}:52").as_str()));
    answers.push((label, TaskOutcome::Done { answer: String::new() }));
    assert_eq!(next(&facts, &answers), ProcedureStep::Start(vec![MemberId(2)]));
    facts.members[1].started = true;
    assert!(matches!(next(&facts, &answers), ProcedureStep::Wait(_)));
    facts.members[1] = member(2, "leader", true);
    assert_eq!(next(&facts, &answers), ProcedureStep::Start(vec![MemberId(1)]));
    facts.members[0].started = true;
    facts.members[0].seen = None;
    assert!(matches!(next(&facts, &answers), ProcedureStep::Wait(_)), "one at a time");
    // The member has a broken image, and the update that fixes it waits for the cold start.
    facts.members[0] = member(1, "apart", false);
    assert_eq!(next(&facts, &answers), ProcedureStep::Start(vec![MemberId(3)]));
    facts.members[2].started = true;
    assert!(matches!(next(&facts, &answers), ProcedureStep::Done(_)));
}

#[test]
fn an_unformed_cluster_bootstraps_again_from_its_first_member() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    (facts.formed, facts.now) = (false, Timestamp(60_000));
    facts.members.iter_mut().for_each(outside_cluster(false));
    outside_cluster(true)(&mut facts.members[0]);
    assert_eq!(Mariadb.due(&facts), None, "it is still creating its database");
    facts.members[0].seen.as_mut().unwrap().system_id = Some(UUID.to_owned());
    assert!(Mariadb.due(&facts).is_some());
    facts.members[0].seen.as_mut().unwrap().system_id = None;
    facts.members[0].seen.as_mut().unwrap().flag(MemberFlag::AwaitsBootstrap);
    let procedure = Mariadb.due(&facts).unwrap();
    let next = |facts: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]| {
        Mariadb.proceed(facts, &procedure, answers)
    };
    assert_eq!(next(&facts, &[]), ProcedureStep::Stop(vec![MemberId(1)]));
    outside_cluster(false)(&mut facts.members[0]);
    let mut answers = vec![("read 1".to_owned(), position(UUID, 3))];
    assert_eq!(one_shot_of(&next(&facts, &answers)).0, "mark 1");
    answers.push(("mark 1".to_owned(), TaskOutcome::Done { answer: String::new() }));
    assert_eq!(next(&facts, &answers), ProcedureStep::Start(vec![MemberId(1)]));
    facts.members[0] = member(1, "leader", true);
    assert!(matches!(next(&facts, &answers), ProcedureStep::Done(_)), "the others start in their order");
}

#[test]
fn a_stuck_marked_member_gets_the_pending_revision() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.members.iter_mut().for_each(outside_cluster(false));
    outside_cluster(true)(&mut facts.members[1]);
    facts.now = Timestamp(60_000);
    let procedure = Procedure {
        name: "cold-start".to_owned(),
        why: String::new(),
        can_wait: false,
        arguments: BTreeMap::new(),
    };
    let answers = [("mark 2".to_owned(), TaskOutcome::Done { answer: String::new() })];
    let next = |facts: &ServiceFacts<'_>| Mariadb.proceed(facts, &procedure, &answers);
    assert!(
        matches!(next(&facts), ProcedureStep::Failed(_)),
        "it used its mark up, and there is nothing newer"
    );
    facts.members[1].seen.as_mut().unwrap().role = None;
    assert!(matches!(next(&facts), ProcedureStep::Wait(_)), "an unresponsive member keeps its mark");
    facts.members[1].current = false;
    assert_eq!(next(&facts), ProcedureStep::Renew(MemberId(2)));
    facts.members[1].runs_since = Timestamp(55_000);
    assert!(matches!(next(&facts), ProcedureStep::Wait(_)), "it may still come up");
}

/// Waiting for it indefinitely would keep the other members down.
#[test]
fn excluding_a_marked_member_on_a_lost_host_needs_confirmation() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.members.iter_mut().for_each(outside_cluster(false));
    let first = &mut facts.members[0];
    (first.started, first.host_up, first.seen) = (true, false, None);
    first.host_since = Timestamp(100_000);
    let done = |label: &str| (label.to_owned(), TaskOutcome::Done { answer: String::new() });
    let read = |slot: u32, seqno: i64| (format!("read {slot}"), position(UUID, seqno));
    let mut answers = vec![read(1, 60), read(2, 40), read(3, 52), done("mark 1")];
    facts.now = Timestamp(900_000);
    let step = Mariadb.proceed(&facts, &cold_start(), &answers);
    assert!(matches!(step, ProcedureStep::Wait(_)), "it may return and bootstrap: {step:?}");
    facts.now = Timestamp(1_000_001);
    assert_eq!(
        one_shot_of(&Mariadb.proceed(&facts, &cold_start(), &answers)).0,
        "read 2",
        "it may have served"
    );
    answers.extend([read(2, 41), read(3, 52)]);
    let (reason, next) = confirm(&facts, &answers);
    assert!(reason.contains("slot 1 on host-1 (unreachable)"), "{reason}");
    assert_eq!(one_shot_of(&next).0, "mark 3");
    // The first member returns just before the newly marked one bootstraps.
    answers.push(done("mark 3"));
    facts.members[0] = member(1, "", false);
    outside_cluster(false)(&mut facts.members[0]);
    let next = |facts: &ServiceFacts<'_>| Mariadb.proceed(facts, &cold_start(), &answers);
    assert_eq!(next(&facts), ProcedureStep::Start(vec![MemberId(3)]));
    facts.members[2].started = true;
    assert!(matches!(next(&facts), ProcedureStep::Wait(_)), "not before the cluster is up");
    facts.members[2] = member(3, "leader", true);
    assert_eq!(next(&facts), ProcedureStep::Start(vec![MemberId(1)]));
}

#[test]
fn adopting_another_cluster_uuid_needs_confirmation() {
    let (service, spec) = (name("orders"), spec(HA));
    let records = BTreeMap::from([(CLUSTER_UUID.to_owned(), "the-history-before".to_owned())]);
    let mut facts = ServiceFacts { records: &records, ..cluster(&service, &spec, ["", "", ""]) };
    facts.members.iter_mut().for_each(outside_cluster(false));
    let answers: Vec<_> = (1..=3).map(|slot| (format!("read {slot}"), position(UUID, slot))).collect();
    let (reason, next) = confirm(&facts, &answers);
    assert!(
        reason.contains("do not belong to the recorded cluster") && reason.contains("the-history-before"),
        "{reason}"
    );
    assert_eq!(next, ProcedureStep::Record { key: CLUSTER_UUID.to_owned(), value: UUID.to_owned() });
}

#[test]
fn volumes_of_different_clusters_are_refused_with_the_table() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.now = Timestamp(60_000);
    facts.members.iter_mut().for_each(outside_cluster(true));
    let procedure = Mariadb.due(&facts).unwrap();
    facts.members.iter_mut().for_each(outside_cluster(false));
    let mut answers: Vec<_> = (1..=3).map(|slot| (format!("read {slot}"), position(UUID, 7))).collect();
    answers[1].1 = position("another-history", 9_000);
    let step = Mariadb.proceed(&facts, &procedure, &answers);
    let ProcedureStep::NeedsOperator { reason, .. } = step else { panic!("{step:?}") };
    assert_eq!(reason.code(), "mariadb-mixed-volumes");
    assert!(reason.text().contains("slot 2 on host-2 has another-history at seqno 9000"), "{reason}");
}

#[test]
fn excluding_a_volume_of_another_cluster_needs_confirmation() {
    let (service, spec) = (name("orders"), spec(HA));
    let records = BTreeMap::from([(CLUSTER_UUID.to_owned(), UUID.to_owned())]);
    let mut facts = ServiceFacts { records: &records, ..cluster(&service, &spec, ["", "", ""]) };
    facts.now = Timestamp(60_000);
    facts.members.iter_mut().for_each(outside_cluster(false));
    let mut answers: Vec<_> = (1..=3).map(|slot| (format!("read {slot}"), position(UUID, slot))).collect();
    answers[2].1 = position("another-history", 9_000);
    let (reason, next) = confirm(&facts, &answers);
    assert!(
        reason.contains("slot 3 on host-3 (data of another cluster, another-history at seqno 9000)"),
        "{reason}"
    );
    assert_eq!(one_shot_of(&next).0, "mark 2");
}

#[test]
fn a_volume_without_a_uuid_is_not_foreign() {
    let (service, spec) = (name("orders"), spec(HA));
    let records = BTreeMap::from([(CLUSTER_UUID.to_owned(), UUID.to_owned())]);
    let mut facts = ServiceFacts { records: &records, ..cluster(&service, &spec, ["", "", ""]) };
    facts.members.iter_mut().for_each(outside_cluster(false));
    let mut answers: Vec<_> = (1..=3).map(|slot| (format!("read {slot}"), position(UUID, slot))).collect();
    answers[2].1 = position("00000000-0000-0000-0000-000000000000", -1);
    assert_eq!(one_shot_of(&Mariadb.proceed(&facts, &cold_start(), &answers)).0, "mark 2");
}

#[test]
fn a_crash_looping_member_does_not_block_the_cold_start() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.now = Timestamp(60_000);
    facts.members.iter_mut().for_each(outside_cluster(true));
    let damaged = facts.members[0].seen.as_mut().unwrap();
    (damaged.running, damaged.restarts) = (false, 2);
    assert_eq!(Mariadb.due(&facts), None, "it may still come up");
    facts.members[0].seen.as_mut().unwrap().restarts = 3;
    assert_eq!(Mariadb.due(&facts).unwrap().name, "cold-start");
}

fn cold_start() -> Procedure {
    Procedure {
        name: "cold-start".to_owned(),
        why: String::new(),
        can_wait: false,
        arguments: BTreeMap::new(),
    }
}

/// The reason for which a cold start pauses, and the step that follows its confirmation.
fn confirm(facts: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> (String, ProcedureStep) {
    let procedure = cold_start();
    let step = Mariadb.proceed(facts, &procedure, answers);
    let ProcedureStep::NeedsOperator { reason, confirms: true, .. } = step else { panic!("{step:?}") };
    let mut answers = answers.to_vec();
    let other = "left out: something else".to_owned();
    answers.push((OPERATOR_CONFIRMATION.to_owned(), TaskOutcome::Done { answer: other }));
    let again = Mariadb.proceed(facts, &procedure, &answers);
    assert!(matches!(again, ProcedureStep::NeedsOperator { .. }), "another reason was confirmed: {again:?}");
    answers.push((OPERATOR_CONFIRMATION.to_owned(), TaskOutcome::Done { answer: reason.identity() }));
    (reason.to_string(), Mariadb.proceed(facts, &procedure, &answers))
}

#[test]
fn excluding_an_unreadable_volume_needs_confirmation() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.now = Timestamp(60_000);
    facts.members.iter_mut().for_each(outside_cluster(false));
    let failed = TaskOutcome::Failed { why: "disk".to_owned() };
    let mut answers: Vec<_> = (1..=3).map(|_| ("read 1".to_owned(), failed.clone())).collect();
    answers.extend([(2, 40), (3, 52)].map(|(slot, seqno)| (format!("read {slot}"), position(UUID, seqno))));
    let (reason, next) = confirm(&facts, &answers);
    assert!(reason.contains("slot 1 on host-1 (unreadable)"), "{reason}");
    assert!(reason.contains("slot 3 on host-3 is the most advanced, at seqno 52"), "{reason}");
    assert_eq!(one_shot_of(&next).0, "mark 3");
}

#[test]
fn excluding_an_unreachable_host_needs_confirmation() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.members.iter_mut().for_each(outside_cluster(true));
    let third = &mut facts.members[2];
    (third.host_up, third.seen, third.host_since) = (false, None, Timestamp(100_000));
    facts.now = Timestamp(159_999);
    assert_eq!(Mariadb.due(&facts), None, "its host may be rebooting");
    facts.now = Timestamp(160_000);
    facts.members[2].scheduling = Scheduling::Maintenance;
    assert_eq!(Mariadb.due(&facts), None, "its host is in maintenance");
    facts.members[2].scheduling = Scheduling::Open;
    let procedure = Mariadb.due(&facts).unwrap();
    facts.members[..2].iter_mut().for_each(outside_cluster(false));
    let mut answers: Vec<_> =
        [(1, 40), (2, 52)].map(|(slot, n)| (format!("read {slot}"), position(UUID, n))).into();
    let (reason, next) = confirm(&facts, &answers);
    assert!(reason.contains("slot 3 on host-3 (unreachable)"), "{reason}");
    assert_eq!(one_shot_of(&next).0, "mark 2");
    // The host returns before the confirmation, so its volume counts again.
    facts.members[2] = member(3, "", false);
    outside_cluster(false)(&mut facts.members[2]);
    answers.push(("read 3".to_owned(), position(UUID, 60)));
    let again = Mariadb.proceed(&facts, &procedure, &answers);
    assert_eq!(one_shot_of(&again).0, "mark 3");
}

/// The prompt must not wait for the 15 minutes after which a host is abandoned.
#[test]
fn the_last_member_can_bootstrap_on_confirmation_a_minute_after_two_hosts_fail() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.members.iter_mut().for_each(outside_cluster(true));
    for (gone, since) in facts.members[..2].iter_mut().zip([100_000, 130_000]) {
        (gone.host_up, gone.seen, gone.host_since) = (false, None, Timestamp(since));
    }
    facts.now = Timestamp(189_999);
    assert_eq!(Mariadb.due(&facts), None, "one host may be rebooting");
    facts.now = Timestamp(190_000);
    assert_eq!(Mariadb.due(&facts).unwrap().name, "cold-start");
    outside_cluster(false)(&mut facts.members[2]);
    let answers = [("read 3".to_owned(), position(UUID, 52))];
    let (reason, next) = confirm(&facts, &answers);
    let both = "slot 1 on host-1 (unreachable), slot 2 on host-2 (unreachable)";
    assert!(reason.contains(both), "{reason}");
    assert_eq!(one_shot_of(&next).0, "mark 3");
    // One host returns before the confirmation, and the other shortly afterwards.
    facts.members[0] = member(1, "", false);
    let next = |facts: &ServiceFacts<'_>| Mariadb.proceed(facts, &cold_start(), &answers);
    assert_eq!(next(&facts), ProcedureStep::Stop(vec![MemberId(1), MemberId(3)]));
    facts.members[1] = member(2, "leader", true);
    assert!(matches!(next(&facts), ProcedureStep::Done(_)), "they recovered without the third");
}

#[test]
fn excluding_a_lost_volume_needs_confirmation() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.members.iter_mut().for_each(outside_cluster(true));
    let third = &mut facts.members[2];
    (third.seen, third.missing, third.lost) = (None, true, true);
    facts.now = Timestamp(60_000);
    assert!(Mariadb.due(&facts).is_some());
    facts.members[..2].iter_mut().for_each(outside_cluster(false));
    let answers: Vec<_> =
        [(1, 40), (2, 52)].map(|(slot, n)| (format!("read {slot}"), position(UUID, n))).into();
    let (reason, next) = confirm(&facts, &answers);
    assert!(reason.contains("slot 3 on host-3 (data lost)"), "{reason}");
    assert_eq!(one_shot_of(&next).0, "mark 2");
    // The data was lost while the host was down. The empty volume looks like that of a new member.
    facts.members[2] = member(3, "", false);
    outside_cluster(false)(&mut facts.members[2]);
    let nothing = TaskOutcome::Done {
        answer: json!({ "data": false, "uuid": "", "seqno": -1, "last_to_stop": false }).to_string(),
    };
    let answers = [answers, vec![("read 3".to_owned(), nothing)]].concat();
    let next = Mariadb.proceed(&facts, &cold_start(), &answers);
    assert_eq!(one_shot_of(&next).0, "mark 2", "it never had any");
    facts.members[2].had_data = true;
    assert!(confirm(&facts, &answers).0.contains("slot 3 on host-3 (data lost)"));
    assert!(Mariadb.may_start(&facts, 1).is_ok(), "nobody waits until it joins");
}

/// A cluster with all members synced and no records.
fn cluster_of_ready<'a>(service: &'a Name, spec: &'a ServiceSpec) -> ServiceFacts<'a> {
    let members =
        [(1, "leader"), (2, "replica"), (3, "replica")].map(|(slot, role)| member(slot, role, true));
    facts(service, spec, members.into())
}

#[test]
fn excluding_a_retired_member_needs_confirmation_even_if_its_slot_is_filled() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut records = BTreeMap::from([(CLUSTER_UUID.to_owned(), "1".to_owned())]);
    let synced = ServiceFacts { records: &records, ..cluster_of_ready(&service, &spec) };
    let procedure = Mariadb.due(&synced).unwrap();
    let step = Mariadb.proceed(&synced, &procedure, &[]);
    assert_eq!(step, ProcedureStep::Record { key: HOLDERS.to_owned(), value: "1,2,3".to_owned() });
    records.insert(HOLDERS.to_owned(), "1,2,3".to_owned());
    records.insert(CLUSTER_UUID.to_owned(), UUID.to_owned());
    assert_eq!(Mariadb.due(&ServiceFacts { records: &records, ..cluster_of_ready(&service, &spec) }), None);
    let mut facts = ServiceFacts { records: &records, ..cluster(&service, &spec, ["", "", ""]) };
    facts.members[2].member = MemberId(4);
    facts.members.iter_mut().for_each(outside_cluster(false));
    facts.now = Timestamp(60_000);
    let nothing =
        json!({ "data": false, "uuid": super::observe::NIL_UUID, "seqno": -1, "last_to_stop": false });
    let answers = [
        ("read 1".to_owned(), position(UUID, 40)),
        ("read 2".to_owned(), position(UUID, 52)),
        ("read 4".to_owned(), TaskOutcome::Done { answer: nothing.to_string() }),
    ];
    let (reason, next) = confirm(&facts, &answers);
    assert!(reason.contains("member 3 (retired)"), "{reason}");
    assert_eq!(one_shot_of(&next).0, "mark 2");
    // The cluster continued without the retired member, so the remaining members have all data.
    let mut on = cluster_of_ready(&service, &spec);
    on.members[2] = MemberFacts { member: MemberId(4), ..member(3, "joining", false) };
    let on = ServiceFacts { records: &records, ..on };
    let step = Mariadb.proceed(&on, &procedure, &[]);
    assert_eq!(step, ProcedureStep::Record { key: HOLDERS.to_owned(), value: "1,2".to_owned() });
}

#[test]
fn no_cold_start_is_due_while_a_member_is_ready_joining_or_unknown() {
    let (service, spec) = (name("orders"), spec(HA));
    let records = BTreeMap::from([(CLUSTER_UUID.to_owned(), UUID.to_owned())]);
    let due = |change: fn(&mut MemberFacts)| {
        let mut facts = ServiceFacts { records: &records, ..cluster(&service, &spec, ["", "", ""]) };
        facts.now = Timestamp(60_000);
        facts.members.iter_mut().for_each(outside_cluster(true));
        change(&mut facts.members[1]);
        Mariadb.due(&facts).is_some()
    };
    assert!(due(|_| ()));
    assert!(!due(|member| member.seen.as_mut().unwrap().ready = true));
    assert!(!due(|member| member.seen.as_mut().unwrap().role = Some("joining".to_owned())));
    assert!(!due(|member| member.seen = None));
    assert!(!due(|member| (member.host_up, member.host_since) = (false, Timestamp(1))));
    assert!(!due(|member| member.started = false));
    assert!(!due(|member| member.runs_since = Timestamp(50_000)));
}

#[test]
fn a_hosts_clock_neither_delays_a_cold_start_nor_brings_it_forward() {
    let (service, spec) = (name("orders"), spec(HA));
    let due = |host_time: u64, runs_since: u64| {
        let mut facts = cluster(&service, &spec, ["", "", ""]);
        facts.members.iter_mut().for_each(outside_cluster(true));
        for member in &mut facts.members {
            member.runs_since = Timestamp(runs_since);
            member.seen.as_mut().unwrap().started_at = Some(Timestamp(host_time));
        }
        facts.now = Timestamp(600_000);
        Mariadb.due(&facts).is_some()
    };
    assert!(due(870_000, 570_000), "five minutes ahead");
    assert!(!due(560_000, 590_000), "half a minute behind: they may still find each other");
}

#[test]
fn an_empty_slot_blocks_the_cold_start_unless_its_member_was_retired() {
    let (service, spec) = (name("orders"), spec(HA));
    let due = |holders: &str| {
        let records = BTreeMap::from([(HOLDERS.to_owned(), holders.to_owned())]);
        let mut facts = ServiceFacts { records: &records, ..cluster(&service, &spec, ["", "", ""]) };
        facts.members.truncate(2);
        facts.members.iter_mut().for_each(outside_cluster(true));
        facts.now = Timestamp(60_000);
        Mariadb.due(&facts).is_some()
    };
    assert!(due("1,2,3"), "nobody fills it any more");
    assert!(!due("1,2"));
}
