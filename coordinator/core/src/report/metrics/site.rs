//! The series of standby volumes and entry points.

use muster_model::time::Timestamp;

use super::Samples;
use crate::describe::standby;
use crate::facts::entry::EntryPoint;
use crate::state::State;

pub fn add(samples: &mut Samples, state: &State, now: Timestamp) {
    for view in state.services.keys().flat_map(|name| standby::views(state, name, now)) {
        let mut of =
            samples.with(&[("service", view.slot.service.as_str()), ("slot", &view.slot.index.to_string())]);
        of.flag(
            "muster_standby_stale",
            "Whether the standby copy is missing or older than max_loss.",
            view.stale,
        );
        if let Some(as_of) = view.as_of {
            of.time("muster_standby_timestamp_seconds", "The instant that the standby copy shows.", as_of);
        }
    }
    for EntryPoint { name, entry, .. } in EntryPoint::all(state).filter(|point| point.managed().is_some()) {
        let is_failing = entry.dns_problem.is_some() || entry.floating_problem.is_some();
        let mut of = samples.with(&[("service", name.as_str())]);
        of.flag(
            "muster_entry_failing",
            "Whether the last request to a provider of the entry point failed.",
            is_failing,
        );
    }
}
