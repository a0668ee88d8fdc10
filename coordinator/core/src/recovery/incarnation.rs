//! Starts a new incarnation of the platform after a recovery, when hosts may hold newer data than the state.

use std::collections::BTreeSet;

use muster_model::ids::{HostId, LogIndex, MemberId, OperationId, TaskId};
use muster_model::time::Timestamp;

use crate::apply::record;
use crate::state::State;
use crate::state::command::LogMeta;

/// How many IDs are skipped. Hosts may hold IDs that are newer than the recovered state, and none may be reused.
const MEMBERS_SKIPPED: u64 = 1_000;
const OPERATIONS_SKIPPED: u64 = 1_000;
const TASKS_SKIPPED: u64 = 1_000_000;

/// The parameters of a new incarnation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Beginning {
    /// The node ID of the only coordinator that remains.
    pub node: u64,
    /// The digest of that coordinator's key. All other coordinators' certificates are revoked.
    pub key: String,
    /// Must be greater than every earlier incarnation.
    pub incarnation: u64,
    /// The Raft log index at which the incarnation starts.
    pub index: LogIndex,
    pub at: Timestamp,
    /// For the history and the audit log: `recovered`, `restored from a snapshot of ...`.
    pub how: String,
}

/// Starts the incarnation, and awaits an inventory from every host that is not in `lost`. Returns `false` if the state has
/// no platform.
#[must_use]
pub fn begin(state: &mut State, beginning: &Beginning, lost: &BTreeSet<HostId>) -> bool {
    let Some(platform) = state.platform.as_mut() else { return false };
    platform.incarnation = beginning.incarnation;
    state.index = state.index.max(beginning.index);
    state.at = state.at.max(beginning.at);
    let meta = LogMeta { index: state.index, at: state.at };
    state.next_member = MemberId(state.next_member.0 + MEMBERS_SKIPPED);
    state.next_operation = OperationId(state.next_operation.0 + OPERATIONS_SKIPPED);
    state.next_task = TaskId(state.next_task.0 + TASKS_SKIPPED);
    state.coordinators.retain(|node, _| *node == beginning.node);
    for row in state.certificates.values_mut().filter(|row| row.subject.contains("/coordinator/")) {
        if row.key_digest == beginning.key {
            // The coordinator may run from a copy of its data directory that predates its removal.
            row.revoked = None;
        } else {
            row.revoked.get_or_insert_with(|| "left behind by a recovery".to_owned());
        }
    }
    // Nothing on a host is stopped or removed until its agent has reported its inventory.
    for (id, host) in &mut state.hosts {
        host.inventory = (!lost.contains(id)).then(Vec::new);
        host.version = meta.index;
    }
    // A member that has started already has its volumes. If they are quarantined now, it was replaced since and they are
    // stale.
    for member in state.members.values_mut().filter(|member| member.last_start.is_some()) {
        (member.inherits, member.restores) = (None, None);
    }
    // A successor may have lost its volumes since.
    state.members.values_mut().for_each(|member| member.superseded.clear());
    let reason = super::reason::control_plane_recovered(&beginning.how, beginning.incarnation);
    record(state, meta, "root on a coordinator", "platform", &reason);
    true
}
