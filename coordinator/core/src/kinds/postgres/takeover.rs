//! Forced failover: promotes a replica that may lack the latest acknowledged writes, after the members that have them
//! are permanently lost. Patroni promotes no replica in that case, so an operator must confirm it.

use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, Ask, Guard, Predicate, Probe, TaskKind};
use muster_model::reason::Reason;
use muster_model::time::Millis;
use serde_json::{Value, json};

use super::observe::SYNC_STANDBY;
use super::{REST_PORT, decide, reason, render};
use crate::kind::lost_members::Rest;
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};
use crate::model::procedure::Procedure;
use crate::state::command::TaskDraft;

/// The procedure's name.
pub const TAKEOVER: &str = "takeover";
/// By then Patroni has elected somebody, if it can.
const PATIENCE: Millis = Millis::seconds(60);
/// Begins the label of a question to one member, and that of the one change; the member's number follows.
const POSITION: &str = "tells how far it is @";
const LEAD: &str = "is told to lead @";
const TRIES_MAX: usize = 3;
const ASK_MS: u64 = 5_000;
/// Patroni answers when it is over.
const LEAD_MS: u64 = 45_000;

/// Absent while somebody leads, or might: whoever is left follows, and none of them is known to have every acknowledged row.
fn rest<'a>(service: &'a ServiceFacts<'_>) -> Option<Rest<'a>> {
    let rest = Rest::of(service.members.iter())?;
    // One that streams has a leader, whoever can reach that.
    let orphaned = |m: &MemberFacts| {
        let runs = m.seen.as_ref().is_some_and(|seen| seen.running && seen.role.is_some() && !seen.ready);
        runs && !parts::has_role(m, SYNC_STANDBY)
    };
    let stands = !rest.left.is_empty() && rest.left.iter().all(|m| orphaned(m));
    (service.formed && stands && decide::leader(service).is_none()).then_some(rest)
}

/// The lock can be had, and nobody has taken it for a while.
pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    let rest = rest(service)?;
    let locks = service.children.get(&parts::known_name("etcd"))?;
    let locks = locks.members.iter().filter(|member| parts::is_ready(member)).map(|m| m.seen_since).min()?;
    (service.now.since(rest.since()?.max(locks)) >= PATIENCE).then(|| Procedure {
        name: TAKEOVER.to_owned(),
        why: format!("{} has no primary", service.name),
        can_wait: false,
        arguments: Default::default(),
    })
}

/// Asks who is left how far it is, then the operator, and tells the one that has the most to lead.
pub fn proceed(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    if let Some(leader) = decide::leader(service) {
        return ProcedureStep::Done(reason::has_primary(service.name, leader.slot));
    }
    let tried = answers.iter().rev().find(|(label, _)| label.starts_with(LEAD));
    if let Some((_, TaskOutcome::Done { .. })) = tried {
        return ProcedureStep::Wait(reason::awaiting_promotion());
    }
    let Some(rest) = rest(service) else {
        return ProcedureStep::Done(reason::member_returned());
    };
    if let Some(unasked) = rest.left.iter().find(|member| told(member, answers).is_none()) {
        let what = TaskKind::Act { act: Act::Http(parts::http("GET", REST_PORT, "/patroni")) };
        let status = reason::reading_wal_position(service.name, unasked.slot);
        return match count(answers, POSITION) < TRIES_MAX * rest.left.len() {
            true => task(POSITION, status, unasked, None, what, ASK_MS),
            false => ProcedureStep::Failed(reason::wal_position_unknown(service.name, unasked.slot)),
        };
    }
    let best = rest.left.iter().max_by_key(|member| (told(member, answers), std::cmp::Reverse(member.slot)));
    let Some(best) = best else { return ProcedureStep::Done(reason::no_replica_left()) };
    let question = question(service, best, &rest);
    if !question.is_answered(answers) {
        return question;
    }
    if count(answers, LEAD) >= TRIES_MAX {
        let last = tried.map(|(_, outcome)| outcome.to_string()).unwrap_or_default();
        let reason = reason::promotion_failed(&format!("{}/{}", service.name, best.slot), &last);
        return ProcedureStep::stuck(service.name.as_str(), best.slot, reason);
    }
    lead(service, best)
}

fn count(answers: &[(String, TaskOutcome)], label: &str) -> usize {
    answers.iter().filter(|(own, _)| own.starts_with(label)).count()
}

/// How much log a member has, in bytes since the beginning.
fn told(member: &MemberFacts, answers: &[(String, TaskOutcome)]) -> Option<u64> {
    let label = format!("{POSITION}{}", member.member);
    let body = answers.iter().rev().find_map(|(own, outcome)| match outcome {
        TaskOutcome::Done { answer } if *own == label => serde_json::from_str::<Value>(answer).ok(),
        _ => None,
    })?;
    let at = |what: &str| body["xlog"][what].as_u64();
    at("received_location").max(at("replayed_location"))
}

fn question(service: &ServiceFacts<'_>, best: &MemberFacts, rest: &Rest<'_>) -> ProcedureStep {
    ProcedureStep::NeedsOperator {
        reason: reason::confirm_failover(&rest.fate(service.name)),
        remedy: format!(
            "{}, and the service recovers automatically; confirm only if those members are permanently lost: {}/{} on \
             {} is then promoted, and writes that only they had are lost",
            rest.way_back(),
            service.name,
            best.slot,
            best.host_name
        ),
        confirms: true,
    }
}

