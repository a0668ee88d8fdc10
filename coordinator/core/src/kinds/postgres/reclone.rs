//! Re-clones a replica that can no longer stream: the WAL that it needs is gone from the primary, or its rewind failed.
//! Never touches a primary, and does nothing while another member is unavailable for a different reason.
//!
//! Also where replication is asynchronous. A leader that comes back may then have writes that nobody else has; but they are
//! lost with the failover, not here: Patroni rewinds such a member before it follows, without asking anybody. To keep its
//! data only where that fails, or where log is missing, would save nothing and leave a replica too few for good.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, Ask, Guard, Predicate, Probe, TaskKind};
use muster_model::reason::MemberFlag;
use muster_model::time::Millis;
use serde_json::json;

use super::observe::LEADER;
use super::settings::Settings;
use super::{REST_PORT, decide, reason, render};
use crate::kind::parts::GETS_TO_KNOW;
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};
use crate::model::procedure::Procedure;
use crate::state::command::TaskDraft;

/// The procedure's name.
pub const RECLONE: &str = "reclone";
/// How long a replica's server may be without its leader before it is copied anew.
const PATIENCE: Millis = Millis::seconds(180);
const _: () = assert!(PATIENCE.0 <= GETS_TO_KNOW.0, "a new leader's clock would decide that it was so long");
const TIMEOUT_MS: u64 = 30_000;

/// A replica runs, but has not streamed for too long although everything else is well.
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
    let leader = decide::standing(service, settings).filter(|_| service.formed)?;
    let others = service.members.iter().filter(|m| m.member != leader.member);
    let away: Vec<&MemberFacts> = others.filter(|m| !parts::is_ready(m)).collect();
    let is_stuck = |m: &MemberFacts| {
        let seen = m.seen.as_ref().filter(|seen| seen.running && seen.role.as_deref() != Some(LEADER));
        let long = service.now.since(m.seen_since) >= PATIENCE;
        long && seen.is_some_and(|seen| seen.has(MemberFlag::NotStreaming))
    };
    // One that is away for another reason may come back with what it has. Of several, the longest lost one goes first:
    // the others keep what they have until it streams.
    let all = away.iter().all(|m| is_stuck(m));
    away.into_iter().filter(|_| all).min_by_key(|m| (m.seen_since, m.slot))
}

/// One call; Patroni refuses it to a leader, and the guard while the member streams after all.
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
        None => ask(service.name, member, &title),
        Some((_, TaskOutcome::Done { .. })) => ProcedureStep::Done(reason::reclone_started(&title)),
        Some((_, TaskOutcome::Refused { why } | TaskOutcome::Failed { why })) => {
            ProcedureStep::Failed(reason::reclone_failed(&title, why))
        }
        Some((_, TaskOutcome::Interrupted)) => ProcedureStep::Failed(reason::reclone_interrupted(&title)),
    }
}

fn ask(service: &Name, member: &MemberFacts, title: &str) -> ProcedureStep {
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
