//! Tests of the cold start, and of when it asks an operator.

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::TaskOutcome;
use muster_model::plan::TaskKind;
use muster_model::reason::MemberFlag;
use muster_model::spec::ServiceSpec;
use muster_model::time::Timestamp;
use muster_model::view::Scheduling;
use serde_json::json;

use super::tests::{HA, UUID, cluster};
use super::{HISTORY, HOLDERS, Mariadb};
use crate::kind::{Lifecycle, MemberFacts, ProcedureStep, Procedures, ServiceFacts};
use crate::kinds::golden::{facts, member, name, spec};
use crate::model::procedure::{OPERATORS_WORD, Procedure};

fn stand(started: bool) -> impl Fn(&mut MemberFacts) {
    move |member| {
        member.started = started;
        let seen = member.seen.as_mut().unwrap();
        (seen.running, seen.stopped, seen.ready) = (started, !started, false);
        member.stopped = !started;
        seen.role = Some("apart".to_owned());
    }
}

fn told(uuid: &str, seqno: i64) -> TaskOutcome {
    let answer = json!({ "data": true, "uuid": uuid, "seqno": seqno, "last_to_stop": false }).to_string();
    TaskOutcome::Done { answer: format!("a line of the engine\n{answer}\n") }
}

fn begin_of(step: &ProcedureStep) -> (String, Vec<String>) {
    let ProcedureStep::Task { label, task, .. } = step else { panic!("{step:?}") };
    let TaskKind::OneShot { command, .. } = &task.what else { panic!("{task:?}") };
    (label.clone(), command.clone())
}

#[test]
fn a_cluster_that_stopped_as_a_whole_begins_where_the_most_was_written() {
    let (service, spec) = (name("orders"), spec(HA));
    let records = BTreeMap::from([(HISTORY.to_owned(), UUID.to_owned())]);
    let mut facts = ServiceFacts { records: &records, ..cluster(&service, &spec, ["", "", ""]) };
    facts.members.iter_mut().for_each(stand(true));
    assert_eq!(Mariadb.due(&facts), None, "they may still find each other");
    facts.now = Timestamp(60_000);
    let procedure = Mariadb.due(&facts).unwrap();
    let next = |facts: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]| {
        Mariadb.proceed(facts, &procedure, answers)
    };
    let all: Vec<MemberId> = (1..=3).map(MemberId).collect();
    assert_eq!(next(&facts, &[]), ProcedureStep::Stop(all.clone()));
    facts.members.iter_mut().for_each(stand(false));
    facts.members[2].stopped = false;
    assert_eq!(next(&facts, &[]), ProcedureStep::Stop(all), "a stop that is not confirmed");
    facts.members[2].stopped = true;
    // A new spec: what is stopped is not what the member has to be now.
    facts.members[1].seen = None;
    let mut answers = Vec::new();
    for (slot, seqno) in [(1, 40), (2, 52), (3, 51)] {
        assert_eq!(begin_of(&next(&facts, &answers)).0, format!("read {slot}"));
        answers.push((format!("read {slot}"), told(UUID, seqno)));
    }
    let (label, command) = begin_of(&next(&facts, &answers));
    assert_eq!((label.as_str(), command[2].as_str()), ("mark 2", format!("{UUID}:52").as_str()));
    answers.push((label, TaskOutcome::Done { answer: String::new() }));
    assert_eq!(next(&facts, &answers), ProcedureStep::Start(vec![MemberId(2)]));
    facts.members[1].started = true;
    assert!(matches!(next(&facts, &answers), ProcedureStep::Wait(_)));
    facts.members[1] = member(2, "leader", true);
    assert_eq!(next(&facts, &answers), ProcedureStep::Start(vec![MemberId(1)]));
    facts.members[0].started = true;
    facts.members[0].seen = None;
    assert!(matches!(next(&facts, &answers), ProcedureStep::Wait(_)), "one at a time");
    // A bad image, for which an update waits.
    facts.members[0] = member(1, "apart", false);
    assert_eq!(next(&facts, &answers), ProcedureStep::Start(vec![MemberId(3)]));
    facts.members[2].started = true;
    assert!(matches!(next(&facts, &answers), ProcedureStep::Done(_)));
}

