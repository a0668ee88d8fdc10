//! The temporary job of `muster run`. Its container is idle until the operator's command is executed in it.

use std::sync::Arc;

use muster_model::ids::{HostId, LogIndex, MemberId, Name};
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};

use super::{launch_blocker, reason};
use crate::apply::run_end;
use crate::facts::{prerequisites, restore, served};
use crate::kinds::one_off_job;
use crate::state::command::{Act, CommandKind};
use crate::state::format::FORMAT_4;
use crate::state::{ChildOrder, JobChange, ServiceParent, State, Trigger};

/// It has no volumes of its own.
pub(super) const REMOVE: Act = Act::MarkRemoved { destroy: true };
/// How long an operator waits for a job that cannot be placed.
const PLACEMENT: Millis = Millis::seconds(10);

/// The name of a new job with the app's serving revision, and the command that creates it. `number` makes the name unique.
/// With `slot`, it gets the volumes of that member.
///
/// # Errors
/// The service cannot have such a job now.
pub fn create(
    state: &State,
    app: &Name,
    slot: Option<u32>,
    number: u64,
    no_entrypoint: bool,
) -> Result<(Name, CommandKind), Reason> {
    if state.format < FORMAT_4 {
        return Err(reason::needs_upgrade());
    }
    let owner = state.services.get(app).filter(|row| row.removing.is_none());
    let owner = owner.ok_or_else(|| reason::removed(app))?;
    if restore::is_unavailable(state, app) {
        return Err(reason::data_unavailable(app));
    }
    let candidates = [served::revision(state, app), prerequisites::cleared_revision(state, app)];
    let known = candidates.into_iter().flatten().find_map(|at| Some((at, owner.spec_at(at)?)));
    let (revision, spec) = known.unwrap_or((owner.revision, &owner.spec));
    let spec = one_off_job(app, spec, revision, no_entrypoint).filter(|_| owner.parent.is_none());
    let mut spec = spec.ok_or_else(|| reason::not_an_app(app))?;
    if let Some(slot) = slot {
        spec.place.hosts = vec![host_of(state, app, slot)?.clone()];
    }
    let spec = Arc::new(spec);
    let role = Name::new(format!("run-{number}")).expect("letters, a hyphen and digits");
    let name = Name::new(format!("{app}-{role}")).unwrap_or_else(|_| role.clone());
    let parent = Some(ServiceParent { owner: app.clone(), role, order: ChildOrder::AfterOwner });
    let acts =
        vec![Act::Create { spec, parent, internal: None }, Act::Job(JobChange::Request(Trigger::Manual))];
    Ok((name.clone(), unfenced(name, acts)))
}

/// A job mounts the volumes of any member on its host, so the slot must be alone there.
fn host_of<'a>(state: &'a State, app: &Name, slot: u32) -> Result<&'a Name, Reason> {
    let member = state.members_of(app).remove(&slot);
    let found = member.and_then(|(id, row)| Some((id, row, state.hosts.get(&row.host)?)));
    let (id, member, host) = found.ok_or_else(|| reason::no_such_slot(app, slot))?;
    let mut others = state.members.of(app).filter(|(other, row)| *other != id && row.host == member.host);
    others.next().map_or(Ok(&host.name), |_| Err(reason::shares_host(app, slot, &host.name)))
}

/// The command that removes the job and its container.
#[must_use]
pub fn remove(job: Name) -> CommandKind {
    unfenced(job, vec![REMOVE])
}

/// A rollout of the owner must not make these commands stale.
pub(super) fn unfenced(service: Name, acts: Vec<Act>) -> CommandKind {
    CommandKind::Service { service, seen: LogIndex(u64::MAX), acts }
}

/// The job's member and host, once its container is running.
///
/// # Errors
/// The container will not start.
pub fn started(state: &State, job: &Name, now: Timestamp) -> Result<Option<(MemberId, HostId)>, Reason> {
    let service = state.services.get(job).ok_or_else(|| reason::removed(job))?;
    let Some(run) = &service.job.run else {
        return Err(service
            .job
            .last
            .as_ref()
            .map_or_else(|| reason::removed(job), |last| run_end(&last.end)));
    };
    let Some(id) = run.member else {
        let is_late = now.since(run.requested) >= PLACEMENT;
        return is_late.then(|| launch_blocker(state, job, now)).flatten().map_or(Ok(None), Err);
    };
    let member = state.members.get(&id).filter(|member| member.seen().is_some_and(|seen| seen.running));
    Ok(member.map(|member| (id, member.host.clone())))
}
