//! Builds the members' status for the report. Pure; unknown during a step or while Docker does not respond.

use muster_model::ids::MemberId;
use muster_model::observed::{ContainerState, MemberStatus, ProbeResult, Refusal};
use muster_model::plan::HostPlan;

use crate::container::status::{ContainerPhase, ContainerStatus};
use crate::decide::diff::{Facts, Step, StepKind};
use crate::decide::restart::Memory;
use crate::state::runs::RunRecord;

/// The status of each planned member and of the platform's other containers. `seen` is `None` if Docker does not
/// respond, `steps` are those of the same round, and `probes` returns a member's latest results.
#[must_use]
pub fn status(
    plan: &HostPlan,
    seen: Option<&[ContainerStatus]>,
    facts: &Facts<'_>,
    steps: &[Step],
    probes: &dyn Fn(MemberId) -> Vec<ProbeResult>,
) -> Vec<MemberStatus> {
    let containers = seen.unwrap_or_default();
    let mut all: Vec<MemberStatus> = plan
        .members
        .iter()
        .map(|member| {
            let container = containers.iter().find(|c| c.member == member.member);
            let memory = facts.memory.get(&member.member);
            let hint = memory.and_then(|memory| memory.hint.as_ref());
            let hint = hint.filter(|(hash, _)| hash == member.container_hash());
            MemberStatus {
                member: member.member,
                slot: member.slot.clone(),
                revision: container.map_or(member.revision, |c| c.revision),
                container_hash: container.map(|c| c.hash.clone()).unwrap_or_default(),
                state: state(member.member, container, seen.is_some(), facts, steps),
                restarts: memory.map_or(0, |it| it.reported_restarts(member.container_hash())),
                restarts_done: container.map_or(0, |c| c.restarts),
                releases: memory.map_or(0, |memory| memory.releases),
                system_id: facts.ledger.volumes.get(&member.member).and_then(|v| v.system_id.clone()),
                refused: refused(member.member, memory, steps),
                successor: successor(member.member, container, steps),
                finished: facts.ledger.runs.get(&member.member).and_then(RunRecord::finished),
                hint: hint.map(|(_, hint)| hint.clone()),
                failures: memory
                    .zip(container)
                    .map(|(it, c)| it.failures.reported(&c.hash))
                    .unwrap_or_default(),
                probes: probes(member.member),
            }
        })
        .collect();
    for container in containers {
        if plan.members.iter().all(|member| member.member != container.member) {
            all.push(MemberStatus {
                member: container.member,
                slot: container.slot.clone(),
                revision: container.revision,
                container_hash: container.hash.clone(),
                state: state(container.member, Some(container), true, facts, steps),
                restarts: 0,
                restarts_done: container.restarts,
                releases: 0,
                system_id: None,
                refused: None,
                successor: None,
                finished: None,
                hint: None,
                failures: Vec::new(),
                probes: Vec::new(),
            });
        }
    }
    all
}

/// The guard that blocks a member's stop, as long as the plan requires that stop.
fn refused(member: MemberId, memory: Option<&Memory>, steps: &[Step]) -> Option<String> {
    let wanted = |step: &Step| {
        let guarded = matches!(step.kind, StepKind::Wait { why: Refusal::Guard { .. } });
        step.member == member && (guarded || matches!(step.kind, StepKind::Stop { .. }))
    };
    let (guard, _) = memory?.refused.clone()?;
    // While the guard is evaluated again, the member is busy and has no entry in `steps`.
    let is_evaluating = memory.is_some_and(|memory| memory.untouched);
    (is_evaluating || steps.iter().any(wanted)).then_some(guard)
}

/// Why the replacement of a running container cannot be created.
fn successor(member: MemberId, container: Option<&ContainerStatus>, steps: &[Step]) -> Option<Refusal> {
    container.filter(|container| matches!(container.state, ContainerPhase::Running { .. }))?;
    steps.iter().filter(|step| step.member == member).find_map(|step| match &step.kind {
        StepKind::Wait { why: Refusal::Guard { .. } | Refusal::NetworkNotReady { .. } } => None,
        StepKind::Wait { why } => Some(why.clone()),
        _ => None,
    })
}

fn state(
    member: MemberId,
    container: Option<&ContainerStatus>,
    docker_responds: bool,
    facts: &Facts<'_>,
    steps: &[Step],
) -> ContainerState {
    let untouched = facts.memory.get(&member).is_some_and(|memory| memory.untouched);
    if !docker_responds || (facts.busy.contains(&member) && !untouched) {
        return ContainerState::Unknown;
    }
    if let Some(ContainerPhase::Running { since }) = container.map(|c| &c.state) {
        return ContainerState::Running { since: *since };
    }
    let waits = steps.iter().filter(|step| step.member == member).find_map(|step| match &step.kind {
        StepKind::Wait { why } => Some(why.clone()),
        _ => None,
    });
    if let Some(why) = waits {
        return ContainerState::Refused { why };
    }
    match container.map(|c| &c.state) {
        None => ContainerState::Absent,
        Some(ContainerPhase::Created) => ContainerState::Stopped { code: None },
        Some(ContainerPhase::Stopped { code }) => ContainerState::Stopped { code: Some(*code) },
        Some(ContainerPhase::Running { since }) => ContainerState::Running { since: *since },
        Some(ContainerPhase::Removing) => ContainerState::Unknown,
    }
}