#[test]
fn the_first_member_of_a_cluster_that_was_never_formed_begins_it_again_alone() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    (facts.formed, facts.now) = (false, Timestamp(60_000));
    facts.members.iter_mut().for_each(stand(false));
    stand(true)(&mut facts.members[0]);
    assert_eq!(Mariadb.due(&facts), None, "it is still making its database");
    facts.members[0].seen.as_mut().unwrap().system_id = Some(UUID.to_owned());
    assert!(Mariadb.due(&facts).is_some());
    facts.members[0].seen.as_mut().unwrap().system_id = None;
    facts.members[0].seen.as_mut().unwrap().flag(MemberFlag::AwaitsBootstrap);
    let procedure = Mariadb.due(&facts).unwrap();
    let next = |facts: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]| {
        Mariadb.proceed(facts, &procedure, answers)
    };
    assert_eq!(next(&facts, &[]), ProcedureStep::Stop(vec![MemberId(1)]));
    stand(false)(&mut facts.members[0]);
    let mut answers = vec![("read 1".to_owned(), told(UUID, 3))];
    assert_eq!(begin_of(&next(&facts, &answers)).0, "mark 1");
    answers.push(("mark 1".to_owned(), TaskOutcome::Done { answer: String::new() }));
    assert_eq!(next(&facts, &answers), ProcedureStep::Start(vec![MemberId(1)]));
    facts.members[0] = member(1, "leader", true);
    assert!(matches!(next(&facts, &answers), ProcedureStep::Done(_)), "the others start in their order");
}

#[test]
fn a_marked_member_that_never_comes_up_gets_the_revision_that_waits_for_it() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.members.iter_mut().for_each(stand(false));
    stand(true)(&mut facts.members[1]);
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
    assert!(
        matches!(next(&facts), ProcedureStep::Wait(_)),
        "a program that does not even answer keeps its mark"
    );
    facts.members[1].current = false;
    assert_eq!(next(&facts), ProcedureStep::Renew(MemberId(2)));
    facts.members[1].runs_since = Timestamp(55_000);
    assert!(matches!(next(&facts), ProcedureStep::Wait(_)), "it may still come up");
}

/// It was waited for without end, and the others stayed down.
#[test]
fn a_marked_member_whose_host_is_lost_is_left_out_on_an_operators_word_only() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.members.iter_mut().for_each(stand(false));
    let first = &mut facts.members[0];
    (first.started, first.host_up, first.seen) = (true, false, None);
    first.host_since = Timestamp(100_000);
    let done = |label: &str| (label.to_owned(), TaskOutcome::Done { answer: String::new() });
    let read = |slot: u32, seqno: i64| (format!("read {slot}"), told(UUID, seqno));
    let mut answers = vec![read(1, 60), read(2, 40), read(3, 52), done("mark 1")];
    facts.now = Timestamp(900_000);
    let step = Mariadb.proceed(&facts, &cold_start(), &answers);
    assert!(matches!(step, ProcedureStep::Wait(_)), "it may come back and begin: {step:?}");
    facts.now = Timestamp(1_000_001);
    assert_eq!(begin_of(&Mariadb.proceed(&facts, &cold_start(), &answers)).0, "read 2", "it may have served");
    answers.extend([read(2, 41), read(3, 52)]);
    let (reason, next) = asked(&facts, &answers);
    assert!(reason.contains("slot 1 on host-1 (unreachable)"), "{reason}");
    assert_eq!(begin_of(&next).0, "mark 3");
    // It is back just when the other one is about to begin.
    answers.push(done("mark 3"));
    facts.members[0] = member(1, "", false);
    stand(false)(&mut facts.members[0]);
    let next = |facts: &ServiceFacts<'_>| Mariadb.proceed(facts, &cold_start(), &answers);
    assert_eq!(next(&facts), ProcedureStep::Start(vec![MemberId(3)]));
    facts.members[2].started = true;
    assert!(matches!(next(&facts), ProcedureStep::Wait(_)), "not before the cluster stands");
    facts.members[2] = member(3, "leader", true);
    assert_eq!(next(&facts), ProcedureStep::Start(vec![MemberId(1)]));
}

#[test]
fn another_history_than_the_recorded_one_is_taken_on_an_operators_word_only() {
    let (service, spec) = (name("orders"), spec(HA));
    let records = BTreeMap::from([(HISTORY.to_owned(), "the-history-before".to_owned())]);
    let mut facts = ServiceFacts { records: &records, ..cluster(&service, &spec, ["", "", ""]) };
    facts.members.iter_mut().for_each(stand(false));
    let answers: Vec<_> = (1..=3).map(|slot| (format!("read {slot}"), told(UUID, slot))).collect();
    let (reason, next) = asked(&facts, &answers);
    assert!(
        reason.contains("do not belong to the recorded cluster") && reason.contains("the-history-before"),
        "{reason}"
    );
    assert_eq!(next, ProcedureStep::Record { key: HISTORY.to_owned(), value: UUID.to_owned() });
}

