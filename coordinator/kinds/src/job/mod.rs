//! The kind `job`: a child service of an app that runs the app's container to completion.
//!
//! Its spec is that of an app, with a section that says when it runs. It has no slots to keep filled: each run gets a new
//! member, which is kept for its log until the next run.

pub mod rehearsal;

use std::collections::BTreeSet;

use muster_model::ids::{MemberId, Name, Revision};
use muster_model::observed::MemberStatus;
use muster_model::plan::{Class, Rendered};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec, Span};
use muster_model::view::{Health, HealthWord};
use muster_state::model::observed::Observed;
use serde::{Deserialize, Serialize};

use super::app::App;
use crate::kind::prerequisites::{JobPolicy, Schedule};
use crate::kind::{
    Kind, Layout, Lifecycle, Policy, Problem, RenderContext, ServiceFacts, Survivability, UpdateStep, parts,
};

/// The kind's name, and the setting that holds its [`Timing`].
pub const NAME: &str = "job";
/// The fact that the run has ended: its exit code, or an empty text if that is unknown.
pub const EXIT: &str = "exit";

/// The section that a job's spec has beside the settings of an app.
#[derive(Debug, Serialize, Deserialize)]
pub struct Timing {
    pub before_rollout: bool,
    pub schedule: Option<String>,
    pub timezone: Option<String>,
    pub timeout: Span,
    pub inherits_image: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub one_off: Option<Revision>,
}

/// The kind `job`.
pub struct Job;

impl Kind for Job {
    fn name(&self) -> &'static str {
        NAME
    }

    fn class(&self) -> Class {
        Class::App
    }

    fn validate(&self, name: &Name, _spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        parts::refuse_standalone(name, platform, NAME, "list it under `jobs:` of an app")
    }

    fn policy(&self, _spec: &ServiceSpec) -> Policy {
        Policy { independent_members: true, ..Policy::DEFAULT }
    }

    fn layout(&self, name: &Name, spec: &ServiceSpec) -> Layout {
        Layout { slots: 0, has_data: false, exclusive: false, ..App.layout(name, spec) }
    }

    fn uses(&self, spec: &ServiceSpec) -> Vec<Name> {
        App.uses(spec)
    }

    fn startup_secrets(&self, spec: &ServiceSpec, platform: &PlatformSpec) -> BTreeSet<String> {
        App.startup_secrets(spec, platform)
    }

    fn volume_owners(&self, spec: &ServiceSpec) -> Vec<Name> {
        App.volume_owners(spec)
    }

    fn logins(&self, spec: &ServiceSpec) -> Vec<(Name, Option<String>)> {
        App.logins(spec)
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        let mut rendered = App.render(context);
        rendered.options.run_once = true;
        if self.job(context.spec).is_some_and(|job| job.one_off.is_some()) {
            (rendered.options.idle, rendered.options.init) = (true, true);
            // The app's own signal might not end the launcher.
            "SIGTERM".clone_into(&mut rendered.stop.signal);
        }
        rehearsal::use_names(context, &mut rendered);
        rendered
    }

    fn interpret(&self, spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        let mut seen = Observed { ready: false, caught_up: false, ..App.interpret(spec, status) };
        if let Some(finished) = &status.finished {
            seen.facts
                .insert(EXIT.to_owned(), finished.code.map(|code| code.to_string()).unwrap_or_default());
        }
        seen
    }

    /// A failed run is a notice, not a fault of the service.
    fn health(&self, _service: &ServiceFacts<'_>) -> Health {
        parts::health(HealthWord::Healthy, Vec::new())
    }

    fn survivability(&self, _service: &ServiceFacts<'_>) -> Survivability {
        Survivability::default()
    }
}

impl Lifecycle for Job {
    fn job<'a>(&self, spec: &'a ServiceSpec) -> Option<&'a JobPolicy> {
        spec.settings.parsed(|| policy(spec)).as_ref()
    }

    fn next_update(&self, _service: &ServiceFacts<'_>) -> UpdateStep {
        UpdateStep::Done
    }

    fn may_stop(&self, _service: &ServiceFacts<'_>, _member: MemberId) -> Result<(), Reason> {
        Ok(())
    }
}

fn policy(spec: &ServiceSpec) -> Option<JobPolicy> {
    let timing = Timing::deserialize(spec.settings.get(NAME)?).ok()?;
    let image = spec.settings.get("image")?.as_str()?;
    Some(JobPolicy {
        before_rollout: timing.before_rollout,
        schedule: timing.schedule.map(|expression| Schedule::new(&expression, timing.timezone.as_deref())),
        timeout: timing.timeout.0,
        inherited_image: timing.inherits_image.then(|| image.to_owned()),
        one_off: timing.one_off,
    })
}
