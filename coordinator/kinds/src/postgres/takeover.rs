//! Forced failover: promotes a replica that may lack the latest acknowledged writes, after the members that have them
//! are permanently lost. Patroni promotes no replica in that case, so an operator must confirm it.

use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, Ask, Guard, OUTAGE_WAIT, Predicate, Probe, TaskKind};
use muster_model::reason::Reason;
use muster_model::time::Millis;
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde_json::{Value, json};

use super::observe::is_sole_standby;
use super::settings::Settings;
use super::{REST_PORT, decide, reason, render};
use crate::kind::lost_members::MemberLoss;
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

pub const TAKEOVER: &str = "takeover";
/// Time for Patroni to elect a primary, if it can.
const ELECTION_GRACE: Millis = Millis::seconds(60);
/// Prefixes of the stored task labels for the WAL position query and the promotion. The member ID follows.
const POSITION: &str = "tells how far it is @";
const PROMOTE: &str = "is told to lead @";
const TRIES_MAX: usize = 3;
const QUERY_MS: u64 = 5_000;
/// Patroni responds only when the failover has ended.
const PROMOTE_MS: u64 = 45_000;

/// The remaining members, if Patroni cannot promote any: all are replicas, and none is known to have every acknowledged
/// write.
fn survivors<'a>(service: &'a ServiceFacts<'_>) -> Option<MemberLoss<'a>> {
    let loss = MemberLoss::of(service.members.iter())?;
    // A streaming replica has a primary, even if the coordinators cannot reach it.
    let orphaned = |m: &MemberFacts| {
        let runs = m.seen.as_ref().is_some_and(|seen| seen.running && seen.role.is_some() && !seen.ready);
        runs && !is_sole_standby(m)
    };
    let all_orphaned = !loss.left.is_empty() && loss.left.iter().all(|m| orphaned(m));
    (service.formed && all_orphaned && decide::leader(service).is_none()).then_some(loss)
}

/// Whether the replicas of an asynchronous service wait for their primary after a full outage (`launcher/main.py`).
fn awaits_primary(service: &ServiceFacts<'_>, loss: &MemberLoss<'_>) -> bool {
    !Settings::of(service.spec).synchronous
        && loss.gone.iter().any(|member| member.awaited_until.is_some_and(|until| service.now < until))
}

/// Due if etcd is available and no member has taken the leader lock within the grace period, or will in the next minutes.
pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    let loss = survivors(service)?;
    let locks = service.children.get(&parts::known_name("etcd"))?;
    let locks = locks.members.iter().filter(|member| parts::is_ready(member)).map(|m| m.seen_since).min()?;
    (awaits_primary(service, &loss) || service.now.since(loss.since()?.max(locks)) >= ELECTION_GRACE).then(
        || Procedure {
            name: TAKEOVER.to_owned(),
            why: format!("{} has no primary", service.name),
            can_wait: false,
            arguments: Default::default(),
        },
    )
}

/// Reads each remaining replica's WAL position, requests confirmation, and promotes the most advanced one.
pub fn proceed(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    if let Some(leader) = decide::leader(service) {
        return ProcedureStep::Done(reason::has_primary(service.name, leader.slot));
    }
    let tried = answers.iter().rev().find(|(label, _)| label.starts_with(PROMOTE));
    if let Some((_, TaskOutcome::Done { .. })) = tried {
        return ProcedureStep::Wait(reason::awaiting_promotion());
    }
    let Some(loss) = survivors(service) else {
        return ProcedureStep::Done(reason::member_returned());
    };
    let best = match most_advanced(service, &loss.left, answers) {
        Ok(Some(best)) => best,
        Ok(None) => return ProcedureStep::Done(reason::no_replica_left()),
        Err(step) => return *step,
    };
    let question = question(service, best, &loss);
    if !question.is_answered(answers) {
        return question;
    }
    if count(answers, PROMOTE) >= TRIES_MAX {
        let last = tried.map(|(_, outcome)| outcome.to_string()).unwrap_or_default();
        let reason = reason::promotion_failed(&format!("{}/{}", service.name, best.slot), &last);
        return ProcedureStep::stuck(service, best.slot, reason);
    }
    promote(service, best)
}

/// The replica with the most WAL.
///
/// # Errors
/// The step to take first, while a position is unknown.
pub fn most_advanced<'a>(
    service: &ServiceFacts<'_>,
    replicas: &[&'a MemberFacts],
    answers: &[(String, TaskOutcome)],
) -> Result<Option<&'a MemberFacts>, Box<ProcedureStep>> {
    if let Some(unasked) = replicas.iter().find(|member| wal_position(member, answers).is_none()) {
        let what = TaskKind::Act { act: Act::Http(parts::http("GET", REST_PORT, "/patroni")) };
        let status = reason::reading_wal_position(service.name, unasked.slot);
        return Err(Box::new(match count(answers, POSITION) < TRIES_MAX * replicas.len() {
            true => task(POSITION, status, unasked, None, what, QUERY_MS),
            false => ProcedureStep::Failed(reason::wal_position_unknown(service.name, unasked.slot)),
        }));
    }
    Ok(replicas
        .iter()
        .copied()
        .max_by_key(|member| (wal_position(member, answers), std::cmp::Reverse(member.slot))))
}

