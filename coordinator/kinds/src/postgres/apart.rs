//! Keeps the etcd leader off the primary's host. Transfers only etcd leadership, never the primary role.
//!
//! If a host with both is lost, the new etcd leader resets every lease to its full TTL, so the lost primary's leader
//! lock lasts up to twice as long (measured: 28 s instead of 20 s until a client can write).

use muster_model::observed::TaskOutcome;
use muster_state::model::procedure::Procedure;

use super::{decide, reason};
use crate::etcd;
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

/// Due if the primary and the etcd leader share a host, all members are ready, and another etcd member can take over.
pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    let (_, to) = transfer(service)?;
    Some(Procedure {
        name: "leaders-apart".to_owned(),
        why: format!(
            "the primary of {} and its etcd leader are on the same host; transferring etcd leadership to {}",
            service.name, to.host_name
        ),
        can_wait: true,
        arguments: Default::default(),
    })
}

pub fn proceed(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    match answers.last() {
        None => match transfer(service) {
            Some((from, to)) => ProcedureStep::Task {
                label: "moves the leader of etcd".to_owned(),
                status: reason::moving_etcd_leader(&to.host_name),
                task: Box::new(etcd::hand_over(from.member, id(to).unwrap_or_default())),
            },
            None => ProcedureStep::Done(reason::etcd_leader_apart()),
        },
        Some((_, TaskOutcome::Done { .. })) => ProcedureStep::Done(reason::etcd_leader_moved()),
        Some((_, TaskOutcome::Refused { why } | TaskOutcome::Failed { why })) => {
            ProcedureStep::Failed(reason::etcd_leader_move_failed(why))
        }
        Some((_, TaskOutcome::Interrupted)) => ProcedureStep::Failed(reason::etcd_leader_move_interrupted()),
    }
}

/// The etcd leader, if it is on the primary's host, and the member to transfer leadership to.
fn transfer<'a>(service: &'a ServiceFacts<'_>) -> Option<(&'a MemberFacts, &'a MemberFacts)> {
    let etcd = service.children.get(&parts::known_name("etcd"))?;
    // A second leader is the stale report of a member whose host just failed. etcd accepts no writes during a transfer
    // to it.
    let leaders = etcd.members.iter().filter(|m| parts::has_role(m, etcd::LEADER)).count();
    let is_healthy = service.formed
        && leaders == 1
        && service.members.iter().chain(&etcd.members).all(parts::is_ready)
        && etcd.members.len() == etcd.slots as usize;
    let leader = decide::leader(service).filter(|_| is_healthy)?;
    let from = etcd.members.iter().find(|m| parts::has_role(m, etcd::LEADER) && m.host == leader.host)?;
    let to = etcd.members.iter().find(|m| m.host != leader.host && id(m).is_some())?;
    Some((from, to))
}

fn id(member: &MemberFacts) -> Option<&str> {
    member.seen.as_ref()?.system_id.as_deref()
}
