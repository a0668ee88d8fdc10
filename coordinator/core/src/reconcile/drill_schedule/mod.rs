//! Starts the spec's drills: one at a time, at most once per window, and only if that is safe.

mod reason;
mod run;

use muster_model::ids::{Name, OperationId};
use muster_model::reason::Reason;
use muster_model::spec::ScheduledDrill;
use muster_model::time::{Millis, Timestamp};

use crate::facts::drill::{may_lose_writes, refusal};
use crate::facts::drill_schedule::{WRITER_LEAD, definition, schedule};
use crate::model::drill::DrillSpec;
use crate::state::State;
use crate::state::command::{Command, CommandKind};
use crate::state::drill_schedule::{DrillSchedule, ScheduleChange, ScheduleStep};

/// The pause after any drill, in which repairs start and reports become current.
const PAUSE: Millis = Millis::seconds(30);

/// One entry of `drills` at one time.
struct Entry<'a> {
    state: &'a State,
    name: &'a Name,
    written: &'a ScheduledDrill,
    now: Timestamp,
}

/// At most one command per drill, and at most one start. The drill that has been due longest is first.
pub fn drills(state: &State, now: Timestamp) -> Vec<Command> {
    let Some(spec) = state.spec().filter(|_| state.pins_images() && !state.is_drill_copy()) else {
        return Vec::new();
    };
    let command = |name: &Name, step| {
        let change = ScheduleChange { name: name.clone(), seen: state.index, step };
        Command::internal(CommandKind::DrillSchedule(Box::new(change)))
    };
    let removed = state.drill_schedules.keys().filter(|name| !spec.drills.contains_key(*name));
    let mut commands: Vec<Command> = removed.map(|name| command(name, ScheduleStep::Forget)).collect();
    let mut entries: Vec<_> = spec.drills.iter().collect();
    entries.sort_by_key(|(name, _)| state.drill_schedules.get(*name).and_then(|row| row.next));
    let mut has_started = false;
    for (name, written) in entries {
        let Some(step) = (Entry { state, name, written, now }).step(has_started) else { continue };
        has_started |= matches!(step, ScheduleStep::Start { .. });
        commands.push(command(name, step));
    }
    commands
}

impl Entry<'_> {
    fn step(&self, other_starts: bool) -> Option<ScheduleStep> {
        let Some(row) = self.state.drill_schedules.get(self.name) else { return Some(self.plan()) };
        if row.service != self.written.service {
            return Some(ScheduleStep::Forget);
        }
        if let Some(run) = row.run {
            return self.follow(run);
        }
        match row.next {
            _ if self.needs_plan(row) => Some(self.plan()),
            Some(opens) if self.now >= opens => self.due(opens, other_starts),
            _ => None,
        }
    }

    fn next(&self, after: Timestamp) -> Option<Timestamp> {
        schedule(self.written).next(after).ok()
    }

    /// A leader that lacks the time zone leaves no next time; one that has it plans again.
    fn needs_plan(&self, row: &DrillSchedule) -> bool {
        row.schedule != schedule(self.written).as_str() || row.next.is_none() && self.next(self.now).is_some()
    }

    /// A window that is already open is not used, so an apply never injects a fault at once.
    fn plan(&self) -> ScheduleStep {
        ScheduleStep::Plan {
            service: self.written.service.clone(),
            schedule: schedule(self.written).as_str().to_owned(),
            next: self.next(self.now),
        }
    }

    /// The decision about a window that has opened; none while the drill waits for another one.
    fn due(&self, opens: Timestamp, other_starts: bool) -> Option<ScheduleStep> {
        let skip = |why, after| Some(ScheduleStep::Skip { why, next: self.next(after) });
        let Some(drill) = definition(self.name, self.written) else {
            return skip(reason::unsupported(), self.now);
        };
        let window = self.written.window_length();
        let usable = window.0.saturating_sub(drill.warmup.0.0 + WRITER_LEAD.0);
        if self.now.since(opens).0 >= usable {
            let why = match self.is_occupied_since(opens) {
                true => reason::window_occupied(),
                false => reason::window_missed(),
            };
            // After an outage, a later window can be open now.
            return skip(why, Timestamp(self.now.0 - usable));
        }
        if other_starts || self.is_occupied_since(self.now) {
            return None;
        }
        if let Some(why) = refusal(self.state, &drill, self.now).or_else(|| self.hazard(&drill, None)) {
            return skip(why, self.now);
        }
        let (closes, next) = (opens.after(window), self.next(self.now));
        Some(ScheduleStep::Start { drill: Box::new(drill), closes, next })
    }

    /// Whether any drill, or the pause after it, has lasted beyond this time.
    fn is_occupied_since(&self, time: Timestamp) -> bool {
        let mut drills = self.state.operations.values().filter(|operation| operation.drill.is_some());
        drills.any(|drill| drill.outcome.is_none_or(|(ended, _)| ended.after(PAUSE) > time))
    }

    /// What rules out a run that nobody watches, although an operator could start the same drill.
    fn hazard(&self, drill: &DrillSpec, own: Option<OperationId>) -> Option<Reason> {
        let state = self.state;
        if let Some(loss) = may_lose_writes(state, drill).filter(|_| !self.written.accept_data_loss) {
            return Some(reason::needs_consent(&loss));
        }
        // An update of another service can depend on this one, for example through a migration.
        let mut running = state.operations.iter().filter(|(_, it)| it.outcome.is_none());
        if let Some((id, it)) = running.find(|(id, it)| Some(**id) != own && !it.is_housekeeping()) {
            return Some(reason::operation_running(*id, it.kind.title(), &it.service));
        }
        let mut affected =
            state.backups.iter().filter(|(name, _)| drill.takes_a_host() || **name == drill.service);
        let (service, _) = affected.find(|(_, row)| row.run.is_some() || row.verify_run.is_some())?;
        Some(reason::backup_running(service))
    }
}
