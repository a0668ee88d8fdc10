//! Scheduled drills as the status and the metrics show them.

use muster_model::time::Timestamp;
use muster_model::view::{DrillScheduleView, DrillVerdict};

use crate::facts::drill_schedule::is_overdue;
use crate::state::State;

/// The scheduled drills, by name.
#[must_use]
pub fn views(state: &State, now: Timestamp) -> Vec<DrillScheduleView> {
    let written = state.spec().into_iter().flat_map(|spec| &spec.drills);
    let views = written.filter_map(|(name, entry)| {
        let row = state.drill_schedules.get(name)?;
        Some(DrillScheduleView {
            name: name.clone(),
            service: row.service.clone(),
            schedule: row.schedule.clone(),
            next: row.next,
            running: row.run.map(|run| run.operation),
            last: row.last.clone(),
            skipped: row.skipped.clone(),
            overdue: is_overdue(entry, row, now),
        })
    });
    views.collect()
}

/// The drills that need attention.
pub(crate) fn notices(state: &State, now: Timestamp) -> Vec<String> {
    let mut notices = Vec::new();
    for DrillScheduleView { name, schedule, next, last, overdue, .. } in views(state, now) {
        if let Some(last) = last.filter(|last| last.result != DrillVerdict::Passed) {
            let what = if last.result == DrillVerdict::Missed { "missed a threshold" } else { "failed" };
            notices.push(format!(
                "drill {name} {what}: {}; see `muster drill show {}`",
                last.detail, last.operation
            ));
        }
        if next.is_none() {
            notices.push(format!(
                "drill {name} is not scheduled: cannot evaluate `{schedule}`; install `tzdata` on the coordinators"
            ));
        } else if overdue {
            notices.push(format!("drill {name} is overdue; see docs/guides/scheduled-drills.md"));
        }
    }
    notices
}
