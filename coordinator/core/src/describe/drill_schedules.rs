//! Scheduled drills as the status and the metrics show them.

use muster_model::time::Timestamp;
use muster_model::view::DrillScheduleView;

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