/// Patroni promotes who is named here, also one that is not in step.
fn lead(service: &ServiceFacts<'_>, member: &MemberFacts) -> ProcedureStep {
    let leads = Predicate::Count {
        pointer: "/members".to_owned(),
        accept: Box::new(parts::equals("/role", "leader")),
        at_least: 1,
    };
    let ask = Ask::Http(parts::http("GET", REST_PORT, "/cluster"));
    let guard = Guard {
        name: "nobody leads".to_owned(),
        probe: Probe { timeout_ms: ASK_MS, ask },
        accept: Predicate::All(vec![Predicate::Ok, Predicate::Not(Box::new(leads))]),
    };
    let candidate = parts::member_name(service.name, member.slot, member.member);
    let body = json!({ "candidate": candidate }).to_string();
    let what = TaskKind::Act { act: Act::Http(render::patroni_post(service.name, "/failover", Some(body))) };
    task(LEAD, reason::promoting(service.name, member.slot), member, Some(guard), what, LEAD_MS)
}

fn task(
    label: &str,
    status: Reason,
    member: &MemberFacts,
    guard: Option<Guard>,
    what: TaskKind,
    timeout_ms: u64,
) -> ProcedureStep {
    let task = TaskDraft { member: member.member, guard, what, timeout_ms };
    ProcedureStep::Task { label: format!("{label}{}", member.member), status, task: Box::new(task) }
}

#[cfg(test)]
mod tests {
    use muster_model::time::Timestamp;

    use super::super::Postgres;
    use super::super::tests::{parts as names, service, trio};
    use super::*;
    use crate::kind::Procedures;
    use crate::kinds::golden::member;
    use crate::model::procedure::OPERATORS_WORD;

    /// The leader and the one that has every row are gone, a replica that follows nobody is left.
    fn orphaned() -> Vec<MemberFacts> {
        let mut members = trio();
        members.iter_mut().take(2).for_each(|m| (m.host_up, m.seen) = (false, None));
        members[2].seen.as_mut().unwrap().ready = false;
        members
    }

    #[test]
    fn nobody_is_asked_while_somebody_may_lead_by_himself() {
        let names = names();
        let asked = |members: Vec<MemberFacts>, now: u64, locks: bool| {
            let mut it = ServiceFacts { now: Timestamp(now), ..service(&names, members) };
            let etcd = it.children.get_mut(&parts::known_name("etcd")).unwrap();
            etcd.members.iter_mut().filter(|_| !locks).for_each(|m| m.seen.as_mut().unwrap().ready = false);
            Postgres.due(&it).is_some_and(|procedure| procedure.name == TAKEOVER)
        };
        assert!(asked(orphaned(), 60_000, true));
        assert!(!asked(orphaned(), 59_999, true), "Patroni is still electing");
        assert!(!asked(orphaned(), 60_000, false), "without etcd nobody can lead");
        let mut protected = orphaned();
        protected[2] = member(3, "sync_standby", false);
        assert!(!asked(protected, 60_000, true), "it has every acknowledged row");
        let mut back = orphaned();
        back[0] = member(1, "", false);
        back[0].seen = None;
        assert!(!asked(back, 60_000, true), "the old leader is starting");
        assert!(!asked(trio(), 60_000, true));
    }

    #[test]
    fn on_an_operators_word_the_replica_with_most_rows_leads() {
        let names = names();
        let mut members = orphaned();
        members.push(MemberFacts { slot: 4, member: muster_model::ids::MemberId(4), ..members[2].clone() });
        let step = |members: &[MemberFacts], answers: &[(String, TaskOutcome)]| {
            proceed(&service(&names, members.to_vec()), answers)
        };
        let mut answers: Vec<(String, TaskOutcome)> = Vec::new();
        let question = loop {
            match step(&members, &answers) {
                ProcedureStep::Task { label, task, .. } => {
                    let at = if task.member.0 == 4 { 900 } else { 700 };
                    let answer = json!({ "xlog": { "received_location": at, "replayed_location": 600 } });
                    answers.push((label, TaskOutcome::Done { answer: answer.to_string() }));
                }
                other => break other,
            }
        };
        let ProcedureStep::NeedsOperator { reason, remedy, confirms: true } = question else {
            panic!("{question:?}")
        };
        assert!(remedy.contains("it/4 on host-3 is then promoted"), "{remedy}");
        answers.push((OPERATORS_WORD.to_owned(), TaskOutcome::Done { answer: reason.identity() }));
        let ProcedureStep::Task { label, task, .. } = step(&members, &answers) else {
            panic!("nobody leads")
        };
        let TaskKind::Act { act: Act::Http(ask) } = &task.what else { panic!("{task:?}") };
        assert_eq!(
            (ask.path.as_str(), ask.body.as_deref()),
            ("/failover", Some(r#"{"candidate":"it-4-4"}"#))
        );
        assert!(task.guard.is_some());
        answers.push((label, TaskOutcome::Done { answer: String::new() }));
        assert!(matches!(step(&members, &answers), ProcedureStep::Wait(_)));
        members[3] = MemberFacts { slot: 4, ..member(4, "leader", true) };
        assert!(matches!(step(&members, &answers), ProcedureStep::Done(_)));
    }
}
