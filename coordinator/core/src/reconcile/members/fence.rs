//! Fences a lost host that has a primary, lets the kind promote a replica, and lifts the fence after a confirmed stop.
//!
//! It runs beside operations, so that none of them can delay a failover.

use std::collections::BTreeSet;

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::plan::FENCING;
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};

use crate::facts::{fences, impaired, kind_of, leases, service_facts};
use crate::kind::{Fencing, HostLoss, Promotion, parts};
use crate::reconcile::fenced;
use crate::state::command::{Act, Command};
use crate::state::{Fence, FenceChange, FenceStage, Member, Service, Silence, State};

/// A precondition is reported as failed only after the host has been down for this long: the reports of silence come later.
const REPORT_AFTER: Millis = Millis::seconds(2);
/// Time for a silent host to become lost, in addition to the detection timeout. Its primary may still be serving.
const LOST_WITHIN: Millis = Millis::seconds(5);
/// Time for overloaded agents to confirm the fence of a lost host. An engine does not fail over from a stalled disk.
const CONFIRM_WITHIN: Millis = Millis::seconds(120);
const PROMOTE_WITHIN: Millis = Millis::seconds(15);

muster_model::reasons! {
    "fence-host-reachable" fn reachable() => "another host can still reach it, or none reports that it cannot";
    "fence-primary-not-running" fn primary_not_running(member: &str) =>
        "the last report from that host did not show {member} as a running primary";
    "fence-opted-out" fn opted_out() => "the service has `auto_repair: false`";
    "fence-too-many-failovers" fn too_many_failovers() => "the service has failed over too often for this fault";
    "fence-second-host-down" fn second_host_down(host: &str) => "host {host} is down too";
    "fence-agent-too-old" fn agent_too_old(host: &str) =>
        "the agent of host {host} is too old to confirm a fence (see `muster upgrade`)";
    "fence-not-confirmed" fn not_confirmed(host: &str) => "host {host} did not confirm the fence in time";
    "fence-promotion-timed-out" fn timed_out() => "no new primary was reported in time";
}

/// One command for each service whose fences change.
pub fn fence(state: &State, now: Timestamp) -> Vec<Command> {
    if !state.pins_images() {
        return Vec::new();
    }
    let commands = state.services.iter().filter_map(|(name, service)| {
        let kind = kind_of(service)?.fencing()?;
        let is_lost = |member: &Member| {
            (member.last_primary.is_some() || service.primaries.includes(member.slot.index))
                && is_down(state, &member.host)
        };
        let lost = state.members.of(name).filter(|(_, member)| is_lost(member));
        let hosts: BTreeSet<&HostId> =
            lost.map(|(_, member)| &member.host).chain(service.fences.keys()).collect();
        let acts = hosts.into_iter().flat_map(|host| {
            let changes = Case { state, name, service, kind, host, now }.changes().unwrap_or_default();
            changes.into_iter().map(|change| Act::Fence { host: host.clone(), change })
        });
        fenced(state, name, acts.collect())
    });
    commands.collect()
}

/// One service and one host.
struct Case<'a> {
    state: &'a State,
    name: &'a Name,
    service: &'a Service,
    kind: &'a dyn Fencing,
    host: &'a HostId,
    now: Timestamp,
}

