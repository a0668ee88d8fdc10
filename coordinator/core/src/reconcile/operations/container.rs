//! How far an agent is with replacing a member's container.

use muster_model::reason::Reason;
use muster_model::spec::Span;
use muster_model::time::{Millis, Timestamp};

use super::reason::step as reason;
use super::step::Turn;
use crate::state::{Host, Member};

/// Time beyond `stop.timeout` for the host plan to arrive, and for Docker to kill the container.
const STOP_GRACE: Millis = Millis::seconds(15);

/// The status while a stop that was ordered at `since` is within its timeout. That time does not count against a deadline.
pub fn stopping(turn: &Turn<'_>, member: &Member, since: Timestamp) -> Option<Reason> {
    let timeout = Millis(member.rendering.as_ref()?.rendered.stop.timeout_ms);
    let is_in_time = turn.now < since.after(timeout).after(STOP_GRACE);
    let host_works = turn.state.hosts.get(&member.host).is_some_and(Host::works);
    (has_old_container(member) && is_in_time && host_works).then(|| reason::container_stopping(Span(timeout)))
}

/// Why no observation is of the member's planned container.
pub fn unreported(member: &Member) -> Reason {
    match member.is_observed_under_current_plan() {
        false => reason::container_not_reported(),
        true if has_old_container(member) => reason::container_not_stopped(),
        true => reason::container_being_created(),
    }
}

/// Whether the agent has yet to stop a container, and has not said why it keeps it.
fn has_old_container(member: &Member) -> bool {
    let seen = member.observed.as_ref().filter(|_| member.seen().is_none() || !member.is_planned());
    seen.is_some_and(|seen| !seen.container_hash.is_empty() && !seen.stopped && seen.successor.is_empty())
}
