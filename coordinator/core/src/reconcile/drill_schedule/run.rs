//! Follows a scheduled drill that has started, and turns its end into a result or a skip.

use muster_model::ids::OperationId;
use muster_model::reason::Signal;
use muster_model::time::Timestamp;
use muster_model::view::{DrillRun, DrillVerdict};
use serde_json::Value;

use super::{Entry, reason};
use crate::facts::drill_schedule::definition;
use crate::model::drill::DrillStep;
use crate::state::drill_schedule::{ScheduleStep, ScheduledRun};
use crate::state::{Operation, OperationKind, Outcome, Step};

impl Entry<'_> {
    /// Once the fault is injected, the operation ends by its own deadlines.
    pub(super) fn follow(&self, run: ScheduledRun) -> Option<ScheduleStep> {
        let abandon = |why| Some(ScheduleStep::Abandon { why });
        let operation = self.state.operations.get(&run.operation).filter(|it| !it.cancel);
        let Some(operation) = operation else { return abandon(reason::cancelled(run.operation)) };
        match (operation.outcome, &operation.step, &operation.kind) {
            (Some(_), ..) if operation.status.has(Signal::DrillRefused) => abandon(operation.status.clone()),
            (Some(end), ..) => Some(ScheduleStep::Record(result(run.operation, operation, end))),
            (None, Step::Drill(DrillStep::Writer | DrillStep::WarmUp), OperationKind::Drill(drill)) => {
                if self.now >= run.closes {
                    abandon(reason::window_closed(&operation.status))
                } else if definition(self.name, self.written).as_ref() != Some(&**drill) {
                    abandon(reason::changed())
                } else {
                    abandon(self.hazard(drill, Some(run.operation))?)
                }
            }
            (None, ..) => None,
        }
    }
}

fn result(id: OperationId, operation: &Operation, (ended, outcome): (Timestamp, Outcome)) -> DrillRun {
    let report = operation.result.as_ref().unwrap_or(&Value::Null);
    let is_complete = operation.drill.as_ref().is_some_and(|drill| drill.failure.is_none());
    let (result, detail) = match (outcome, report["missed"].as_array()) {
        (Outcome::Done, _) => (DrillVerdict::Passed, String::new()),
        (_, Some(missed)) if is_complete => {
            (DrillVerdict::Missed, missed.iter().filter_map(Value::as_str).collect::<Vec<_>>().join("; "))
        }
        _ => (DrillVerdict::Failed, operation.status.to_string()),
    };
    let (rto_ms, lost) = (report["rto_ms"].as_u64(), report["lost"].as_u64());
    DrillRun { operation: id, ended, result, rto_ms, lost, detail }
}
