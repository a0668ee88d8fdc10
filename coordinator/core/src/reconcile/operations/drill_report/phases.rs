//! Splits a drill's outage into detection, fencing, promotion and reconnection.
//!
//! The outage is timed by the writer's clock and its milestones by the log's. Each milestone is therefore clamped between the
//! one before it and the end of the outage, so the phases are never negative and always add up.

use std::ops::RangeInclusive;

use muster_model::ids::{HostId, Name};
use muster_model::reason::Signal;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::EventView;
use serde::Serialize;
use serde_json::Value;

use crate::apply::{DOCKER_STOPPED, HOST_DOWN, MEMBER_CHANGED};
use crate::state::{FenceTimes, State};

/// How long before the outage a milestone may be logged, to allow for the difference between the clocks.
const CLOCK_SLACK: Millis = Millis::seconds(1);
/// How long after the outage a promotion may be logged: clients can reach a new primary before a health check reports it.
const REPORT_SLACK: Millis = Millis::seconds(5);

/// The writer's longest gap, by its own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outage {
    /// The last acknowledgement before it.
    pub from: Timestamp,
    /// The first one after it.
    pub to: Timestamp,
}

impl Outage {
    /// The outage in a writer's summary, if it had one.
    pub fn of(summary: &Value) -> Option<Self> {
        let time = |gap: &Value, key: &str| gap[key].as_u64().map(Timestamp);
        let gaps = summary["gaps"].as_array()?.iter();
        let gaps = gaps.filter_map(|gap| Some(Self { from: time(gap, "from_ms")?, to: time(gap, "to_ms")? }));
        gaps.filter(|gap| gap.from < gap.to).max_by_key(|gap| gap.to.since(gap.from))
    }

    fn window(self, after: Millis) -> RangeInclusive<Timestamp> {
        Timestamp(self.from.0.saturating_sub(CLOCK_SLACK.0))..=self.to.after(after)
    }
}

/// What a fault hit.
#[derive(Debug, Clone, Copy)]
pub enum Hit<'a> {
    /// The container of this slot.
    Member(&'a str),
    /// A host.
    Host(&'a HostId),
}

/// The report's `phases`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Phases {
    detection_ms: Millis,
    #[serde(skip_serializing_if = "Option::is_none")]
    fencing_ms: Option<Millis>,
    #[serde(skip_serializing_if = "Option::is_none")]
    promotion_ms: Option<Millis>,
    reconnection_ms: Millis,
}

/// The phases of a service's outage. Absent if the fault was not detected during it, as when a database recovers sooner.
pub fn phases(
    state: &State,
    service: &Name,
    hit: Hit<'_>,
    fence: Option<&FenceTimes>,
    outage: Outage,
) -> Option<Phases> {
    let during = outage.window(Millis(0));
    let fence = fence.filter(|fence| during.contains(&fence.lost_at));
    let detected = fence.map(|fence| fence.lost_at).or_else(|| detected(state, hit, &during))?;
    let fenced = fence.and_then(|fence| fence.isolated_at).filter(|at| during.contains(at));
    Some(split(outage, detected, fenced, promoted(state, service, &outage.window(REPORT_SLACK))))
}

fn detected(state: &State, hit: Hit<'_>, window: &RangeInclusive<Timestamp>) -> Option<Timestamp> {
    let (about, codes) = match hit {
        Hit::Member(slot) => (slot.to_owned(), &[MEMBER_CHANGED][..]),
        Hit::Host(host) => (state.host_name(host), &[HOST_DOWN, DOCKER_STOPPED][..]),
    };
    first_event(state, window, |event| event.about == about && codes.contains(&event.code.as_str()))
}

/// When a member was reported as the primary. A restart in place is no failover, and has only an event.
fn promoted(state: &State, service: &Name, window: &RangeInclusive<Timestamp>) -> Option<Timestamp> {
    let failover = state.services.get(service)?.primaries.last_failover.map(|change| change.at);
    let is_member = |about: &str| about.split_once('/').is_some_and(|(name, _)| name == service.as_str());
    failover.filter(|at| window.contains(at)).or_else(|| {
        first_event(state, window, |event| is_member(&event.about) && event.has(Signal::BecamePrimary))
    })
}

fn first_event(
    state: &State,
    window: &RangeInclusive<Timestamp>,
    wanted: impl Fn(&EventView) -> bool,
) -> Option<Timestamp> {
    state.events.iter().find(|event| window.contains(&event.at) && wanted(event)).map(|event| event.at)
}

fn split(
    outage: Outage,
    detected: Timestamp,
    fenced: Option<Timestamp>,
    promoted: Option<Timestamp>,
) -> Phases {
    let mut reached = outage.from;
    let mut until = |milestone: Timestamp| {
        let start = reached;
        reached = milestone.min(outage.to).max(start);
        reached.since(start)
    };
    Phases {
        detection_ms: until(detected),
        fencing_ms: fenced.map(&mut until),
        promotion_ms: promoted.map(&mut until),
        reconnection_ms: until(outage.to),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const OUTAGE: Outage = Outage { from: Timestamp(10_000), to: Timestamp(14_000) };

    #[test]
    fn phases_are_never_negative_and_add_up_in_any_order_of_milestones() {
        let times = [0, 9_500, 10_000, 12_500, 12_900, 14_000, 18_000].map(Timestamp);
        let optional = || times.into_iter().map(Some).chain([None]);
        for (detected, fenced) in times.into_iter().flat_map(|at| optional().map(move |next| (at, next))) {
            for promoted in optional() {
                let phases = split(OUTAGE, detected, fenced, promoted);
                let spans = json!(phases);
                let sum: u64 = spans.as_object().unwrap().values().map(|ms| ms.as_u64().unwrap()).sum();
                assert_eq!(sum, 4_000, "{spans}");
                assert_eq!(phases.fencing_ms.is_some(), fenced.is_some());
                assert_eq!(phases.promotion_ms.is_some(), promoted.is_some());
            }
        }
    }

    #[test]
    fn the_outage_is_the_longest_valid_gap() {
        let gap = |from: u64, to: u64| json!({ "from_ms": from, "to_ms": to });
        let summary =
            json!({ "gaps": [gap(1_000, 1_600), gap(10_000, 14_000), gap(90_000, 2), { "ms": 9_000 }] });
        assert_eq!(Outage::of(&summary), Some(OUTAGE));
        assert_eq!(Outage::of(&json!({ "gaps": [] })), None);
        assert_eq!(Outage::of(&Value::Null), None);
    }
}
