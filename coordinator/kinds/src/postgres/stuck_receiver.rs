//! Restarts a replica whose WAL receiver is stuck: it reports that it is streaming, but the primary has dropped its connection.
//! `wal_receiver_timeout` does not help, because the receiver itself enforces it. No data is discarded.

use std::collections::BTreeMap;

use muster_model::observed::TaskOutcome;
use muster_model::plan::{Ask, Guard, Probe, TaskKind};
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;

use super::reclone::PATIENCE;
use super::settings::Settings;
use super::{REST_PORT, confirm, decide, reason};
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

pub const NAME: &str = "restart-replica";
/// Docker responds once the container has exited.
const TIMEOUT_MS: u64 = 40_000;

/// Neither side's report has changed for so long, and the other members are in sync.
fn is_stuck(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    let is_steady = |member: &MemberFacts| service.now.since(member.seen_since) >= PATIENCE;
    confirm::is_disconnected(service, member)
        && is_steady(member)
        && decide::leader(service).is_some_and(is_steady)
        && decide::may_stop(service, Settings::of(service.spec), member.member).is_ok()
}

pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    let stuck = service.members.iter().find(|member| is_stuck(service, member))?;
    Some(Procedure {
        name: NAME.to_owned(),
        can_wait: true,
        why: format!(
            "{}/{} on {} has had no connection to the primary for {PATIENCE}, but reports one; restarting it",
            service.name, stuck.slot, stuck.host_name
        ),
        arguments: BTreeMap::from([("member".to_owned(), stuck.member.to_string())]),
    })
}

/// Kills the container, because a shutdown would wait for the receiver. Its agent then restarts it.
pub fn proceed(
    service: &ServiceFacts<'_>,
    procedure: &Procedure,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let wanted = procedure.arguments.get("member");
    let member = service.members.iter().find(|member| Some(&member.member.to_string()) == wanted);
    let Some(member) = member.filter(|member| is_stuck(service, member)) else {
        return ProcedureStep::Done(match answers.last() {
            Some((_, TaskOutcome::Done { .. })) => reason::replica_killed(),
            _ => reason::replica_restart_skipped(),
        });
    };
    let title = format!("{}/{}", service.name, member.slot);
    match answers.last() {
        None => kill(member, &title),
        Some((_, TaskOutcome::Done { .. })) => ProcedureStep::Wait(reason::restarting_replica(&title)),
        Some((_, TaskOutcome::Refused { why } | TaskOutcome::Failed { why })) => {
            ProcedureStep::Failed(reason::replica_restart_failed(&title, why))
        }
        Some((_, TaskOutcome::Interrupted)) => {
            ProcedureStep::Failed(reason::replica_restart_failed(&title, "the request was interrupted"))
        }
    }
}

fn kill(member: &MemberFacts, title: &str) -> ProcedureStep {
    let guard = Guard {
        name: "it is a replica".to_owned(),
        probe: Probe { timeout_ms: 3_000, ask: Ask::Http(parts::http("GET", REST_PORT, "/patroni")) },
        accept: parts::equals("/role", "replica"),
    };
    let what = TaskKind::Kill { hold_ms: 0 };
    let task =
        Box::new(TaskDraft { member: member.member, guard: Some(guard), what, timeout_ms: TIMEOUT_MS });
    ProcedureStep::Task { label: "kill".to_owned(), status: reason::restarting_replica(title), task }
}
