//! Decides whether the services that a rollout depends on are ready for it.

use muster_model::ids::Name;
use muster_model::reason::{Reason, join};
use muster_model::time::Timestamp;
use muster_model::view::HealthWord;

use super::reason;
use super::render::is_current;
use crate::facts::{jobs, kind_of, policy_of, prerequisites, service_facts, settings};
use crate::kind::prerequisites::Dependency;
use crate::kind::{parts, rotate};
use crate::reconcile::reason::unknown_kind;
use crate::state::command::TaskDraft;
use crate::state::{Host, Member, Service, State};

/// The time that a database has to create its users and databases.
pub const ACCOUNTS_MS: u64 = 30_000;

/// The child services that still have to run before the newest revision starts, in order. One that does not exist yet is due.
pub fn due_jobs(state: &State, name: &Name) -> Vec<Name> {
    let Some(owner) = state.services.get(name) else { return Vec::new() };
    let roles = prerequisites::of(owner).into_iter().flat_map(|all| &all.jobs);
    let due = roles.filter_map(|role| {
        let job = Name::new(format!("{name}-{role}")).ok()?;
        let (_, spec) = jobs::source(state, name, role)?;
        let passed = state.services.get(&job).and_then(|row| row.job.passed.as_ref());
        (passed != Some(&jobs::release(owner, &spec))).then_some(job)
    });
    due.collect()
}

/// `depends_on`, and the services in `uses` if a job has to run.
fn awaited(state: &State, name: &Name) -> Vec<Dependency> {
    let Some(service) = state.services.get(name) else { return Vec::new() };
    let mut all = prerequisites::of(service).map(|all| all.depends_on.clone()).unwrap_or_default();
    if !due_jobs(state, name).is_empty() {
        let used = kind_of(service).map(|kind| kind.uses(&service.spec)).unwrap_or_default();
        all.retain(|listed| !used.contains(&listed.service));
        let others = used.into_iter().filter(|used| used != name);
        all.extend(others.map(|service| Dependency { service, started_only: false }));
    }
    all
}

/// The first dependency that is not ready, and why.
pub fn unmet(state: &State, name: &Name, now: Timestamp) -> Option<(Name, Reason)> {
    awaited(state, name).into_iter().find_map(|dependency| {
        let why = reason::awaiting_dependency(&dependency.service, &is_met(state, &dependency, now).err()?);
        Some((dependency.service, why))
    })
}

/// What the newest revision of a service is waiting for, if it has not met its prerequisites.
#[must_use]
pub fn awaited_prerequisite(state: &State, name: &Name, now: Timestamp) -> Option<Reason> {
    prerequisites::are_pending(state, name).then(|| {
        match (unmet(state, name, now), due_jobs(state, name).first()) {
            (Some((_, why)), _) => why,
            (None, Some(job)) => reason::awaiting_job(job),
            (None, None) if settings::are_held(state, name) => reason::awaiting_settings_check(),
            (None, None) => reason::verifying_dependencies(),
        }
    })
}

fn is_met(state: &State, dependency: &Dependency, now: Timestamp) -> Result<(), Reason> {
    let name = &dependency.service;
    let service = state.services.get(name).ok_or_else(reason::dependency_missing)?;
    if crate::facts::restore::is_unavailable(state, name) {
        return Err(crate::facts::restore::awaiting_dependency(name));
    }
    if service.stopped {
        return Err(reason::service_stopped(name));
    }
    let facts = service_facts(state, name, now).zip(kind_of(service));
    let (facts, kind) = facts.ok_or_else(unknown_kind)?;
    if !facts.members.iter().any(|member| member.seen.as_ref().is_some_and(|seen| seen.running)) {
        return Err(reason::dependency_not_running());
    }
    if dependency.started_only {
        return Ok(());
    }
    for (part, row) in state.family(name).filter(|(_, row)| !policy_of(row).sidecar && row.removing.is_none())
    {
        let (facts, kind) = service_facts(state, part, now).zip(kind_of(row)).ok_or_else(unknown_kind)?;
        let health = kind.health(&facts);
        if health.word >= HealthWord::Down {
            return Err(reason::dependency_unavailable(part, health.word, &join(&health.reasons)));
        }
    }
    if is_updating(state, name, service) {
        return Err(reason::dependency_updating());
    }
    kind.has_accounts(&facts).then_some(()).ok_or_else(reason::dependency_without_accounts)
}

/// Whether a running member is yet to get the present spec. An update that an operator cancelled is not waited for.
fn is_updating(state: &State, name: &Name, service: &Service) -> bool {
    let runs = |member: &Member| member.started && state.hosts.get(&member.host).is_some_and(Host::works);
    let mut members = state.members_of(name).into_values().filter(|(_, member)| runs(member));
    let revision = |member: &Member| member.rendering.as_ref().map(|rendering| rendering.revision);
    !service.is_held()
        && members.any(|(id, member)| {
            member.pending.is_some()
                || revision(member) != Some(service.revision)
                || !is_current(state, id, member)
        })
}

/// The tasks whose success shows that the dependencies have the users and databases of their present specs.
pub fn account_tasks(state: &State, name: &Name, now: Timestamp) -> Vec<TaskDraft> {
    let tasks_of = |name: &Name| {
        let (facts, kind) = service_facts(state, name, now).zip(kind_of(state.services.get(name)?))?;
        let action = kind.account_action()?;
        let ready = facts.members.iter().filter(|member| parts::is_ready(member));
        let has_primary = ready.clone().any(|member| kind.leads(&facts, member.slot));
        let asked = ready.filter(|member| !has_primary || kind.leads(&facts, member.slot));
        Some(asked.map(|member| rotate::action(member.member, action, ACCOUNTS_MS)).collect::<Vec<_>>())
    };
    let ready = awaited(state, name).into_iter().filter(|dependency| !dependency.started_only);
    ready.filter_map(|dependency| tasks_of(&dependency.service)).flatten().collect()
}
