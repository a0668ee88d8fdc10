//! Builds the status from the state and from what only this process knows.

use std::sync::Arc;
use std::time::Duration;

use muster_core::describe::certificates::Outside;
use muster_core::observe::awaited;
use muster_core::problems;
use muster_core::state::State;
use muster_core::status::view::{self, Local};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{PlatformView, StaleCause, Staleness};
use muster_runtime::certificate::CaFacts;
use tokio::time::{Instant, sleep};

use crate::cluster::group;
use crate::pki::certificate_life;
use crate::shared::Parts;

/// Agents report to a new leader within this time.
const REPORTS_WITHIN: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(25);

/// The Raft term that this coordinator is in.
pub fn term(parts: &Parts) -> u64 {
    parts.consensus.watch_leadership().borrow().term
}

/// The state once the hosts have reported to the leader, so that an election alone does not show as `unknown`.
pub async fn after_reports(parts: &Parts) -> Arc<State> {
    let deadline = Instant::now() + REPORTS_WITHIN;
    loop {
        let state = parts.replica.state();
        if awaited::hosts(&state, term(parts)).is_empty() || Instant::now() >= deadline {
            return state;
        }
        sleep(POLL).await;
    }
}

/// Absent before `init`. A stale state is evaluated for the time at which it was current.
pub fn platform(parts: &Parts, state: &State, stale: Option<Staleness>) -> Option<PlatformView> {
    let current = stale.is_none().then(|| awaited::in_term(state, term(parts))).flatten();
    let state = current.as_ref().unwrap_or(state);
    let outside = outside(parts, state);
    let mut local =
        Local { now: outside.now, coordinators: group::views(&parts.consensus), ..Local::default() };
    if let Some(stale) = &stale {
        local.now = Timestamp(local.now.0.saturating_sub(stale.age_ms.0));
        for one in local.coordinators.iter_mut().filter(|_| stale.cause != StaleCause::CannotCommit) {
            (one.leader, one.reachable) = (false, (one.endpoint == stale.coordinator).then_some(true));
        }
    } else {
        let shown = |host| parts.liveness.shown(state, host, &parts.clock);
        local.liveness = state.hosts.keys().filter_map(|host| Some((host.clone(), shown(host)?))).collect();
    }
    let latest = with_latest_stamps(parts, state);
    let view = view::platform(latest.as_ref().unwrap_or(state), &local)?;
    let mut view = problems::complete(state, PlatformView { stale, ..view }, &outside);
    if view.stale.is_some() {
        view.withdraw_health();
    }
    Some(view)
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
