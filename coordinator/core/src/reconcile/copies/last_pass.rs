//! The last pass of a failover from a host that is impaired but can be reached (ADR 50).
//!
//! It runs while the member is being fenced, so that a host that cannot send delays the failover very little.

use muster_model::observed::Impairment;
use muster_model::time::{Millis, Timestamp};

use crate::facts::copies::Group;
use crate::state::format::FORMAT_5;
use crate::state::{LastPass, State, VolumeCopy};

/// The time for the pass after the members have stopped. Over a lossy link, most of it is spent on retransmissions.
const PASS_WITHIN: Millis = Millis::seconds(60);
/// The time after the lease's term in which a host with a faulty disk must show that it can send.
const ACCEPT_WITHIN: Millis = Millis::seconds(4);
/// The member has acknowledged no write this long after the lease's term.
const LEASE_MARGIN: Millis = Millis::seconds(1);

/// The fault of the group's host, if the mesh still reaches it.
fn fault(state: &State, group: &Group<'_>) -> Option<Impairment> {
    let cause = state.hosts.get(group.host)?.impaired.as_ref()?.cause;
    (cause != Impairment::MeshUnreachable).then_some(cause)
}

/// The order for a group that is being fenced.
pub fn order(state: &State, group: &Group<'_>, now: Timestamp) -> Option<LastPass> {
    fault(state, group).filter(|_| state.format >= FORMAT_5)?;
    let plan_counter = state.hosts.get(group.host)?.plan_counter;
    Some(LastPass { seal: state.index.0, since: now, plan_counter, is_accepted: false })
}

/// Whether the failover waits for the pass.
pub fn is_awaited(state: &State, group: &Group<'_>, now: Timestamp) -> bool {
    let Some((cause, spec)) = fault(state, group).zip(state.spec()) else { return false };
    let stops =
        group.members.iter().filter_map(|(_, row)| Some(row.rendering.as_ref()?.rendered.stop.timeout_ms));
    let stop = Millis(stops.max().unwrap_or_default());
    let is_missing = |copy: &VolumeCopy| {
        let Some(pass) = copy.last_pass else { return state.format >= FORMAT_5 };
        let expiry = pass.since.after(spec.detection.down_after());
        // A host whose disk rejects writes can neither store the order nor stop the member, but continues its regular passes.
        let has_all =
            copy.is_sealed() || copy.lease.is_some() && copy.as_of >= Some(expiry.after(LEASE_MARGIN));
        let deadline = match pass.is_accepted || cause == Impairment::LossyNetwork {
            true => pass.since.after(stop).after(PASS_WITHIN),
            false => expiry.after(ACCEPT_WITHIN),
        };
        !has_all && now < deadline
    };
    group.copies().any(is_missing)
}