fn count(answers: &[(String, TaskOutcome)], label: &str) -> usize {
    answers.iter().filter(|(own, _)| own.starts_with(label)).count()
}

/// The WAL position that a member reported, in bytes.
fn wal_position(member: &MemberFacts, answers: &[(String, TaskOutcome)]) -> Option<u64> {
    let label = format!("{POSITION}{}", member.member);
    let body = answers.iter().rev().find_map(|(own, outcome)| match outcome {
        TaskOutcome::Done { answer } if *own == label => serde_json::from_str::<Value>(answer).ok(),
        _ => None,
    })?;
    let at = |what: &str| body["xlog"][what].as_u64();
    at("received_location").max(at("replayed_location"))
}

fn question(service: &ServiceFacts<'_>, best: &MemberFacts, loss: &MemberLoss<'_>) -> ProcedureStep {
    let otherwise = match awaits_primary(service, loss) {
        true => {
            format!("; without a confirmation, the replicas wait for up to {OUTAGE_WAIT} after their start")
        }
        false => String::new(),
    };
    ProcedureStep::NeedsOperator {
        reason: reason::confirm_failover(&loss.describe(service.name)),
        remedy: format!(
            "{}, and the service recovers automatically; confirm only if those members are permanently lost: {}/{} on \
             {} is then promoted, and writes that only they had are lost{otherwise}",
            loss.recovery_hint(),
            service.name,
            best.slot,
            best.host_name
        ),
        confirms: true,
    }
}

/// Requests a manual failover. Patroni promotes the named candidate even if it is not synchronous.
fn promote(service: &ServiceFacts<'_>, member: &MemberFacts) -> ProcedureStep {
    let leads = Predicate::Count {
        pointer: "/members".to_owned(),
        accept: Box::new(parts::equals("/role", "leader")),
        at_least: 1,
    };
    let ask = Ask::Http(parts::http("GET", REST_PORT, "/cluster"));
    let guard = Guard {
        name: "nobody leads".to_owned(),
        probe: Probe { timeout_ms: QUERY_MS, ask },
        accept: Predicate::All(vec![Predicate::Ok, Predicate::Not(Box::new(leads))]),
    };
    let candidate = parts::member_name(service.name, member.slot, member.member);
    let body = json!({ "candidate": candidate }).to_string();
    let what = TaskKind::Act { act: Act::Http(render::patroni_post(service.name, "/failover", Some(body))) };
    task(PROMOTE, reason::promoting(service.name, member.slot), member, Some(guard), what, PROMOTE_MS)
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
    use muster_state::model::procedure::OPERATOR_CONFIRMATION;

    use super::super::Postgres;
    use super::super::tests::{parts as names, service, trio};
    use super::*;
    use crate::golden::member;
    use crate::kind::Procedures;

    /// The primary and the synchronous standby are lost. One replica remains, and is not streaming.
    fn orphaned() -> Vec<MemberFacts> {
        let mut members = trio();
        members.iter_mut().take(2).for_each(|m| (m.host_up, m.seen) = (false, None));
        members[2].seen.as_mut().unwrap().ready = false;
        members
    }

    #[test]
    fn no_takeover_is_due_while_automatic_failover_is_possible() {
        let names = names();
        let is_due = |members: Vec<MemberFacts>, now: u64, locks: bool| {
            let mut it = ServiceFacts { now: Timestamp(now), ..service(&names, members) };
            let etcd = it.children.get_mut(&parts::known_name("etcd")).unwrap();
            etcd.members.iter_mut().filter(|_| !locks).for_each(|m| m.seen.as_mut().unwrap().ready = false);
            Postgres.due(&it).is_some_and(|procedure| procedure.name == TAKEOVER)
        };
        assert!(is_due(orphaned(), 60_000, true));
        assert!(!is_due(orphaned(), 59_999, true), "Patroni is still electing");
        assert!(!is_due(orphaned(), 60_000, false), "a promotion needs etcd");
        let mut protected = orphaned();
        protected[2] = member(3, "sync_standby", false);
        assert!(!is_due(protected, 60_000, true), "it has every acknowledged row");
        let mut back = orphaned();
        back[0] = member(1, "", false);
        back[0].seen = None;
        assert!(!is_due(back, 60_000, true), "the old leader is starting");
        assert!(!is_due(trio(), 60_000, true));
    }

    #[test]
    fn the_most_advanced_replica_is_promoted_after_confirmation() {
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
        answers.push((OPERATOR_CONFIRMATION.to_owned(), TaskOutcome::Done { answer: reason.identity() }));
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
