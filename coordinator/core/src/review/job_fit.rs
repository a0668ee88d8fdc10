//! Checks that an app's jobs, and `muster run`, fit beside the members. No capacity is reserved for them.

use std::sync::Arc;

use muster_model::ids::Name;
use muster_model::spec::Size;
use muster_model::time::Timestamp;
use muster_model::view::{PlanView, Scheduling};
use muster_spec::Places;

use crate::apply::apply;
use crate::facts::{jobs, layout_of, placed_layout, prerequisites};
use crate::kind::parts::known_name;
use crate::kinds::one_off_job;
use crate::placement::scheduler::{Exclusion, NoHost, choose};
use crate::reconcile::due_jobs;
use crate::state::command::{Command, CommandKind, LogMeta};
use crate::state::{ChildOrder, Liveness, Phase, Service, ServiceParent, State};

/// Why a job does not fit.
struct Shortage {
    /// The setting below `resources` that excludes the hosts.
    field: &'static str,
    why: NoHost,
}

impl Shortage {
    /// `resources` is the path of the limits that the job gets.
    fn fix(&self, resources: &str) -> String {
        let free = self.why.refused.keys().filter_map(|why| match why {
            Exclusion::Memory { free, .. } => Some(*free),
            _ => None,
        });
        let most = free.max().filter(|free| *free > 0 && self.field == "memory");
        let most = most.map(|free| format!(" to at most {}", Size(free))).unwrap_or_default();
        format!("lower `{resources}.{}`{most}, free up capacity, or add a host", self.field)
    }
}

/// A job of an app that fits on no host.
struct Unfit<'a> {
    app: &'a Name,
    role: &'a Name,
    message: String,
    help: String,
    /// The change starts a rollout that waits for this job.
    blocks: bool,
}

/// Adds to the plan; `after` is the state once the spec is applied and its members are placed.
pub(super) fn review(state: &State, after: &State, places: &Places, view: &mut PlanView) {
    let mut settled = settled(after);
    for Unfit { app, role, message, help, blocks } in unfit_jobs(state, after, &settled) {
        if blocks {
            view.refusals.push(places.diagnostic(&format!("services.{app}.jobs.{role}"), message, help));
        } else {
            view.warnings.push(format!("{message}; {help}"));
        }
    }
    for (app, row) in
        after.services.iter().filter(|(name, row)| row.parent.is_none() && is_placed(after, name))
    {
        view.warnings.extend(one_off_shortage(&mut settled, app, row).map(|shortage| {
            let fix = shortage.fix(&format!("services.{app}.resources"));
            format!("`muster run {app}` would not start, because {}; {fix}", shortage.why)
        }));
    }
}

/// Why the rollout of this deploy would fail at a job that fits on no host.
#[must_use]
pub fn deploy_refusal(state: &State, deploy: &CommandKind, now: Timestamp) -> Option<String> {
    let (mut after, meta) = (state.clone(), LogMeta { index: state.index.next(), at: now });
    apply(&mut after, &Command::internal(deploy.clone()), meta).ok()?;
    let unfit = unfit_jobs(state, &after, &settled(&after)).into_iter().find(|unfit| unfit.blocks)?;
    Some(format!("{}; {}", unfit.message, unfit.help))
}

/// The state without what passes: outages, maintenance, other runs, and the extra members of updates.
fn settled(state: &State) -> State {
    let mut settled = state.clone();
    settled.members.retain(|_, row| row.phase == Phase::Active && !jobs::is_job(state, &row.slot.service));
    for host in settled.hosts.values_mut() {
        (host.liveness, host.conditions) = (Liveness::Up, Vec::new());
        if host.is_in_maintenance() {
            host.scheduling = Scheduling::Open;
        }
    }
    settled
}

/// The plan already reports a service whose own members do not fit.
fn is_placed(state: &State, name: &Name) -> bool {
    placed_layout(state, name).is_some_and(|layout| state.members_of(name).len() >= layout.indexes().len())
}

fn unfit_jobs<'a>(state: &State, after: &'a State, settled: &State) -> Vec<Unfit<'a>> {
    let all = after
        .services
        .iter()
        .filter(|(_, row)| row.removing.is_none() && jobs::policy(row).is_some() && !jobs::is_one_off(row));
    let unfit = all.filter_map(|(job, row)| {
        let ServiceParent { owner: app, role, .. } = row.parent.as_ref()?;
        let owner = after.services.get(app).filter(|_| is_placed(after, app))?;
        let shortage = shortage(settled, job)?;
        let blocks = !owner.stopped
            && release(state, app, role) != release(after, app, role)
            && prerequisites::are_pending(after, app)
            && due_jobs(after, app).contains(job);
        let message = format!("job {job} would not start beside the members, because {}", shortage.why);
        let help = shortage.fix(&format!("services.{app}.jobs.{role}.resources"));
        Some(Unfit { app, role, message, help, blocks })
    });
    unfit.collect()
}

fn release(state: &State, app: &Name, role: &Name) -> Option<String> {
    Some(jobs::release(state.services.get(app)?, &jobs::source(state, app, role)?.1))
}

fn one_off_shortage(settled: &mut State, app: &Name, row: &Service) -> Option<Shortage> {
    let spec = Arc::new(one_off_job(app, &row.spec, row.revision, false)?);
    // No real run has the number 0.
    let role = known_name("run-0");
    let name = Name::new(format!("{app}-{role}")).ok().filter(|name| !settled.services.contains_key(name))?;
    let parent = Some(ServiceParent { owner: app.clone(), role, order: ChildOrder::AfterOwner });
    settled.services.insert(name.clone(), Service { spec, parent, ..row.clone() });
    let shortage = shortage(settled, &name);
    settled.services.remove(&name);
    shortage
}

fn shortage(state: &State, job: &Name) -> Option<Shortage> {
    let why = choose(state, job, &layout_of(job, state.services.get(job)?)?, 1).err()?;
    let field = why.refused.keys().find_map(|why| why.field()?.strip_prefix("resources."))?;
    (!why.refused.contains_key(&Exclusion::CapacityUnknown)).then_some(Shortage { field, why })
}
