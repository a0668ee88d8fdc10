//! Records what agents report about the copies of volumes, and about leases.

use std::collections::BTreeSet;

use muster_model::ids::{Generation, HostId, MemberId};
use muster_model::plan::{CopyReports, CopySchedule, CopyStage, Received};
use muster_model::time::{Millis, Timestamp};

use crate::facts::standby::schedule;
use crate::state::command::{Act, Command, CommandKind};
use crate::state::{CopyLease, Member, State};

/// The changes in a host's report. Each part counts only if that host has the role.
pub fn changes(state: &State, host: &HostId, reports: &CopyReports) -> Option<Command> {
    let CopyReports { sent, received, enforced, expired, .. } = reports;
    let members: BTreeSet<_> =
        sent.keys().chain(received.keys()).chain(enforced.keys()).chain(expired.keys()).collect();
    let acts = members.into_iter().filter_map(|id| {
        let row = state.members.get(id).filter(|row| row.is_planned())?;
        Some((row.slot.service.clone(), vec![change(state, host, reports, *id, row)?]))
    });
    let acts: Vec<_> = acts.collect();
    (!acts.is_empty()).then(|| Command::internal(CommandKind::Services { seen: state.index, acts }))
}

/// The state with the stamps that these reports have and the log does not have yet, for views. Absent if there are none.
pub fn with_latest_stamps<'a>(
    state: &State,
    reports: impl Iterator<Item = (&'a HostId, &'a CopyReports)>,
) -> Option<State> {
    let mut latest: Option<State> = None;
    for (host, reports) in reports {
        for (id, received) in &reports.received {
            let copy =
                state.members.get(id).and_then(|row| row.copy.as_deref()).filter(|it| it.host == *host);
            let Some(newer) = copy.and_then(|copy| advance(&copy.received, received)) else { continue };
            let row = latest.get_or_insert_with(|| state.clone()).members.get_mut(*id);
            if let Some(as_of) = row.and_then(|row| row.copy.as_mut()?.as_of.as_mut()) {
                *as_of = as_of.after(newer);
            }
        }
    }
    latest
}

/// By how much a copy has become newer, if a standby's ordinary passes are the only difference.
fn advance(stored: &Received, reported: &Received) -> Option<Millis> {
    let (old, new) = stored.stamp.zip(reported.stamp)?;
    let is_ordinary = stored.has_images == reported.has_images && old.seal.is_none() && new.seal.is_none();
    (is_ordinary && new.taken > old.taken).then(|| new.taken.since(old.taken))
}

/// Whether a stamp is left out of the log. Frequent passes are recorded every [`CopySchedule::SLOW`], and at once when a
/// takeover may depend on them.
fn can_wait(state: &State, row: &Member, reported: &Received, clock: Timestamp) -> bool {
    let Some(copy) = row.copy.as_deref() else { return false };
    advance(&copy.received, reported).is_some()
        && copy.received.stamp.is_some_and(|stored| clock.since(stored.taken) < CopySchedule::SLOW)
        && matches!(copy.stage, CopyStage::Standby | CopyStage::Moving)
        && state.hosts.get(&row.host).is_some_and(|host| host.is_up())
        && schedule(state, row).is_some_and(|schedule| schedule.every < CopySchedule::SLOW)
}

fn change(
    state: &State,
    host: &HostId,
    reports: &CopyReports,
    member: MemberId,
    row: &Member,
) -> Option<Act> {
    let confirm = |lease: &mut CopyLease| {
        lease.enforced |= row.host == *host && reports.enforced.get(&member) == Some(&lease.epoch);
        if lease.grantors.contains(host) && reports.expired.get(&member) == Some(&lease.epoch) {
            lease.expired.insert(host.clone());
        }
    };
    if let Some(mut lease) = row.lease.clone() {
        confirm(&mut lease);
        return (row.lease.as_ref() != Some(&lease)).then_some(Act::Lease { member, lease: Some(lease) });
    }
    let (mut copy, mut age) = (row.copy.clone()?, None);
    let to = state.hosts.get(&copy.host).map(|target| target.mesh_address);
    if let Some(sent) = reports.sent.get(&member).filter(|sent| row.host == *host && sent.to == to) {
        copy.sent.clone_from(sent);
    }
    let received = reports.received.get(&member).filter(|_| copy.host == *host);
    if let Some(received) = received.filter(|received| !can_wait(state, row, received, reports.clock)) {
        if received.stamp != copy.received.stamp {
            (copy.as_of, age) = (None, received.stamp.map(|stamp| reports.clock.since(stamp.taken)));
        }
        copy.received = *received;
    }
    copy.lease.iter_mut().for_each(confirm);
    (row.copy.as_ref() != Some(&copy)).then_some(Act::Copy { member, copy: Some(copy), age })
}

/// Records that an impaired host has stored the plan that orders a last pass.
pub fn accepted(state: &State, host: &HostId, generation: Generation) -> Option<Command> {
    let incarnation = state.platform.as_ref()?.incarnation;
    let acts = state.members_on(host).filter(|(_, row)| row.is_planned()).filter_map(|(member, row)| {
        let mut copy = row.copy.clone()?;
        let pass = copy.last_pass.as_mut().filter(|pass| !pass.is_accepted)?;
        pass.is_accepted = generation > Generation { incarnation, counter: pass.plan_counter };
        let is_accepted = pass.is_accepted;
        is_accepted
            .then(|| (row.slot.service.clone(), vec![Act::Copy { member, copy: Some(copy), age: None }]))
    });
    let acts: Vec<_> = acts.collect();
    (!acts.is_empty()).then(|| Command::internal(CommandKind::Services { seen: state.index, acts }))
}
