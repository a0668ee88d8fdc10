//! The commands of `muster deploy --rehearse`. Its jobs have a lease, so they and their clones are removed if the leader fails.

use std::sync::Arc;

use muster_model::backup::OrderState;
use muster_model::ids::Name;
use muster_model::image::query::Pin;
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};

use super::one_off::unfenced;
use super::reason;
use crate::facts::{backups, clones, kind_of, layout_of, prerequisites, rehearsal};
use crate::kind::clone::CloneSettings;
use crate::kinds::{Rehearsal, backup};
use crate::model::backup::{Method, REHEARSAL_ROLE};
use crate::placement::scheduler::choose;
use crate::reconcile::operations::swap::workers::failure;
use crate::reconcile::reason::unplaceable;
use crate::state::command::{Act, CommandKind};
use crate::state::{JobChange, Service, ServiceParent, State, Trigger};

/// How long a job outlives its last [`renew`].
pub const LEASE: Millis = Millis::seconds(60);
const RENEWED: &str = "rehearsal-renewed";

muster_model::reasons! {
    "rehearsal-not-applicable" fn not_applicable(app: &Name) =>
        "{app} needs a job with `run: before-rollout`, and a PostgreSQL service in `uses` that is not a clone";
    "rehearsal-name-unavailable" fn name_unavailable(name: &str) => "the name `{name}` is taken or too long";
    "rehearsal-host-lost" fn host_lost(service: &Name) => "the host with the clone of {service} is down";
}

/// One job of a rehearsal.
pub struct Job {
    /// Its name under `jobs`.
    pub role: Name,
    /// Its temporary service.
    pub service: Name,
    /// Its command, which is executed in the idle container.
    pub command: Vec<String>,
    /// Creates that service.
    pub create: CommandKind,
}

/// The rehearsal of an app, and its jobs in their order. `number` makes their names unique.
///
/// # Errors
/// The app has nothing to rehearse, or a database cannot be cloned.
pub fn plan(
    state: &State,
    app: &Name,
    pin: Pin,
    number: u64,
    now: Timestamp,
) -> Result<(Rehearsal, Vec<Job>), Reason> {
    let owner = state.services.get(app).filter(|row| row.removing.is_none());
    let (owner, kind) = owner.zip(owner.and_then(kind_of)).ok_or_else(|| reason::removed(app))?;
    let is_postgres = |name: &Name| {
        state.services.get(name).and_then(|row| backup::method(&row.spec)) == Some(Method::Postgres)
    };
    let source = |name: Name| {
        let worker = format!("{name}-{REHEARSAL_ROLE}");
        let is_free = Name::new(worker.clone())
            .is_ok_and(|it| state.services.get(&it).is_none_or(|row| backup::is_backup(&row.spec)));
        is_free.then_some(()).ok_or_else(|| name_unavailable(&worker))?;
        clones::latest(state, &name).map(|source| (name, source))
    };
    let databases = Vec::from_iter(kind.uses(&owner.spec).into_iter().filter(is_postgres));
    let is_unsaved_clone = |name: &Name| {
        state
            .services
            .get(name)
            .is_some_and(|row| CloneSettings::of(&row.spec).is_some() && !row.spec.is_backed_up())
    };
    if databases.iter().any(is_unsaved_clone)
        || prerequisites::of(owner).is_none_or(|all| all.jobs.is_empty())
    {
        return Err(not_applicable(app));
    }
    let sources = databases.into_iter().map(source).collect::<Result<_, _>>()?;
    let (rehearsal, mut jobs) = (Rehearsal { number, pin, sources }, Vec::new());
    for child in kind.children(app, &owner.spec) {
        if prerequisites::of(owner).is_some_and(|all| all.jobs.contains(&child.role)) {
            let role = Name::new(format!("rehearsal-{number}-{}", jobs.len() + 1))
                .expect("letters, hyphens and digits");
            let service = Name::new(format!("{app}-{role}")).unwrap_or_else(|_| role.clone());
            let spec = Arc::new(rehearsal.isolate(child.spec, owner.revision));
            let command = crate::kinds::app_command(&spec);
            let parent = Some(ServiceParent { owner: app.clone(), role, order: child.order });
            let create =
                unfenced(service.clone(), vec![Act::Create { spec, parent, internal: None }, renewal(now)]);
            jobs.push(Job { role: child.role, service, command, create });
        }
    }
    if jobs.is_empty() || rehearsal.sources.is_empty() {
        Err(not_applicable(app))
    } else {
        Ok((rehearsal, jobs))
    }
}

fn renewal(now: Timestamp) -> Act {
    Act::Record { key: RENEWED.to_owned(), value: now.0.to_string() }
}

/// Extends a job's lease.
#[must_use]
pub fn renew(job: &Job, now: Timestamp) -> CommandKind {
    unfenced(job.service.clone(), vec![renewal(now)])
}

/// Starts a job's container.
#[must_use]
pub fn start(job: &Job) -> CommandKind {
    unfenced(job.service.clone(), vec![Act::Job(JobChange::Request(Trigger::Manual))])
}

pub(super) fn is_leased(job: &Service, now: Timestamp) -> bool {
    job.records.get(RENEWED).and_then(|at| at.parse().ok()).is_some_and(|at| now.since(Timestamp(at)) < LEASE)
}

/// What the clone of a database is doing; absent once it accepts connections.
///
/// # Errors
/// It never will.
pub fn preparation(state: &State, database: &Name, number: u64) -> Result<Option<String>, Reason> {
    let Some((_, member)) = rehearsal::member(state, database) else {
        let worker = backups::child(state, database, REHEARSAL_ROLE)
            .and_then(|name| state.services.get_key_value(name));
        if let Some((name, row)) = worker.filter(|(_, row)| row.removing.is_none())
            && let Some(layout) = layout_of(name, row)
        {
            choose(state, name, &layout, 1).map_err(|why| unplaceable(name, why))?;
        }
        return Ok(Some("starting".to_owned()));
    };
    state.hosts.get(&member.host).filter(|host| host.is_up()).ok_or_else(|| host_lost(database))?;
    match backups::order_report(member, number) {
        Some(report) if report.state == OrderState::AwaitingStop => Ok(None),
        Some(report) => report.error.map_or(Ok(Some(report.phase)), |error| Err(failure(&error))),
        None if rehearsal::order(state, database).is_some_and(|it| it.number < number) => {
            Ok(Some("waiting for another rehearsal".to_owned()))
        }
        None => Ok(Some("starting".to_owned())),
    }
}
