//! Determines which revision of a service may start: a new one must first meet its prerequisites.

use muster_model::ids::{Name, Revision};

use super::{kind_of, settings};
use crate::kind::prerequisites::Prerequisites;
use crate::state::{Service, State};

/// What a new revision of the service waits for, if anything.
#[must_use]
pub fn of(service: &Service) -> Option<&Prerequisites> {
    kind_of(service)?.prerequisites(&service.spec)
}

/// The newest revision whose members may start; absent before the first start.
///
/// A revision that changes no container, such as a new `replicas`, needs no prerequisites: running members have it at once.
/// Neither does a rollback to a revision that was cleared before.
#[must_use]
pub fn cleared_revision(state: &State, name: &Name) -> Option<Revision> {
    let service = state.services.get(name)?;
    if of(service).is_none() {
        return settings::cleared_revision(state, name, service);
    }
    let started = state.members.of(name).filter(|(_, member)| member.started);
    let running = started.filter_map(|(_, member)| Some(member.rendering.as_ref()?.revision));
    let cleared = running.chain(service.cleared.last().copied()).max()?;
    let is_same = |earlier: &Revision| {
        let contents = |revision| service.pins.replaced(revision);
        service.history.restores(service.revision) == Some(*earlier)
            || service.spec_at(*earlier) == Some(&service.spec)
                && contents(*earlier) == contents(service.revision)
    };
    let is_rollback = service.rolled_back == Some(service.revision) && service.cleared.iter().any(is_same);
    Some(if is_rollback { service.revision } else { cleared })
}

/// Whether the newest revision still has to meet its prerequisites.
#[must_use]
pub fn are_pending(state: &State, name: &Name) -> bool {
    state.services.get(name).is_some_and(|service| cleared_revision(state, name) != Some(service.revision))
}

/// The earlier revision that a running service gives its new members while the newest one waits.
#[must_use]
pub fn fallback_revision(state: &State, name: &Name) -> Option<Revision> {
    let service = state.services.get(name)?;
    let cleared = cleared_revision(state, name).filter(|cleared| *cleared != service.revision)?;
    // A cold start stops all members of a database for a moment.
    let is_database = settings::check_of(service).is_some();
    state
        .members
        .of(name)
        .any(|(_, member)| member.started || is_database && member.has_data)
        .then_some(cleared)
}

/// Whether nothing of the service runs, and nothing may start before the prerequisites are met.
#[must_use]
pub fn block_start(state: &State, name: &Name) -> bool {
    are_pending(state, name) && fallback_revision(state, name).is_none()
}

/// Whether the service's members are not expected to run: it is stopped, or has yet to meet its prerequisites.
#[must_use]
pub fn is_dormant(state: &State, name: &Name) -> bool {
    state.services.get(name).is_some_and(|service| service.stopped) || block_start(state, name)
}
