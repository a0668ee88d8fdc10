//! Re-clones a replica that can no longer stream: the WAL that it needs is gone from the primary, or its rewind failed.
//! Never touches a primary, and does nothing while another member is unavailable for a different reason.
//!
//! This also applies with asynchronous replication. A former primary may then return with writes that no other member
//! has, but the failover has already lost them: Patroni rewinds such a member automatically. Keeping its data only when
//! the rewind fails or WAL is missing would save nothing, and would leave the service permanently short of a replica.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, Ask, Guard, Predicate, Probe, TaskKind};
use muster_model::reason::MemberFlag;
use muster_model::time::Millis;
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde_json::json;

use super::observe::LEADER;
use super::settings::Settings;
use super::{REST_PORT, decide, reason, render};
use crate::kind::parts::NEW_LEADER_GRACE;
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

pub const RECLONE: &str = "reclone";
/// How long a replica may fail to stream before it is repaired.
pub const PATIENCE: Millis = Millis::seconds(180);
const _: () =
    assert!(PATIENCE.0 <= NEW_LEADER_GRACE.0, "a new leader's clock would decide that it was so long");
const TIMEOUT_MS: u64 = 30_000;

/// Due if a running replica has not streamed for too long and the other members are healthy.
pub fn due(service: &ServiceFacts<'_>, settings: &Settings) -> Option<Procedure> {
    let stuck = stuck(service, settings)?;
    Some(Procedure {
        name: RECLONE.to_owned(),
        can_wait: false,
        why: format!(
            "{}/{} on {} has not streamed for {PATIENCE}; re-cloning it from the primary",
            service.name, stuck.slot, stuck.host_name
        ),
        arguments: BTreeMap::from([("member".to_owned(), stuck.member.to_string())]),
    })
}

fn stuck<'a>(service: &'a ServiceFacts<'_>, settings: &Settings) -> Option<&'a MemberFacts> {
    let leader = decide::clone_source(service, settings).filter(|_| service.formed)?;
    let others = service.members.iter().filter(|m| m.member != leader.member);
    let unready: Vec<&MemberFacts> = others.filter(|m| !parts::is_ready(m)).collect();
    let is_stuck = |m: &MemberFacts| {
        let seen = m.seen.as_ref().filter(|seen| seen.running && seen.role.as_deref() != Some(LEADER));
        let long = service.now.since(m.seen_since) >= PATIENCE;
        long && seen.is_some_and(|seen| seen.has(MemberFlag::NotStreaming))
    };
    // A member that is unavailable for another reason may return with its data. Of several stuck replicas, the one
    // stuck longest is re-cloned first; the others keep their data until it streams.
    let all = unready.iter().all(|m| is_stuck(m));
    unready.into_iter().filter(|_| all).min_by_key(|m| (m.seen_since, m.slot))
}

/// Sends one request. Patroni refuses it on a primary, and the guard refuses it if the replica is streaming again.
pub fn proceed(
    service: &ServiceFacts<'_>,
    procedure: &Procedure,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let wanted = procedure.arguments.get("member");
    let member = service.members.iter().find(|m| Some(&m.member.to_string()) == wanted);
    let Some(member) = member else { return ProcedureStep::Done(reason::reclone_member_removed()) };
    let title = format!("{}/{}", service.name, member.slot);
    match answers.last() {
        None => reinitialize(service.name, member, &title),
        Some((_, TaskOutcome::Done { .. })) => ProcedureStep::Done(reason::reclone_started(&title)),
        Some((_, TaskOutcome::Refused { why } | TaskOutcome::Failed { why })) => {
            ProcedureStep::Failed(reason::reclone_failed(&title, why))
        }
        Some((_, TaskOutcome::Interrupted)) => ProcedureStep::Failed(reason::reclone_interrupted(&title)),
    }
}

fn reinitialize(service: &Name, member: &MemberFacts, title: &str) -> ProcedureStep {
    let ask = Ask::Http(parts::http("GET", REST_PORT, "/patroni"));
    let accept = Predicate::All(vec![
        Predicate::Not(Box::new(parts::equals("/replication_state", "streaming"))),
        parts::equals("/role", "replica"),
    ]);
    let guard = Guard {
        name: "it is a replica that does not stream".to_owned(),
        probe: Probe { timeout_ms: 3_000, ask },
        accept,
    };
    let body = json!({ "force": true }).to_string();
    let task = TaskDraft {
        member: member.member,
        guard: Some(guard),
        what: TaskKind::Act { act: Act::Http(render::patroni_post(service, "/reinitialize", Some(body))) },
        timeout_ms: TIMEOUT_MS,
    };
    let label = format!("{title} drops its data and copies the leader's");
    ProcedureStep::Task { label, status: reason::recloning(title), task: Box::new(task) }
}
