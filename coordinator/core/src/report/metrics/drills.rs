//! The series of scheduled drills.

use muster_model::time::Timestamp;
use muster_model::view::DrillVerdict;

use super::Samples;
use crate::describe::drill_schedules;
use crate::state::State;

pub fn add(samples: &mut Samples, state: &State, now: Timestamp) {
    for view in drill_schedules::views(state, now) {
        let [drill, service] = [("drill", view.name.as_str()), ("service", view.service.as_str())];
        for verdict in DrillVerdict::ALL {
            let is_last = view.last.as_ref().is_some_and(|last| last.result == verdict);
            let mut of = samples.with(&[drill, service, ("result", verdict.name())]);
            of.flag("muster_drill_result", "1 for the result of the drill's last run.", is_last);
        }
        let mut of = samples.with(&[drill, service]);
        of.flag("muster_drill_overdue", "Whether the drill has had no result for too long.", view.overdue);
        of.flag(
            "muster_drill_skipped",
            "Whether it was skipped since its last result.",
            view.skipped.is_some(),
        );
        if let Some(next) = view.next {
            of.time("muster_drill_next_run_timestamp_seconds", "When its next window opens.", next);
        }
        let Some(last) = &view.last else { continue };
        of.time("muster_drill_last_run_timestamp_seconds", "When its last run ended.", last.ended);
        if let Some(rto) = last.rto_ms {
            of.value("muster_drill_rto_seconds", "The RTO of its last run.", rto as f64 / 1_000.0);
        }
        if let Some(lost) = last.lost {
            of.value("muster_drill_lost_writes", "Acknowledged writes that its last run lost.", lost as f64);
        }
    }
}