impl Case<'_> {
    fn changes(&self) -> Option<Vec<FenceChange>> {
        let fence = self.service.fences.get(self.host);
        match fence.map(|fence| (fence.stage, fence)) {
            Some((FenceStage::Holding, fence)) => {
                let mut restarts = fence.restarts.iter();
                let is_over = restarts.all(|(id, count)| has_stopped(self.state.members.get(id), *count));
                (is_over && !self.stays_fenced(fence)?).then(|| vec![FenceChange::Lift])
            }
            Some((FenceStage::Promoting, fence)) => {
                self.with_loss(|loss| self.promote(loss, fence, fence.since))?.map(|change| vec![change])
            }
            Some(_) if !is_down(self.state, self.host) => Some(vec![FenceChange::Lift]),
            Some((FenceStage::Abandoned, _)) => None,
            Some((FenceStage::Isolating, fence)) => self.with_loss(|loss| self.confirm(loss, fence)),
            Some((FenceStage::Declined, _)) | None => {
                self.with_loss(|loss| self.begin(loss, fence.is_some()))?.map(|change| vec![change])
            }
        }
    }

    fn stays_fenced(&self, fence: &Fence) -> Option<bool> {
        let facts = service_facts(self.state, self.name, self.now)?;
        let mut old = facts.members.iter().filter(|it| it.leased && fence.primaries.contains_key(&it.member));
        Some(old.any(|old| self.kind.stays_fenced(&facts, old)))
    }

    fn with_loss<T>(&self, decide: impl FnOnce(&HostLoss<'_>) -> T) -> Option<T> {
        let state = self.state;
        let facts = service_facts(state, self.name, self.now)?;
        // A host that returns has no last observations any more, so the fence keeps its own.
        let last_seen = match self.service.fences.get(self.host).filter(|fence| !fence.primaries.is_empty()) {
            Some(fence) => fence.primaries.iter().map(|(id, seen)| (*id, seen)).collect(),
            None => {
                let here =
                    state.members_of(self.name).into_values().filter(|(_, row)| row.host == *self.host);
                here.filter_map(|(id, row)| Some((id, row.last_primary.as_deref()?))).collect()
            }
        };
        Some(decide(&HostLoss {
            service: &facts,
            platform_id: &state.platform.as_ref()?.id,
            host: self.host,
            last_seen,
            has_clients: fences::has_clients(state, self.name, self.host),
            lost_at: state.hosts.get(self.host)?.lost_at.unwrap_or(self.now),
        }))
    }

    fn begin(&self, loss: &HostLoss<'_>, is_reported: bool) -> Option<FenceChange> {
        let primaries = self.kind.primaries(loss);
        if self.service.removing.is_some() || self.service.stopped {
            return None;
        }
        let checked = match primaries.is_empty() {
            true => Err(self.unreported_primary(loss)?),
            false => self.preconditions(loss, &primaries),
        };
        match checked {
            Ok(()) => {
                let here = fences::family(self.state, self.name).filter(|(_, row)| row.host == *self.host);
                Some(FenceChange::Isolate { members: here.map(|(id, _)| id).collect(), primaries })
            }
            Err(reason) => {
                let is_due = self.now.since(self.state.hosts.get(self.host)?.since) >= REPORT_AFTER;
                (is_due && !is_reported).then_some(FenceChange::FallBack { reason, abandon: false })
            }
        }
    }

    /// A primary that had stopped or was not responding is not fenced: its agent may have restarted it since, so nothing that
    /// it reported earlier about its replicas is known to hold.
    fn unreported_primary(&self, loss: &HostLoss<'_>) -> Option<Reason> {
        let mut here = loss.service.members.iter().filter(|member| member.host == *self.host);
        let primary = here.find(|member| {
            self.service.primaries.includes(member.slot) && self.kind.needs_successor(loss, member)
        })?;
        Some(primary_not_running(&parts::title(loss.service, primary)))
    }

    fn preconditions(&self, loss: &HostLoss<'_>, primaries: &[MemberId]) -> Result<(), Reason> {
        for (id, host) in self.awaited().into_iter().filter_map(|id| Some((id, self.state.hosts.get(id)?))) {
            if !host.is_up() {
                return Err(second_host_down(&self.state.host_name(id)));
            }
            if !host.facts.supports(FENCING) {
                return Err(agent_too_old(&self.state.host_name(id)));
            }
        }
        let is_impaired = self.state.hosts.get(self.host).is_some_and(|host| host.impaired.is_some());
        if is_impaired && !impaired::allows_repair(self.state, self.name) {
            return Err(opted_out());
        }
        if impaired::is_held(self.state, self.name, self.host) {
            return Err(too_many_failovers());
        }
        self.kind.may_fence(loss, primaries)?;
        self.silence().map(drop).ok_or_else(reachable)
    }

    /// An impaired host counts as lost: the promotion's safety does not depend on its silence (ADR 47).
    fn silence(&self) -> Option<Silence> {
        let host = self.state.hosts.get(self.host)?;
        if host.impaired.is_some() { Some(Silence::Lost) } else { host.silence }
    }

    /// The hosts that must confirm the fence.
    fn awaited(&self) -> BTreeSet<&HostId> {
        let family = fences::family(self.state, self.name).map(|(_, row)| row);
        let clients = self.kind.awaits_clients().then(|| fences::clients(self.state, self.name));
        let members = family.chain(clients.into_iter().flatten()).filter(|row| row.is_planned());
        members.map(|row| &row.host).filter(|host| *host != self.host).collect()
    }

    fn confirm(&self, loss: &HostLoss<'_>, fence: &Fence) -> Vec<FenceChange> {
        let primaries = self.kind.primaries(loss);
        if primaries.is_empty() {
            return vec![FenceChange::Lift];
        }
        if let Err(reason) = self.preconditions(loss, &primaries) {
            return vec![FenceChange::FallBack { reason, abandon: false }];
        }
        let members: Vec<&Member> =
            fence.members.iter().filter_map(|id| self.state.members.get(id)).collect();
        let has_confirmed = |id: &HostId| {
            let refused = self.state.hosts.get(id).map(|host| &host.facts.shut_out);
            fences::refused_by(self.state, id, &members)
                .all(|it| refused.is_some_and(|all| all.contains(&it)))
        };
        let old = primaries.iter().filter_map(|id| self.state.members.get(id));
        let grantor = old.filter_map(|row| leases::unexpired_grantor(self.state, row)).next();
        let reason = match self.awaited().into_iter().find(|id| !has_confirmed(id)).or(grantor) {
            Some(host) => not_confirmed(&self.state.host_name(host)),
            None if self.silence() != Some(Silence::Lost) => reachable(),
            None => {
                return [FenceChange::Promote]
                    .into_iter()
                    .chain(self.promote(loss, fence, self.now))
                    .collect();
            }
        };
        let detection = self.state.spec().map(|spec| spec.detection).unwrap_or_default();
        let limit = if self.silence() == Some(Silence::Lost) { CONFIRM_WITHIN } else { LOST_WITHIN };
        let is_late = self.now.since(fence.since).0 >= detection.down_after().0 + limit.0;
        is_late.then_some(FenceChange::FallBack { reason, abandon: true }).into_iter().collect()
    }

    fn promote(&self, loss: &HostLoss<'_>, fence: &Fence, since: Timestamp) -> Option<FenceChange> {
        // Safety: a task without an answer may still take effect, so the fence stays.
        let late = (self.now.since(since) >= PROMOTE_WITHIN)
            .then(|| FenceChange::Hold { uncertain: Some(timed_out()) });
        let mut answers = fence.answers.clone();
        if let Some((label, task)) = &fence.asked {
            let Some((_, outcome)) = self.state.tasks.get(task).and_then(|row| row.answer.as_ref()) else {
                return late;
            };
            answers.push((label.clone(), outcome.clone()));
        }
        let primaries: Vec<MemberId> = fence.primaries.keys().copied().collect();
        match self.kind.promote(loss, &primaries, &answers) {
            Promotion::Task { label, task } => late.or(Some(FenceChange::Task { label, task })),
            Promotion::Wait => late,
            Promotion::Done => Some(FenceChange::Hold { uncertain: None }),
            Promotion::Uncertain(why) => Some(FenceChange::Hold { uncertain: Some(why) }),
            Promotion::Refused(reason) => Some(FenceChange::FallBack { reason, abandon: true }),
        }
    }
}

fn is_down(state: &State, host: &HostId) -> bool {
    state.hosts.get(host).is_some_and(|host| !host.is_up())
}

/// Whether the member's agent has confirmed that the container of the old primary no longer runs.
fn has_stopped(member: Option<&Member>, restarts: u64) -> bool {
    member.is_none_or(|member| {
        let is_new = member.observed.as_ref().is_some_and(|seen| seen.restarts_done >= restarts);
        is_new || member.is_at_rest() || member.is_missing() || member.has_lost_data()
    })
}
