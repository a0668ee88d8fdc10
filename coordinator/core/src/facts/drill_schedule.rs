//! Reads an entry of the spec's `drills`: its drill, its schedule and its time limits.

use muster_model::ids::Name;
use muster_model::spec::ScheduledDrill;
use muster_model::time::{Millis, Timestamp};
use serde_json::{Map, Value};

use crate::kind::prerequisites::Schedule;
use crate::model::drill::{DRILL_FORMAT, DrillSpec};
use crate::state::drill_schedule::DrillSchedule;

/// The least time that a run gets for starting its writer before the window closes.
pub const WRITER_LEAD: Millis = Millis::seconds(30);

/// The entry as a drill file.
#[must_use]
pub fn document(name: &Name, entry: &ScheduledDrill) -> Value {
    let mut fields: Map<String, Value> = entry.fields.clone().into_iter().collect();
    fields.insert("drill".to_owned(), DRILL_FORMAT.into());
    fields.insert("name".to_owned(), name.as_str().into());
    fields.insert("service".to_owned(), entry.service.as_str().into());
    fields.into()
}

/// The drill of a stored entry; absent if a newer version wrote it.
#[must_use]
pub fn definition(name: &Name, entry: &ScheduledDrill) -> Option<DrillSpec> {
    serde_json::from_value(document(name, entry)).ok()
}

/// When its windows open.
#[must_use]
pub fn schedule(entry: &ScheduledDrill) -> Schedule {
    Schedule::new(&entry.schedule, entry.timezone.as_deref())
}

/// Whether it has had no result for too long. By default one skipped window is tolerated.
#[must_use]
pub fn is_overdue(entry: &ScheduledDrill, row: &DrillSchedule, now: Timestamp) -> bool {
    if let Some(limit) = entry.overdue_after {
        return now.since(row.since) > limit.0;
    }
    let schedule = schedule(entry);
    let second = schedule.next(row.since).and_then(|first| schedule.next(first));
    // A schedule that cannot be evaluated never runs.
    second.map_or(true, |opens| now > opens.after(entry.window_length()))
}
