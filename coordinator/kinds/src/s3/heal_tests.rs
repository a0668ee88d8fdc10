//! Tests of the `heal` procedure: when it runs, how it is polled, and what it blocks.

use std::collections::BTreeMap;

use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, S3Operation, TaskKind};
use muster_model::time::Timestamp;
use muster_model::view::HealthWord;
use muster_state::model::procedure::OPERATOR_CONFIRMATION;

use super::tests::{THREE, trio};
use super::{S3, heal, reason};
use crate::golden::{facts, name, spec};
use crate::kind::{Kind, Lifecycle, MemberFacts, ProcedureStep, Procedures, ServiceFacts, ShutOut};

fn with_facts<T>(
    members: Vec<MemberFacts>,
    healed: Option<u64>,
    now: u64,
    act: impl Fn(&ServiceFacts<'_>) -> T,
) -> T {
    let (service, spec) = (name("files"), spec(THREE));
    let mut records = BTreeMap::from([
        ("image".to_owned(), super::Settings::of(&spec).image.clone()),
        ("declared".to_owned(), super::declare::wanted(super::Settings::of(&spec))),
    ]);
    records.extend(healed.map(|at| ("healed".to_owned(), at.to_string())));
    let known = facts(&service, &spec, members);
    act(&ServiceFacts { records: &records, now: Timestamp(now), ..known })
}

/// Three members, of which the second started at `at`.
fn back_at(at: u64) -> Vec<MemberFacts> {
    let mut members = trio();
    (members[1].first_seen, members[1].runs_since) = (Timestamp(at), Timestamp(at));
    members
}

#[test]
fn a_returning_member_is_healed_once_all_members_are_stable() {
    let due = |members: Vec<MemberFacts>, healed, now| {
        with_facts(members, healed, now, |facts| S3.due(facts).map(|procedure| procedure.name))
    };
    assert_eq!(due(back_at(50_000), Some(10_000), 80_000).as_deref(), Some(heal::NAME));
    assert_eq!(due(back_at(50_000), None, 80_000).as_deref(), Some(heal::NAME), "never healed");
    assert_eq!(due(back_at(50_000), Some(60_000), 80_000), None, "healed since");
    assert_eq!(due(back_at(50_000), Some(10_000), 60_000), None, "a moment after its return");
    let mut members = back_at(50_000);
    members[1].host_since = Timestamp(70_000);
    assert!(due(members, Some(60_000), 100_000).is_some(), "its host was away");
    let mut members = back_at(50_000);
    members[2].seen.as_mut().unwrap().ready = false;
    assert_eq!(due(members.clone(), Some(10_000), 80_000), None, "another one comes up");
    members[2].host_up = false;
    members[2].seen = None;
    assert!(
        due(members.clone(), Some(10_000), 80_000).is_some(),
        "those that are there do not wait for a lost host"
    );
    members[0].seen.as_mut().unwrap().ready = false;
    members[0].host_up = false;
    assert_eq!(due(members, Some(10_000), 80_000), None, "too few for a write");
}

#[test]
fn a_slow_host_clock_does_not_hide_the_need_for_a_heal() {
    let mut members = back_at(150_000);
    members[1].seen.as_mut().unwrap().started_at = Some(Timestamp(1_000));
    let why =
        with_facts(members, Some(100_000), 200_000, |facts| S3.due(facts).map(|procedure| procedure.why));
    assert!(why.as_ref().is_some_and(|why| why.starts_with("files/2 was offline")), "{why:?}");
}

#[test]
fn no_drive_is_retired_before_the_others_are_healed() {
    let may = |healed, slot: usize| {
        with_facts(back_at(50_000), healed, 80_000, |facts| S3.may_replace(facts, facts.members[slot].member))
    };
    assert_eq!(may(Some(10_000), 2), Err(reason::awaits_heal("files/2 on host-2")));
    assert!(may(None, 2).is_err(), "never healed");
    assert_eq!(may(Some(60_000), 2), Ok(()));
    assert_eq!(may(Some(10_000), 1), Ok(()), "what it lacks itself is no reason to keep it");
    let mut members = back_at(50_000);
    members[2].seen = None;
    let silent =
        with_facts(members, Some(10_000), 80_000, |facts| S3.may_replace(facts, facts.members[2].member));
    assert_eq!(silent, Ok(()), "the next step only fences it off");
}

#[test]
fn objects_are_reported_at_risk_until_the_heal_ends() {
    with_facts(back_at(50_000), Some(10_000), 60_000, |facts| {
        assert!(S3.detail(facts)[0].contains("files/2 may still lack objects"), "{:?}", S3.detail(facts));
        let costs = S3.survivability(facts).may_lose_with;
        let hosts: Vec<_> = [0, 2].map(|at: usize| &facts.members[at].host).into();
        assert_eq!(costs.keys().collect::<Vec<_>>(), hosts, "what the second one lacks is not on it");
    });
    with_facts(back_at(50_000), Some(60_000), 80_000, |facts| {
        assert!(S3.detail(facts).is_empty() && S3.survivability(facts).may_lose_with.is_empty());
    });
}

#[test]
fn the_service_is_degraded_until_the_heal_ends() {
    let health = |healed| with_facts(back_at(50_000), healed, 80_000, |facts| S3.health(facts));
    let waiting = health(Some(10_000));
    assert_eq!(waiting.word, HealthWord::Degraded);
    assert_eq!(waiting.reasons[0].code(), "s3-awaits-heal");
    assert_eq!(health(Some(60_000)).word, HealthWord::Healthy);
    assert_eq!(health(None).word, HealthWord::Healthy, "a new service has nothing to heal");
}

/// The results of three heals that each failed to repair two objects.
fn failed_heals() -> Vec<(String, TaskOutcome)> {
    let mut answers = Vec::new();
    for turn in 1..=3 {
        answers.push((format!("{}{}", heal::START, turn * 100_000), done(r#"{"token":"t"}"#)));
        let last = done(r#"{"state":"finished","healed":0,"failed":2,"first":"photos/a"}"#);
        answers.push((format!("{}{} t 0 ", heal::POLL, turn * 100_000), last));
    }
    answers
}

#[test]
fn a_heal_that_needs_a_lost_drive_restarts_once_all_members_are_back() {
    let answers = failed_heals();
    let next = |members, now| {
        with_facts(members, Some(10_000), now, |facts| {
            (heal::can_resume(facts), heal::proceed(facts, &answers))
        })
    };
    assert!(matches!(next(back_at(50_000), 400_000), (true, ProcedureStep::NeedsOperator { .. })));
    assert!(matches!(next(back_at(390_000), 400_000), (false, _)), "a moment after its return");
    assert!(matches!(next(back_at(390_000), 420_000), (true, ProcedureStep::Task { .. })));
}

fn step(answers: &[(String, TaskOutcome)], now: u64) -> ProcedureStep {
    with_facts(back_at(50_000), Some(10_000), now, |facts| heal::proceed(facts, answers))
}

/// The label and heal token of the next task.
fn next_task(answers: &[(String, TaskOutcome)], now: u64) -> (String, Option<String>) {
    let ProcedureStep::Task { label, task, .. } = step(answers, now) else {
        panic!("{:?}", step(answers, now))
    };
    let TaskKind::Act { act: Act::S3(ask) } = task.what else { panic!("{label}") };
    let S3Operation::Heal { token, .. } = ask.what else { panic!("{label}") };
    (label, token)
}

fn done(answer: &str) -> TaskOutcome {
    TaskOutcome::Done { answer: answer.to_owned() }
}

#[test]
fn a_heal_is_polled_to_its_end_and_recorded_with_its_start_time() {
    let (start, token) = next_task(&[], 80_000);
    assert_eq!(token, None);
    let mut answers = vec![(start, done(r#"{"token":"t:1"}"#))];
    let (label, token) = next_task(&answers, 81_000);
    assert_eq!(token.as_deref(), Some("t:1"));
    answers.push((label, done(r#"{"state":"running","healed":9,"failed":0,"first":""}"#)));
    let (label, token) = next_task(&answers, 400_000);
    assert_eq!(token.as_deref(), Some("t:1"));
    // Only the latest results of a long heal are kept.
    let last = [(label, done(r#"{"state":"finished","healed":1,"failed":0,"first":""}"#))];
    let recorded = ProcedureStep::Record { key: "healed".to_owned(), value: "80000".to_owned() };
    assert_eq!(step(&last, 700_000), recorded);
    // A member that returned during the heal is left to the next one.
    let after = with_facts(back_at(90_000), Some(80_000), 700_000, |facts| heal::proceed(facts, &last));
    assert!(matches!(after, ProcedureStep::Done(_)), "{after:?}");
}

#[test]
fn a_heal_that_the_server_forgets_is_retried_and_then_pauses() {
    let gone = r#"{"state":"gone","healed":0,"failed":0,"first":""}"#;
    let mut answers = Vec::new();
    for turn in 1..=3 {
        let now = turn * 100_000;
        let (start, _) = next_task(&answers, now);
        assert_eq!(start, format!("{}{now}", heal::START));
        answers.push((start, done(r#"{"token":"t"}"#)));
        let (label, _) = next_task(&answers, now + 1);
        answers.push((label, done(gone)));
    }
    assert!(matches!(step(&answers[..2], 100_002), ProcedureStep::Wait(_)), "not at once");
    let ProcedureStep::NeedsOperator { reason, confirms: false, .. } = step(&answers, 400_000) else {
        panic!()
    };
    assert!(reason.code() == "s3-heal-failed" && reason.text().contains("restarted"), "{reason}");
}

#[test]
fn abandoning_objects_that_need_a_missing_drive_needs_confirmation() {
    let mut answers = Vec::new();
    for turn in 1..=3 {
        let now = turn * 100_000;
        let (start, _) = next_task(&answers, now);
        answers.push((start, done(r#"{"token":"t"}"#)));
        let (label, _) = next_task(&answers, now + 1);
        answers.push((label, done(r#"{"state":"running","healed":0,"failed":2,"first":"photos/a b"}"#)));
        let (label, _) = next_task(&answers, now + 2);
        answers.push((label, done(r#"{"state":"finished","healed":0,"failed":1,"first":"photos/c"}"#)));
    }
    let ProcedureStep::NeedsOperator { reason, confirms: true, .. } = step(&answers, 400_000) else {
        panic!()
    };
    assert_eq!(reason, reason::heal_incomplete(3, "photos/a b"));
    // Only the confirmation is kept, and it applies only if the same failure recurs.
    let word = (OPERATOR_CONFIRMATION.to_owned(), done(&reason.identity()));
    let (start, _) = next_task(std::slice::from_ref(&word), 500_000);
    let last = (
        format!("{}500000 t 2 photos/a b", heal::POLL),
        done(r#"{"state":"finished","healed":0,"failed":1}"#),
    );
    let results = [word, (start, done("{}")), last];
    let recorded = ProcedureStep::Record { key: "healed".to_owned(), value: "500000".to_owned() };
    assert_eq!(step(&results, 501_000), recorded);
}

/// Three members, of which the third is unreachable and was fenced off at 50 s.
fn shut_out(by_all: bool) -> Vec<MemberFacts> {
    let mut members = back_at(1_000);
    (members[2].host_up, members[2].seen) = (false, None);
    members[2].shut_out = Some(ShutOut { since: Timestamp(50_000), by_all });
    members
}

#[test]
fn a_lost_member_is_retired_once_it_is_fenced_and_the_others_are_healed() {
    let may = |members: Vec<MemberFacts>, healed| {
        with_facts(members, Some(healed), 100_000, |it| S3.may_replace(it, it.members[2].member))
    };
    let mut lost = shut_out(false);
    lost[2].shut_out = None;
    assert_eq!(may(lost, 10_000), Ok(()), "it may be fenced off");
    assert_eq!(may(shut_out(false), 60_000), Err(reason::fence_incomplete("files/3 on host-3")));
    assert_eq!(may(shut_out(true), 10_000), Err(reason::awaits_heal_after_fence("files/3 on host-3")));
    assert_eq!(may(shut_out(true), 60_000), Ok(()));
}

#[test]
fn unfencing_is_suggested_only_for_a_member_that_has_its_data() {
    let remedy = |lost: bool| {
        let mut members = shut_out(true);
        (members[2].host_up, members[2].lost) = (true, lost);
        match with_facts(members, Some(10_000), 400_000, |facts| heal::proceed(facts, &failed_heals())) {
            ProcedureStep::NeedsOperator { remedy, .. } => remedy,
            other => panic!("{other:?}"),
        }
    };
    assert!(
        remedy(false).starts_with("cancel this operation to unfence files/3 on host-3"),
        "{}",
        remedy(false)
    );
    assert!(!remedy(true).contains("unfence"), "{}", remedy(true));
}

#[test]
fn the_heal_starts_once_all_hosts_have_fenced_the_member() {
    let due = |by_all, healed| {
        with_facts(shut_out(by_all), Some(healed), 100_000, |facts| {
            S3.due(facts).map(|procedure| procedure.why)
        })
    };
    assert!(due(true, 10_000).unwrap().starts_with("files/3 is fenced off"));
    assert_eq!(due(true, 60_000), None);
    assert_eq!(due(false, 10_000), None, "it may still take an object with one of them");
    let step =
        |by_all| with_facts(shut_out(by_all), Some(10_000), 100_000, |facts| heal::proceed(facts, &[]));
    assert!(matches!(step(true), ProcedureStep::Task { .. }));
    assert!(matches!(step(false), ProcedureStep::Wait(_)));
}
