//! The settings that order an app's rollouts: `depends_on` and `jobs`.

mod definition;
mod depends_on;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::time::Millis;

use self::definition::Definition;
pub use self::definition::one_off_job;
use muster_state::state::ChildOrder;

use crate::kind::prerequisites::Prerequisites;
use crate::kind::settings::Fields;
use crate::kind::{Child, Problem};

const JOBS_MAX: usize = 16;
const DRAIN_MAX: Millis = Millis::seconds(3_600);

/// Both settings.
#[derive(Debug)]
pub struct Rollout {
    prerequisites: Prerequisites,
    jobs: BTreeMap<Name, Definition>,
}

impl Rollout {
    /// Those of an app's spec.
    pub fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::from_fields(&mut Fields::new(&spec.settings), None))
    }

    /// Reads both fields, and checks everything that does not depend on other settings.
    pub fn from_fields(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Self {
        let depends_on = depends_on::read(fields, platform);
        let help = "write a mapping of names to {command, run: before-rollout} or {command, schedule}";
        let mut jobs: BTreeMap<Name, Definition> = fields.get("jobs", help).unwrap_or_default();
        if jobs.len() > JOBS_MAX {
            fields.problem("jobs", format!("more than {JOBS_MAX} jobs"), "combine some of them");
            jobs.clear();
        }
        let first = jobs.iter().filter(|(_, job)| job.is_before_rollout()).map(|(name, _)| name.clone());
        Self { prerequisites: Prerequisites { depends_on, jobs: first.collect() }, jobs }
    }

    /// What a rollout waits for, if anything.
    pub fn prerequisites(&self) -> Option<&Prerequisites> {
        Some(&self.prerequisites).filter(|all| !all.depends_on.is_empty() || !all.jobs.is_empty())
    }
}

/// One child service for each job.
pub fn children(name: &Name, spec: &ServiceSpec) -> Vec<Child> {
    let child = |(role, job): (&Name, &Definition)| Child {
        role: role.clone(),
        spec: job.spec(name, spec),
        order: ChildOrder::AfterOwner,
    };
    Rollout::of(spec).jobs.iter().map(child).collect()
}

/// The errors in jobs, dependency cycles and the drain period.
pub fn validate(name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (role, job) in &Rollout::of(spec).jobs {
        let below = |problem: Problem| {
            let path = format!("jobs.{role}.{}", problem.path).trim_end_matches('.').to_owned();
            Problem { path, ..problem }
        };
        problems.extend(job.validate(name, spec, platform).into_iter().map(below));
    }
    problems.extend(depends_on::cycle(name, spec, platform));
    if let Some(drain) = spec.update.drain.filter(|drain| drain.0 > DRAIN_MAX) {
        problems.push(Problem::new("update.drain", format!("{drain} is out of range"), "write 0s to 1h"));
    }
    problems
}
