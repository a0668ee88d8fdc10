//! What a plan says about scheduled drills: their next runs, and those that would never run.

use cronexpr::jiff::{self, tz::TimeZone};
use muster_model::spec::{PlatformSpec, ScheduledDrill, Span};
use muster_model::time::Timestamp;
use muster_model::view::{PlanSection, PlanView};
use muster_spec::Places;
use serde_json::{Map, Value};

use crate::facts::drill::{may_lose_writes, unsupported};
use crate::facts::drill_schedule::{definition, schedule};
use crate::state::State;

/// The fields of an entry as a plan compares them.
pub fn shown(entry: &ScheduledDrill) -> Map<String, Value> {
    serde_json::to_value(entry).and_then(serde_json::from_value).unwrap_or_default()
}

/// An entry that is added or removed, in one line.
pub fn summary(entry: &ScheduledDrill) -> String {
    let fault = entry.fields.get("fault").and_then(Value::as_str).unwrap_or_default();
    format!("{fault} on {}, at {}", entry.service, schedule(entry).as_str())
}

/// Adds to the plan; `after` is the state once the spec is applied and its members are placed.
pub fn review(
    (state, after): (&State, &State),
    (spec, places): (&PlatformSpec, &Places),
    now: Timestamp,
    view: &mut PlanView,
) {
    for (name, entry) in &spec.drills {
        let Some(drill) = definition(name, entry) else { continue };
        let loss = may_lose_writes(after, &drill);
        let obstacle = match (unsupported(after, &drill, now), &loss) {
            (Some(why), _) => Some((why.to_string(), "change the drill, or remove it")),
            (None, Some(loss)) if !entry.accept_data_loss => {
                Some((loss.clone(), "allow that with `accept_data_loss: true`, or choose another drill"))
            }
            (None, _) => None,
        };
        // An existing drill must block neither a change of its service nor a recovery. It is checked again before each run.
        let is_known =
            state.spec().and_then(|spec| spec.drills.get(name)) == Some(entry) || state.is_importing();
        match obstacle {
            Some((why, help)) if is_known => {
                view.warnings.push(format!("drill {name} will be skipped: {why}; {help}"));
            }
            Some((why, help)) => {
                let message = format!("drill `{name}` cannot be scheduled: {why}");
                view.refusals.push(places.diagnostic(&format!("drills.{name}"), message, help));
            }
            None => {
                let next = next_run(entry, now).unwrap_or_else(|| "unknown".to_owned());
                let loss = loss.map(|loss| format!("; {loss}"));
                let window = Span(entry.window_length());
                let line =
                    format!("{name}: next run {next}, in a window of {window}{}", loss.unwrap_or_default());
                view.note(PlanSection::SCHEDULED_DRILLS, line);
            }
        }
    }
}

/// In the schedule's own time zone.
fn next_run(entry: &ScheduledDrill, now: Timestamp) -> Option<String> {
    let at = i64::try_from(schedule(entry).next(now).ok()?.0).ok()?;
    let zone = entry.timezone.as_deref().map_or(Ok(TimeZone::UTC), TimeZone::get).ok()?;
    let zoned = jiff::Timestamp::from_millisecond(at).ok()?.to_zoned_datetime(zone);
    Some(zoned.strftime("%a %Y-%m-%d %H:%M %Z").to_string())
}
