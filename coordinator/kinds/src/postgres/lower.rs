//! Lowers parameters such as `max_connections`, which must not be lower on a replica than on the primary.
//!
//! A server that starts as a replica keeps the primary's higher value, so a rolling restart with a switchover would
//! lower nothing. This procedure restarts the primary in place, then each replica. Raising a value uses the normal
//! rolling restart, replicas first.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, Ask, Guard, Predicate, Probe, TaskKind};
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde_json::{Value, json};

use super::observe::{ASKS_FOR_RESTART, LOWERED, RAISED};
use super::settings::Settings;
use super::{REST_PORT, decide, reason, render};
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

pub const LOWER: &str = "lower-parameters";
/// The parameters with this constraint, and their defaults.
pub const BOUND: [(&str, u64); 5] = [
    ("max_connections", 100),
    ("max_locks_per_transaction", 64),
    ("max_prepared_transactions", 0),
    ("max_wal_senders", 10),
    ("max_worker_processes", 8),
];
/// Record key: the revision for which the primary was restarted. A second restart would not help.
const DONE_FOR: &str = "lowered-for";
/// Procedure argument: the revision that needs the restart.
const REVISION: &str = "revision";
/// Patroni fails over if the primary takes longer than this to start.
const START_SECONDS: u64 = 30;
/// Timeout of a restart, including the checkpoint before it.
const TIMEOUT_MS: u64 = 90_000;

/// The constrained parameters that a spec change lowers.
pub fn lowered(present: &Settings, written: &Settings) -> Vec<&'static str> {
    let value = |settings: &Settings, name: &str, default: u64| {
        settings.parameters.get(name).and_then(parts::count).unwrap_or(default)
    };
    let falls =
        |(name, default): &(&str, u64)| value(written, name, *default) < value(present, name, *default);
    BOUND.iter().filter(|one| falls(one)).map(|(name, _)| *name).collect()
}

fn pending_restart(member: &MemberFacts) -> Option<&str> {
    member.seen.as_ref()?.facts.get(ASKS_FOR_RESTART).map(String::as_str)
}

/// The primary, if it must be restarted next and in place.
pub fn leader_first<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a MemberFacts> {
    let leader =
        decide::leader(service).filter(|leader| service.slots > 1 && pending_restart(leader).is_some())?;
    // Parameters that are raised in the same change must take effect on every replica first.
    let raised = |m: &MemberFacts| m.member != leader.member && pending_restart(m) == Some(RAISED);
    let lowers = service.members.iter().any(|m| pending_restart(m) == Some(LOWERED));
    (lowers && !service.members.iter().any(raised)).then_some(leader)
}

/// Due if the primary needs a restart for a lowered value and the cluster is stable.
pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    let revision = service.revision.to_string();
    let leader =
        leader_first(service).filter(|_| decide::is_stable(service) && !is_done(service, &revision))?;
    Some(Procedure {
        name: LOWER.to_owned(),
        can_wait: true,
        why: format!(
            "lowering a parameter that must not be lower on a replica than on the primary; restarting the primary \
             {}/{} in place, then the replicas",
            service.name, leader.slot
        ),
        arguments: BTreeMap::from([(REVISION.to_owned(), revision)]),
    })
}

fn is_done(service: &ServiceFacts<'_>, revision: &str) -> bool {
    service.records.get(DONE_FOR).is_some_and(|done| done == revision)
}

/// Restarts each member with a pending restart once, the primary first. All members must be ready before each restart.
pub fn proceed(
    service: &ServiceFacts<'_>,
    procedure: &Procedure,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let revision = procedure.arguments.get(REVISION).cloned().unwrap_or_default();
    let title = |member: &MemberFacts| format!("{}/{}", service.name, member.slot);
    let label = |member: &MemberFacts| format!("{} restarts", title(member));
    let restarted = |answered: &str| {
        let member = service.members.iter().find(|member| label(member) == answered);
        member.map_or_else(|| format!("a member of {}", service.name), title)
    };
    match answers.last() {
        Some((label, TaskOutcome::Refused { why })) => {
            return ProcedureStep::Failed(reason::restart_refused(&restarted(label), why));
        }
        Some(_) if !is_done(service, &revision) => {
            return ProcedureStep::Record { key: DONE_FOR.to_owned(), value: revision };
        }
        Some((label, TaskOutcome::Failed { why })) => {
            return ProcedureStep::Failed(reason::restart_failed(&restarted(label), why));
        }
        Some((label, TaskOutcome::Interrupted)) => {
            return ProcedureStep::Failed(reason::restart_interrupted(&restarted(label)));
        }
        Some((_, TaskOutcome::Done { .. })) | None => {}
    }
    if let Some(unready) = service.members.iter().find(|member| !parts::is_ready(member)) {
        return ProcedureStep::Wait(parts::why_not_ready(service, unready));
    }
    let was_restarted = |member: &MemberFacts| answers.iter().any(|(had, _)| *had == label(member));
    let leads = |member: &MemberFacts| decide::leader(service).is_some_and(|l| l.member == member.member);
    let waiting = service.members.iter().filter(|m| pending_restart(m).is_some() && !was_restarted(m));
    match waiting.min_by_key(|m| (!leads(m), m.slot)) {
        Some(next) => ProcedureStep::Task {
            label: label(next),
            status: reason::restarting(&title(next)),
            task: Box::new(restart(service.name, next, leads(next))),
        },
        None => ProcedureStep::Done(reason::parameters_lowered()),
    }
}

/// A restart through Patroni, which keeps the leader lock meanwhile.
fn restart(service: &Name, member: &MemberFacts, leads: bool) -> TaskDraft {
    let (role, path, name) = match leads {
        true => ("primary", "/cluster", "it leads, and a replica streams"),
        // The primary's new value arrives in the WAL. A replica that restarts before receiving it keeps the old one.
        false => ("replica", "/patroni", "it is a replica that streams"),
    };
    let one = |of: Vec<Predicate>| Predicate::Count {
        pointer: "/members".to_owned(),
        accept: Box::new(Predicate::All(of)),
        at_least: 1,
    };
    let me = parts::member_name(service, member.slot, member.member);
    let mut accept = match leads {
        true => vec![
            one(vec![parts::equals("/name", &me), parts::equals("/role", "leader")]),
            one(vec![parts::equals("/state", "streaming")]),
        ],
        false => vec![parts::equals("/role", "replica"), parts::equals("/replication_state", "streaming")],
    };
    let paused = Predicate::Equals { pointer: "/pause".to_owned(), value: Value::Bool(true) };
    accept.push(Predicate::Not(Box::new(paused)));
    let ask = Ask::Http(parts::http("GET", REST_PORT, path));
    let body = json!({ "restart_pending": true, "role": role, "timeout": START_SECONDS }).to_string();
    TaskDraft {
        member: member.member,
        guard: Some(Guard {
            name: name.to_owned(),
            probe: Probe { timeout_ms: 3_000, ask },
            accept: Predicate::All(accept),
        }),
        what: TaskKind::Act { act: Act::Http(render::patroni_post(service, "/restart", Some(body))) },
        timeout_ms: TIMEOUT_MS,
    }
}
