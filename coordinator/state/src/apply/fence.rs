//! Changes to the fences of a service, and to the silence of a host, which starts them.

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::observed::TaskOutcome;
use muster_model::reason::Reason;

use super::{Refusal, event, operation, touch_services_on, unknown};
use crate::model::observed::Observed;
use crate::state::command::LogMeta;
use crate::state::format::FORMAT_4;
use crate::state::{Fence, FenceChange, FenceStage, FenceTimes, Silence, State};

muster_model::reasons! {
    "fence-started" fn started(host: &str) => "fencing its members on host {host}, which is down";
    "fence-confirmed" fn confirmed(host: &str) => "host {host} is lost and fenced; promoting a replica";
    "fence-outcome-unknown" fn outcome_unknown(host: &str, why: &Reason) =>
        "the promotion may not have happened: {why}; host {host} stays fenced, and the engine's own timeout applies";
    "fence-fallback" fn fallback(host: &str, why: &Reason) =>
        "no fast failover from host {host}: {why}; the engine's own failure detection applies";
    "fence-lifted" fn lifted(host: &str) => "its members on host {host} are no longer fenced";
}

pub fn silence(
    state: &mut State,
    id: &HostId,
    silence: Option<Silence>,
    after_outage: bool,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let host = state.hosts.get_mut(id).ok_or_else(|| unknown("host", id))?;
    if host.is_up() || host.silence == silence && !after_outage {
        return Ok(());
    }
    if std::mem::replace(&mut host.silence, silence) != silence {
        host.lost_at = (silence == Some(Silence::Lost)).then_some(meta.at);
    }
    if after_outage {
        host.awaited_since = Some(meta.at);
    }
    host.version = meta.index;
    touch_services_on(state, id, meta.index);
    Ok(())
}

pub fn change(
    state: &mut State,
    name: &Name,
    host: &HostId,
    change: &FenceChange,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let service = state.services.get_mut(name).ok_or_else(|| unknown("service", name))?;
    let mut fence =
        service.fences.remove(host).unwrap_or_else(|| Fence::empty(FenceStage::Declined, meta.at));
    if let Some((label, task)) = fence.asked.take() {
        let answer = state.tasks.remove(&task).and_then(|row| row.answer);
        fence.answers.push((label, answer.map_or(TaskOutcome::Interrupted, |(_, outcome)| outcome)));
    }
    let host_name = state.host_name(host);
    let note = match change {
        FenceChange::Isolate { members, primaries } => {
            let primaries =
                primaries.iter().filter_map(|id| Some((*id, isolate(state, *id, meta)?))).collect();
            fence =
                Fence { members: members.clone(), primaries, ..Fence::empty(FenceStage::Isolating, meta.at) };
            Some(started(&host_name))
        }
        FenceChange::Promote => {
            (fence.stage, fence.since) = (FenceStage::Promoting, meta.at);
            Some(confirmed(&host_name))
        }
        FenceChange::Task { label, task } => {
            fence.asked = Some((label.clone(), operation::give_task(state, None, task)?));
            None
        }
        FenceChange::Hold { uncertain } => {
            hold(state, &mut fence, meta);
            if uncertain.is_none() && state.format >= FORMAT_4 {
                fence.members.retain(|id| !is_lock_store(state, *id));
            }
            uncertain.as_ref().map(|why| outcome_unknown(&host_name, why))
        }
        FenceChange::FallBack { reason, abandon } => {
            fence =
                Fence::empty(if *abandon { FenceStage::Abandoned } else { FenceStage::Declined }, meta.at);
            Some(fallback(&host_name, reason))
        }
        FenceChange::Lift => (!fence.members.is_empty()).then(|| lifted(&host_name)),
    };
    if let Some(note) = note {
        event(state, meta, name.as_str(), &note);
    }
    record_times(state, name, host, change, meta);
    if let Some(service) = state.services.get_mut(name).filter(|_| *change != FenceChange::Lift) {
        service.fences.insert(host.clone(), fence);
    }
    Ok(())
}

/// Returns the last observation of an old primary. One with a lease needs none, and its lease is revoked: no earlier
/// report of an expiry may count for that.
fn isolate(state: &mut State, id: MemberId, meta: LogMeta) -> Option<Observed> {
    let member = state.members.get_mut(id)?;
    let last = member.last_primary.as_deref().cloned();
    let Some(lease) = &mut member.lease else { return last };
    lease.epoch = meta.index.0;
    lease.expired.clear();
    Some(last.unwrap_or_default())
}

/// Whether this is a member of a database's etcd. A completed promotion does not depend on fencing it (ADR 47), and its
/// vote may be needed long before the old primary's restart is confirmed.
fn is_lock_store(state: &State, id: MemberId) -> bool {
    let service = state.members.get(&id).and_then(|member| state.services.get(&member.slot.service));
    service.is_some_and(|service| service.spec.kind.as_str() == "etcd")
}

fn hold(state: &mut State, fence: &mut Fence, meta: LogMeta) {
    (fence.stage, fence.since) = (FenceStage::Holding, meta.at);
    fence.answers.clear();
    for id in fence.primaries.keys() {
        if let Some(member) = state.members.get_mut(*id) {
            member.restarts += 1;
            member.told = None;
            fence.restarts.insert(*id, member.restarts);
        }
    }
}

fn record_times(state: &mut State, name: &Name, host: &HostId, change: &FenceChange, meta: LogMeta) {
    let lost_at = state.hosts.get(host).map_or(meta.at, |row| row.lost_at.unwrap_or(row.since));
    let Some(last) = state.services.get_mut(name).map(|service| &mut service.last_fence) else { return };
    let times =
        |isolated_at, fallback| Some(FenceTimes { host: host.clone(), lost_at, isolated_at, fallback });
    match change {
        FenceChange::Isolate { .. } => *last = times(None, None),
        FenceChange::Promote => *last = times(Some(meta.at), None),
        FenceChange::FallBack { reason, .. } => *last = times(None, Some(reason.clone())),
        FenceChange::Hold { uncertain } => {
            last.iter_mut()
                .filter(|last| last.host == *host)
                .for_each(|last| last.fallback.clone_from(uncertain));
        }
        FenceChange::Task { .. } | FenceChange::Lift => {}
    }
}