#[test]
fn volumes_of_different_clusters_are_refused_with_the_table() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.now = Timestamp(60_000);
    facts.members.iter_mut().for_each(stand(true));
    let procedure = Mariadb.due(&facts).unwrap();
    facts.members.iter_mut().for_each(stand(false));
    let mut answers: Vec<_> = (1..=3).map(|slot| (format!("read {slot}"), told(UUID, 7))).collect();
    answers[1].1 = told("another-history", 9_000);
    let step = Mariadb.proceed(&facts, &procedure, &answers);
    let ProcedureStep::NeedsOperator { reason, .. } = step else { panic!("{step:?}") };
    assert_eq!(reason.code(), "mariadb-mixed-volumes");
    assert!(reason.text().contains("slot 2 on host-2 has another-history at seqno 9000"), "{reason}");
}

#[test]
fn a_volume_of_another_cluster_is_left_out_on_an_operators_word_only() {
    let (service, spec) = (name("orders"), spec(HA));
    let records = BTreeMap::from([(HISTORY.to_owned(), UUID.to_owned())]);
    let mut facts = ServiceFacts { records: &records, ..cluster(&service, &spec, ["", "", ""]) };
    facts.now = Timestamp(60_000);
    facts.members.iter_mut().for_each(stand(false));
    let mut answers: Vec<_> = (1..=3).map(|slot| (format!("read {slot}"), told(UUID, slot))).collect();
    answers[2].1 = told("another-history", 9_000);
    let (reason, next) = asked(&facts, &answers);
    assert!(
        reason.contains("slot 3 on host-3 (data of another cluster, another-history at seqno 9000)"),
        "{reason}"
    );
    assert_eq!(begin_of(&next).0, "mark 2");
}

#[test]
fn a_volume_without_a_history_is_of_no_other_cluster() {
    let (service, spec) = (name("orders"), spec(HA));
    let records = BTreeMap::from([(HISTORY.to_owned(), UUID.to_owned())]);
    let mut facts = ServiceFacts { records: &records, ..cluster(&service, &spec, ["", "", ""]) };
    facts.members.iter_mut().for_each(stand(false));
    let mut answers: Vec<_> = (1..=3).map(|slot| (format!("read {slot}"), told(UUID, slot))).collect();
    answers[2].1 = told("00000000-0000-0000-0000-000000000000", -1);
    assert_eq!(begin_of(&Mariadb.proceed(&facts, &cold_start(), &answers)).0, "mark 2");
}

#[test]
fn a_member_that_ends_again_and_again_keeps_the_others_down_no_longer() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.now = Timestamp(60_000);
    facts.members.iter_mut().for_each(stand(true));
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

/// The question that a cold start stops with, and what follows on an operator's word for it.
fn asked(facts: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> (String, ProcedureStep) {
    let procedure = cold_start();
    let step = Mariadb.proceed(facts, &procedure, answers);
    let ProcedureStep::NeedsOperator { reason, confirms: true, .. } = step else { panic!("{step:?}") };
    let mut answers = answers.to_vec();
    let other = "left out: something else".to_owned();
    answers.push((OPERATORS_WORD.to_owned(), TaskOutcome::Done { answer: other }));
    let again = Mariadb.proceed(facts, &procedure, &answers);
    assert!(matches!(again, ProcedureStep::NeedsOperator { .. }), "a word for something else: {again:?}");
    answers.push((OPERATORS_WORD.to_owned(), TaskOutcome::Done { answer: reason.identity() }));
    (reason.to_string(), Mariadb.proceed(facts, &procedure, &answers))
}

#[test]
fn a_volume_that_cannot_be_read_is_left_out_on_an_operators_word_only() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.now = Timestamp(60_000);
    facts.members.iter_mut().for_each(stand(false));
    let failed = TaskOutcome::Failed { why: "disk".to_owned() };
    let mut answers: Vec<_> = (1..=3).map(|_| ("read 1".to_owned(), failed.clone())).collect();
    answers.extend([(2, 40), (3, 52)].map(|(slot, seqno)| (format!("read {slot}"), told(UUID, seqno))));
    let (reason, next) = asked(&facts, &answers);
    assert!(reason.contains("slot 1 on host-1 (unreadable)"), "{reason}");
    assert!(reason.contains("slot 3 on host-3 is the most advanced, at seqno 52"), "{reason}");
    assert_eq!(begin_of(&next).0, "mark 3");
}

