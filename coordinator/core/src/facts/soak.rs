//! How long a new member must run before it counts as working.

use muster_model::spec::UpdateSpec;
use muster_model::time::{Millis, Timestamp};

use super::revisions::has_served;
use crate::state::{Member, State};

/// The default for the first member of a deploy if its app has no `probe`. Not exiting is then the only evidence.
const WITHOUT_PROBE: Millis = Millis::seconds(15);
/// The least for a deployed member that has already exited.
pub const AFTER_EXIT: Millis = Millis::seconds(30);
/// A new member that has been restarted this often is not given the rest of its deadline. Failed attempts to create its
/// container count too.
pub const RESTARTS_MAX: u32 = 3;

/// The soak time of a member.
#[must_use]
pub fn of(state: &State, member: &Member) -> Millis {
    let Some(service) = state.services.get(&member.slot.service) else { return Millis(0) };
    let written = service.spec.update.soak;
    let revision = member.rendering.as_ref().map(|rendering| rendering.revision);
    let Some(deployed) = revision.filter(|revision| service.history.deploy(*revision).is_some()) else {
        return written.0;
    };
    let is_unproven =
        !service.spec.settings.contains_key("probe") && has_served(service, deployed) != Some(true);
    match has_exited(member) {
        true => written.0.max(AFTER_EXIT),
        false if is_unproven && written == UpdateSpec::default().soak => WITHOUT_PROBE,
        false => written.0,
    }
}

/// Whether a member that has been ready since `since` has passed its soak. A restart between two reports starts it again.
#[must_use]
pub fn has_passed(state: &State, member: &Member, since: Timestamp, now: Timestamp) -> bool {
    now.since(member.last_start.map_or(since, |start| start.first_seen.max(since))) >= of(state, member)
}

/// Whether a member's container has exited, and has not run for [`AFTER_EXIT`] since.
#[must_use]
pub fn is_unstable(member: &Member, now: Timestamp) -> bool {
    has_exited(member) && member.last_start.is_some_and(|start| now.since(start.first_seen) < AFTER_EXIT)
}

fn has_exited(member: &Member) -> bool {
    member.seen().is_some_and(|seen| seen.restarts > 0)
}
