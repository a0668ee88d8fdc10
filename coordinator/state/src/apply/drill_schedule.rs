//! Applies the steps of scheduled drills.

use muster_model::ids::{LogIndex, Name};
use muster_model::reason::Reason;
use muster_model::view::DrillSkip;

use super::{Refusal, event, fresh, operation, unfit, unknown};
use crate::state::command::{LogMeta, Rejected, Verb};
use crate::state::drill_schedule::{DrillSchedule, ScheduleChange, ScheduleStep, ScheduledRun};
use crate::state::{OperationKind, State};

muster_model::reasons! {
    "scheduled-drill-skipped" fn skipped(drill: &Name; cause) => "scheduled drill {drill} was skipped: {cause}";
    "scheduled-drill-not-alone" fn other_drill_running() => "another drill is in progress";
}

pub fn change(state: &mut State, change: &ScheduleChange, meta: LogMeta) -> Result<(), Refusal> {
    let ScheduleChange { name, seen, step } = change;
    let present = state.drill_schedules.get(name).cloned();
    let versions = present.iter().map(|row| row.version).chain(state.platform.iter().map(|it| it.spec_index));
    if let Some(now) = versions.max().filter(|now| now > seen) {
        return Err(Rejected::Stale { about: format!("drill {name}"), seen: *seen, now }.into());
    }
    let mut row = match (present, step) {
        (Some(row), _) => row,
        (None, ScheduleStep::Plan { service, .. }) => new_row(service, meta),
        (None, _) => return Err(unknown("drill", name)),
    };
    match step {
        ScheduleStep::Plan { schedule, next, .. } => {
            (row.schedule, row.next, row.since) = (schedule.clone(), *next, meta.at);
        }
        ScheduleStep::Start { drill, closes, next } => {
            may_start(state, &drill.service, *seen)?;
            let kind = OperationKind::Drill(drill.clone());
            let operation = operation::start(state, &drill.service, &kind, &actor(name), meta)?;
            (row.run, row.next) =
                (Some(ScheduledRun { operation, started: meta.at, closes: *closes }), *next);
        }
        ScheduleStep::Skip { why, next } => {
            row.next = *next;
            skip(state, name, &mut row, why, meta);
        }
        ScheduleStep::Abandon { why } => {
            cancel(state, name, row.run.take(), meta)?;
            skip(state, name, &mut row, why, meta);
        }
        ScheduleStep::Record(result) => {
            row.since = row.run.take().map_or(meta.at, |run| run.started);
            (row.last, row.skipped) = (Some(result.clone()), None);
        }
        ScheduleStep::Forget => {
            cancel(state, name, row.run, meta)?;
            state.drill_schedules.remove(name);
            return Ok(());
        }
    }
    state.drill_schedules.insert(name.clone(), DrillSchedule { version: meta.index, ..row });
    Ok(())
}

fn new_row(service: &Name, meta: LogMeta) -> DrillSchedule {
    DrillSchedule {
        service: service.clone(),
        schedule: String::new(),
        next: None,
        since: meta.at,
        run: None,
        last: None,
        skipped: None,
        version: meta.index,
    }
}

fn actor(name: &Name) -> String {
    format!("schedule {name}")
}

/// An operator can have started a drill on another service since the decision.
fn may_start(state: &State, service: &Name, seen: LogIndex) -> Result<(), Refusal> {
    if state.operations.values().any(|it| it.outcome.is_none() && it.drill.is_some()) {
        return Err(unfit(&other_drill_running()));
    }
    fresh(state, service, seen)
}

fn skip(state: &mut State, name: &Name, row: &mut DrillSchedule, why: &Reason, meta: LogMeta) {
    row.skipped = Some(DrillSkip { at: meta.at, code: why.code().to_owned(), text: why.to_string() });
    event(state, meta, row.service.as_str(), &skipped(name, why));
}

fn cancel(state: &mut State, name: &Name, run: Option<ScheduledRun>, meta: LogMeta) -> Result<(), Refusal> {
    let is_running = |id: &_| state.operations.get(id).is_some_and(|it| it.outcome.is_none());
    match run.map(|run| run.operation).filter(is_running) {
        Some(id) => operation::steer(state, id, Verb::Cancel, &actor(name), meta),
        None => Ok(()),
    }
}