#[test]
fn a_cluster_whose_third_host_is_gone_begins_on_an_operators_word_only() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.members.iter_mut().for_each(stand(true));
    let third = &mut facts.members[2];
    (third.host_up, third.seen, third.host_since) = (false, None, Timestamp(100_000));
    facts.now = Timestamp(159_999);
    assert_eq!(Mariadb.due(&facts), None, "its host may only start anew");
    facts.now = Timestamp(160_000);
    facts.members[2].scheduling = Scheduling::Maintenance;
    assert_eq!(Mariadb.due(&facts), None, "somebody is at work there");
    facts.members[2].scheduling = Scheduling::Open;
    let procedure = Mariadb.due(&facts).unwrap();
    facts.members[..2].iter_mut().for_each(stand(false));
    let mut answers: Vec<_> =
        [(1, 40), (2, 52)].map(|(slot, n)| (format!("read {slot}"), told(UUID, n))).into();
    let (reason, next) = asked(&facts, &answers);
    assert!(reason.contains("slot 3 on host-3 (unreachable)"), "{reason}");
    assert_eq!(begin_of(&next).0, "mark 2");
    // It is back before anybody said anything: its volume counts again.
    facts.members[2] = member(3, "", false);
    stand(false)(&mut facts.members[2]);
    answers.push(("read 3".to_owned(), told(UUID, 60)));
    let again = Mariadb.proceed(&facts, &procedure, &answers);
    assert_eq!(begin_of(&again).0, "mark 3");
}

/// Nobody was asked for a quarter of an hour, whatever was known of the two hosts.
#[test]
fn the_last_member_begins_on_an_operators_word_a_minute_after_two_hosts_were_lost() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.members.iter_mut().for_each(stand(true));
    for (gone, since) in facts.members[..2].iter_mut().zip([100_000, 130_000]) {
        (gone.host_up, gone.seen, gone.host_since) = (false, None, Timestamp(since));
    }
    facts.now = Timestamp(189_999);
    assert_eq!(Mariadb.due(&facts), None, "one of the two may only start anew");
    facts.now = Timestamp(190_000);
    assert_eq!(Mariadb.due(&facts).unwrap().name, "cold-start");
    stand(false)(&mut facts.members[2]);
    let answers = [("read 3".to_owned(), told(UUID, 52))];
    let (reason, next) = asked(&facts, &answers);
    let both = "slot 1 on host-1 (unreachable), slot 2 on host-2 (unreachable)";
    assert!(reason.contains(both), "{reason}");
    assert_eq!(begin_of(&next).0, "mark 3");
    // One is back before anybody said anything, and a moment later the other one, too.
    facts.members[0] = member(1, "", false);
    let next = |facts: &ServiceFacts<'_>| Mariadb.proceed(facts, &cold_start(), &answers);
    assert_eq!(next(&facts), ProcedureStep::Stop(vec![MemberId(1), MemberId(3)]));
    facts.members[1] = member(2, "leader", true);
    assert!(matches!(next(&facts), ProcedureStep::Done(_)), "they went on without the third");
}

#[test]
fn a_cluster_that_stopped_as_a_whole_begins_without_a_lost_volume_on_an_operators_word_only() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut facts = cluster(&service, &spec, ["", "", ""]);
    facts.members.iter_mut().for_each(stand(true));
    let third = &mut facts.members[2];
    (third.seen, third.missing, third.lost) = (None, true, true);
    facts.now = Timestamp(60_000);
    assert!(Mariadb.due(&facts).is_some());
    facts.members[..2].iter_mut().for_each(stand(false));
    let answers: Vec<_> = [(1, 40), (2, 52)].map(|(slot, n)| (format!("read {slot}"), told(UUID, n))).into();
    let (reason, next) = asked(&facts, &answers);
    assert!(reason.contains("slot 3 on host-3 (data lost)"), "{reason}");
    assert_eq!(begin_of(&next).0, "mark 2");
    // It was away when its data went: only its volume says so, and a new member's says the same.
    facts.members[2] = member(3, "", false);
    stand(false)(&mut facts.members[2]);
    let nothing = TaskOutcome::Done {
        answer: json!({ "data": false, "uuid": "", "seqno": -1, "last_to_stop": false }).to_string(),
    };
    let answers = [answers, vec![("read 3".to_owned(), nothing)]].concat();
    let next = Mariadb.proceed(&facts, &cold_start(), &answers);
    assert_eq!(begin_of(&next).0, "mark 2", "it never had any");
    facts.members[2].had_data = true;
    assert!(asked(&facts, &answers).0.contains("slot 3 on host-3 (data lost)"));
    assert!(Mariadb.may_start(&facts, 1).is_ok(), "nobody waits until it joins");
}

