//! The spans of an apply up to its commit: those of this coordinator, and those that the client reports.

use muster_core::status::traces::{commit, of_apply};
use muster_model::ids::LogIndex;
use muster_model::time::Timestamp;
use muster_model::trace::{Span, TRACE_METADATA};
use muster_proto::control as pb;
use tonic::{Request, Response, Status};

use super::Controls;
use crate::telemetry::traces::{CLI, COORDINATOR};

const STEPS_MAX: usize = 16;
const NAME_MAX: usize = 64;

/// When an apply reached each stage. The ids of its spans are known only once it has a log index.
pub(super) struct ApplyTimes {
    /// The client will report the root span.
    has_client_span: bool,
    received: Timestamp,
    pub validated: Timestamp,
}

impl Controls {
    /// Starts timing a request.
    pub(super) fn time_apply<T>(&self, request: &Request<T>) -> ApplyTimes {
        let now = self.parts.time.now();
        ApplyTimes {
            has_client_span: request.metadata().contains_key(TRACE_METADATA),
            received: now,
            validated: now,
        }
    }

    /// Records the spans of a committed apply and adds the trace id to the response, if the platform has a trace store.
    pub(super) fn trace_apply(
        &self,
        times: &ApplyTimes,
        mut response: Response<pb::PlanReply>,
    ) -> Response<pb::PlanReply> {
        let (index, now) = (LogIndex(response.get_ref().index), self.parts.time.now());
        let Some(root) = of_apply(&self.parts.replica.state(), index) else { return response };
        let mut call = Span::new(root.named("rpc"), "Control/Apply", times.received).with("index", index);
        call.parent = times.has_client_span.then_some(root.span);
        let step = |context, name: &str, start, end| {
            Span::new(context, name, start).below(call.context).ended(end, None)
        };
        let validation = step(root.named("validate"), "validate", times.received, times.validated);
        let commit = step(commit(root), "commit", times.validated, now);
        self.parts.traces.record(COORDINATOR, [call.ended(now, None), validation, commit]);
        if let Ok(id) = root.trace_id().parse() {
            response.metadata_mut().insert(TRACE_METADATA, id);
        }
        response
    }

    pub(super) fn take_report(&self, report: &pb::ApplyReport) -> Result<Response<pb::Changed>, Status> {
        let is_name = |text: &String| {
            text.len() <= NAME_MAX
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b" -".contains(&byte))
        };
        let mut names = report.steps.iter().map(|step| &step.name).chain([&report.error]);
        if report.steps.len() > STEPS_MAX || !names.all(is_name) {
            return Err(Status::invalid_argument(format!(
                "steps: at most {STEPS_MAX}, with names of up to {NAME_MAX} letters, digits, spaces and hyphens"
            )));
        }
        let (now, state) = (self.parts.time.now(), self.parts.replica.state());
        if let Some(root) = of_apply(&state, LogIndex(report.index)) {
            let began = now.0.saturating_sub(report.elapsed_ms);
            let at = |offset: u64| Timestamp(began.saturating_add(offset)).min(now);
            let steps = report.steps.iter().map(|step| {
                let context = root.named(&format!("client/{}", step.name));
                Span::new(context, &step.name, at(step.start_ms)).below(root).ended(at(step.end_ms), None)
            });
            let error = Some(report.error.as_str()).filter(|code| !code.is_empty());
            let command =
                Span::new(root, "muster apply", at(0)).with("index", report.index).ended(now, error);
            self.parts.traces.record(CLI, steps.chain([command]));
        }
        Ok(Response::new(pb::Changed { index: report.index }))
    }
}
