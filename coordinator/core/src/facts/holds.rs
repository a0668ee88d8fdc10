//! Automatic repairs that wait: for a host after a full outage, and after repeated failovers of a service (ADR 48).
//!
//! `muster host release-hold` ends both, as it ends the mass-failure hold.

use muster_model::ids::{HostId, Name};
use muster_model::observed::Impairment;
use muster_model::plan::OUTAGE_WAIT;
use muster_model::time::{Millis, Timestamp};

use super::mass_failure_hold;
use crate::state::State;

/// A fault that load causes follows the primary, so further failovers for the same fault do not help.
pub const FAILOVERS_MAX: usize = 3;
/// The period to which [`FAILOVERS_MAX`] applies.
pub const FAILOVER_PERIOD: Millis = Millis::seconds(600);

/// The end of the wait for a host that has not returned from a full outage. It can be in the past.
#[must_use]
pub fn awaited_until(state: &State, host: &HostId) -> Option<Timestamp> {
    let since = state.hosts.get(host)?.awaited_since?;
    let released = state.brake_released.filter(|at| *at >= since);
    released.into_iter().chain([since.after(OUTAGE_WAIT)]).min()
}

/// Whether repairs that would discard this host's writes must wait.
#[must_use]
pub fn is_awaited(state: &State, host: &HostId, now: Timestamp) -> bool {
    awaited_until(state, host).is_some_and(|until| now < until)
}

/// The faults for which a service does not fail over now, each with the time from which it does again.
#[must_use]
pub fn failover_limits(state: &State, name: &Name, now: Timestamp) -> Vec<(Impairment, Timestamp)> {
    let all = state.services.get(name).map_or(&[][..], |service| &service.primaries.evictions);
    let counts =
        |at: Timestamp| now.since(at) < FAILOVER_PERIOD && state.brake_released.is_none_or(|it| at > it);
    let limits = all.iter().enumerate().filter(|(index, (at, cause))| {
        counts(*at) && all[*index..].iter().filter(|(_, other)| other == cause).count() == FAILOVERS_MAX
    });
    limits.map(|(_, (at, cause))| (*cause, at.after(FAILOVER_PERIOD))).collect()
}

/// Whether there is a hold that an operator can release.
#[must_use]
pub fn any(state: &State, now: Timestamp) -> bool {
    mass_failure_hold(state).is_some()
        || state.hosts.keys().any(|host| is_awaited(state, host, now))
        || state.services.keys().any(|name| !failover_limits(state, name, now).is_empty())
}