/// All in step, and nothing recorded yet.
fn cluster_of_ready<'a>(service: &'a Name, spec: &'a ServiceSpec) -> ServiceFacts<'a> {
    let members =
        [(1, "leader"), (2, "replica"), (3, "replica")].map(|(slot, role)| member(slot, role, true));
    facts(service, spec, members.into())
}

#[test]
fn a_member_that_was_given_up_is_asked_for_although_another_fills_its_slot() {
    let (service, spec) = (name("orders"), spec(HA));
    let mut records = BTreeMap::from([(HISTORY.to_owned(), "1".to_owned())]);
    let whole = ServiceFacts { records: &records, ..cluster_of_ready(&service, &spec) };
    let procedure = Mariadb.due(&whole).unwrap();
    let step = Mariadb.proceed(&whole, &procedure, &[]);
    assert_eq!(step, ProcedureStep::Record { key: HOLDERS.to_owned(), value: "1,2,3".to_owned() });
    records.insert(HOLDERS.to_owned(), "1,2,3".to_owned());
    records.insert(HISTORY.to_owned(), UUID.to_owned());
    assert_eq!(Mariadb.due(&ServiceFacts { records: &records, ..cluster_of_ready(&service, &spec) }), None);
    let mut facts = ServiceFacts { records: &records, ..cluster(&service, &spec, ["", "", ""]) };
    facts.members[2].member = MemberId(4);
    facts.members.iter_mut().for_each(stand(false));
    facts.now = Timestamp(60_000);
    let nothing =
        json!({ "data": false, "uuid": super::observe::NO_HISTORY, "seqno": -1, "last_to_stop": false });
    let answers = [
        ("read 1".to_owned(), told(UUID, 40)),
        ("read 2".to_owned(), told(UUID, 52)),
        ("read 4".to_owned(), TaskOutcome::Done { answer: nothing.to_string() }),
    ];
    let (reason, next) = asked(&facts, &answers);
    assert!(reason.contains("member 3 (retired)"), "{reason}");
    assert_eq!(begin_of(&next).0, "mark 2");
    // The cluster went on without it: it had everything that is left.
    let mut on = cluster_of_ready(&service, &spec);
    on.members[2] = MemberFacts { member: MemberId(4), ..member(3, "joining", false) };
    let on = ServiceFacts { records: &records, ..on };
    let step = Mariadb.proceed(&on, &procedure, &[]);
    assert_eq!(step, ProcedureStep::Record { key: HOLDERS.to_owned(), value: "1,2".to_owned() });
}

#[test]
fn nothing_is_begun_anew_while_somebody_serves_joins_or_is_unknown() {
    let (service, spec) = (name("orders"), spec(HA));
    let records = BTreeMap::from([(HISTORY.to_owned(), UUID.to_owned())]);
    let due = |change: fn(&mut MemberFacts)| {
        let mut facts = ServiceFacts { records: &records, ..cluster(&service, &spec, ["", "", ""]) };
        facts.now = Timestamp(60_000);
        facts.members.iter_mut().for_each(stand(true));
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
        facts.members.iter_mut().for_each(stand(true));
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
fn an_empty_slot_is_waited_for_unless_whoever_had_it_was_given_up() {
    let (service, spec) = (name("orders"), spec(HA));
    let due = |holders: &str| {
        let records = BTreeMap::from([(HOLDERS.to_owned(), holders.to_owned())]);
        let mut facts = ServiceFacts { records: &records, ..cluster(&service, &spec, ["", "", ""]) };
        facts.members.truncate(2);
        facts.members.iter_mut().for_each(stand(true));
        facts.now = Timestamp(60_000);
        Mariadb.due(&facts).is_some()
    };
    assert!(due("1,2,3"), "nobody fills it any more");
    assert!(!due("1,2"));
}
