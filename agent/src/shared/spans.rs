//! Starts the spans of steps and image pulls.

use muster_model::trace::Span;

use crate::decide::diff::{Step, StepKind};
use crate::shared::Shared;

impl Shared {
    /// Begins the span of a step, if its member belongs to a trace.
    #[must_use]
    pub fn trace_step(&self, step: &Step) -> Option<Span> {
        let name = match step.kind {
            StepKind::Create { .. } => "create container",
            StepKind::Start => "start container",
            StepKind::Stop { .. } => "stop container",
            StepKind::Remove | StepKind::Renew => "remove container",
            StepKind::Attach { .. } => "attach network",
            StepKind::Reload { .. } => "reload",
            StepKind::Release { .. } => "release",
            StepKind::Quarantine => "remove volumes",
            StepKind::Wait { .. } => return None,
        };
        let span = self.traces.begin(step.member, name)?;
        let state = self.state();
        let seen = || state.seen.iter().find(|seen| seen.member == step.member).map(|seen| &seen.slot);
        Some(match state.host.member(step.member).map(|member| &member.slot).or_else(seen) {
            Some(slot) => span.with("service", &slot.service).with("slot", slot),
            None => span,
        })
    }

    /// Begins the span of a pull, below the first member that needs the image with this local tag and belongs to a trace.
    #[must_use]
    pub fn trace_pull(&self, tag: &str) -> Option<Span> {
        let plan = self.state().host.ledger.plan.clone()?;
        plan.members.iter().find_map(|member| {
            let image = member.images.iter().find(|image| image.local_tag().as_deref() == Some(tag))?;
            let span = self.traces.begin(member.member, "pull image")?.with("service", &member.slot.service);
            Some(span.with("digest", image.content.id().unwrap_or_default()))
        })
    }
}
