//! Relates a job to the revisions of the app that owns it.

use muster_model::ids::{Name, Revision};
use muster_model::plan::hash_of;
use muster_model::spec::ServiceSpec;

use super::kind_of;
use super::prerequisites::cleared_revision;
use crate::kind::prerequisites::JobPolicy;
use crate::state::{Member, Service, State};

/// When a service runs, if it is a job.
#[must_use]
pub fn policy(service: &Service) -> Option<&JobPolicy> {
    kind_of(service)?.job(&service.spec)
}

/// Whether a service is a job.
#[must_use]
pub fn is_job(state: &State, name: &Name) -> bool {
    state.services.get(name).and_then(policy).is_some()
}

/// Whether a service is the temporary job of a `muster run`.
#[must_use]
pub fn is_one_off(service: &Service) -> bool {
    policy(service).is_some_and(|job| job.one_off.is_some())
}

/// Whether a member is only kept for the log of a run that has ended. It uses no resources of its host.
#[must_use]
pub fn is_finished(state: &State, member: &Member) -> bool {
    !member.started && is_job(state, &member.slot.service)
}

/// The owner's revision that a job is made from, and the job's spec there.
///
/// A job that runs before rollouts belongs to the newest revision. The others stay with the cleared one, so that they do
/// not run new code before its migration. If that revision's spec is no longer kept, a job that has run keeps its own
/// spec, and any other has no source.
#[must_use]
pub fn source(state: &State, owner: &Name, role: &Name) -> Option<(Revision, ServiceSpec)> {
    let service = state.services.get(owner)?;
    let kind = kind_of(service)?;
    let at = |revision: Revision| {
        let children = kind.children(owner, service.spec_at(revision)?);
        children.into_iter().find(|child| child.role == *role).map(|child| (revision, child.spec))
    };
    let is_first = kind.prerequisites(&service.spec).is_some_and(|all| all.jobs.contains(role));
    match cleared_revision(state, owner).filter(|_| !is_first) {
        Some(cleared) if service.spec_at(cleared).is_none() => {
            let job = state.services.get(&Name::new(format!("{owner}-{role}")).ok()?)?;
            job.job.revision.filter(|last| *last <= cleared).map(|_| (cleared, ServiceSpec::clone(&job.spec)))
        }
        cleared => cleared.and_then(at).or_else(|| at(service.revision)),
    }
}

/// Identifies what a before-rollout job runs for: the owner's newest settings and image content, whatever its scale.
#[must_use]
pub fn release(owner: &Service, job: &ServiceSpec) -> String {
    let settings = owner.spec.settings.iter().filter(|(key, _)| !matches!(key.as_str(), "replicas" | "jobs"));
    let contents = owner.pins.replaced(owner.revision);
    // After a rollback, the operator may have undone the migration, so an earlier success does not count.
    hash_of(&(settings.collect::<Vec<_>>(), &job.settings, contents, owner.rolled_back))
}
