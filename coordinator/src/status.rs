//! Builds the status from the state and from what only this process knows.

use muster_core::query::metrics::Outside;
use muster_core::query::problems;
use muster_core::query::view::{self, Local};
use muster_core::state::State;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{PlatformView, Staleness};
use muster_runtime::certificate::CaFacts;

use crate::cluster::group;
use crate::lifecycle::init::certificate_life;
use crate::lifecycle::run::Parts;

/// Absent before `init`. A stale state is evaluated for the time at which it was current.
pub fn platform(parts: &Parts, state: &State, stale: Option<Staleness>) -> Option<PlatformView> {
    let outside = outside(parts, state);
    let mut local =
        Local { now: outside.now, coordinators: group::views(&parts.consensus), ..Local::default() };
    if let Some(stale) = &stale {
        local.now = Timestamp(local.now.0.saturating_sub(stale.age_ms.0));
        for one in &mut local.coordinators {
            (one.leader, one.reachable) = (false, (one.endpoint == stale.coordinator).then_some(true));
        }
    } else {
        let shown = |host| parts.heard.shown(state, host, &parts.clock);
        local.liveness = state.hosts.keys().filter_map(|host| Some((host.clone(), shown(host)?))).collect();
    }
    let latest = with_latest_stamps(parts, state);
    let view = view::platform(latest.as_ref().unwrap_or(state), &local)?;
    Some(PlatformView { problems: problems::all(state, &view, &outside), stale, ..view })
}

/// The state with the true age of the standby copies, whose passes are not all in the log.
pub fn with_latest_stamps(parts: &Parts, state: &State) -> Option<State> {
    let sessions = parts.sessions.views();
    let reports = sessions.iter().filter_map(|(host, it)| Some((host, &it.report.as_ref()?.copies)));
    muster_core::observe::copies::with_latest_stamps(state, reports)
}

/// The time, and the facts about certificates that the state lacks.
pub fn outside(parts: &Parts, state: &State) -> Outside {
    let cas = CaFacts::all(&parts.authority.ca_pem()).unwrap_or_default();
    Outside {
        now: state.at.max(parts.time.now()),
        ca_expires: cas.first().map(|ca| Timestamp(ca.not_after.saturating_mul(1_000))),
        certificate_life: Millis::from(certificate_life()),
    }
}
