//! Chooses the revision at which a member starts while the service's newest one has not served.

use muster_model::ids::Revision;

use crate::facts::{kind_of, policy_of, prerequisites, references, served};
use crate::placement::scheduler::missing_addresses;
use crate::plan::draft::Source;
use crate::state::{Member, Phase, State};

/// The revision at which a member that does not run is started; absent = the newest.
pub fn start_revision(state: &State, member: &Member) -> Option<Revision> {
    replacement_revision(state, member)
        .or_else(|| prerequisites::fallback_revision(state, &member.slot.service))
}

/// The last revision that served or that wrote its volumes, for a new member in one of that revision's slots. Absent if that is the newest revision, or
/// if something that it needs has been removed from the platform.
pub fn replacement_revision(state: &State, member: &Member) -> Option<Revision> {
    let has_run = member.started || member.parked || member.has_data || member.last_start.is_some();
    if has_run || member.phase != Phase::Active || member.inherits.is_some() && member.resumes.is_none() {
        return None;
    }
    let name = &member.slot.service;
    let service = state.services.get(name)?;
    let revision = member
        .resumes
        .or_else(|| served::revision(state, name))
        .filter(|revision| *revision != service.revision)?;
    let (kind, spec, policy) = (kind_of(service)?, service.spec_at(revision)?, policy_of(service));
    let layout = kind.layout(name, spec);
    // The spec of a single server does not say how to join a cluster.
    let has_grown =
        kind.is_made_once(name, spec) && layout.slots == 1 && kind.layout(name, &service.spec).slots > 1;
    let fits = (policy.per_host || layout.indexes().contains(&member.slot.index))
        && !has_grown
        && missing_addresses(state, member, &layout.networks)
            .is_ok_and(|(missing, _)| missing.is_empty() || policy.changes_networks)
        && references::missing(spec, state.spec()?).is_empty()
        && Source::new(state, name, revision).is_some();
    fits.then_some(revision)
}
