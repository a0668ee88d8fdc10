//! The watchdogs that kinds choose from (ADR 48).

use muster_model::plan::{Act, ActionSpec, Hung, Predicate, Rendered, StopSpec, Unready, Watchdog};
use muster_model::spec::Detection;

use super::Correction;
use super::correction::{Part, Severity};

const UNREADY_AFTER_MS: u64 = 60_000;
/// The action that stops an app whose probe keeps failing.
const STOP_UNREADY: &str = "stop-unready";

/// Apps of earlier versions are not restarted until their owner agrees: their probes may fail on purpose.
pub const APP_RESTARTS: Correction = Correction {
    code: "app-watchdog",
    summary: "a member that was ready is restarted after its probe has failed for a minute",
    severity: Severity::Normal,
    is_in: |rendered| rendered.actions.contains_key(STOP_UNREADY),
    parts: &[Part::Action(STOP_UNREADY)],
};

/// For a server with data. Its probes also fail while it is busy or waits for a peer, so it must be provably hung. The
/// host plan has the platform's own detection timeout as the limit.
#[must_use]
pub fn of_server(port: u16, probes: &[&str]) -> Watchdog {
    let probes = probes.iter().map(|name| ((*name).to_owned(), Predicate::Ok)).collect();
    let after_ms = Detection::default().down_after().0;
    Watchdog { probes, hung: Some(Hung { port, after_ms }), unready: None }
}

/// For a proxy, whose probe depends on nothing but the proxy.
#[must_use]
pub fn of_proxy(port: u16, probe: &str, rendered: &Rendered) -> Watchdog {
    let unready = Some(Unready { after_ms: UNREADY_AFTER_MS, stop: rendered.stop.clone() });
    Watchdog { unready, ..of_server(port, &[probe]) }
}

/// Adds [`APP_RESTARTS`] to an app that has a probe.
#[must_use]
pub fn with_app_restarts(mut rendered: Rendered) -> Rendered {
    if !rendered.probes.is_empty() {
        let StopSpec { signal, timeout_ms } = rendered.stop.clone();
        rendered.actions.insert(
            STOP_UNREADY.to_owned(),
            ActionSpec { guard: None, run: Act::Signal { signal }, timeout_ms },
        );
    }
    rendered
}

/// For an app that has [`APP_RESTARTS`]. A probe with a long interval must fail three times.
#[must_use]
pub fn of_app(rendered: &Rendered) -> Option<Watchdog> {
    let ActionSpec { run: Act::Signal { signal }, timeout_ms, .. } = rendered.actions.get(STOP_UNREADY)?
    else {
        return None;
    };
    let probe = rendered.probes.first()?;
    let after_ms = UNREADY_AFTER_MS.max(3 * probe.every_ms.max(probe.probe.timeout_ms));
    let stop = StopSpec { signal: signal.clone(), timeout_ms: *timeout_ms };
    Some(Watchdog {
        probes: vec![(probe.name.clone(), Predicate::Ok)],
        hung: None,
        unready: Some(Unready { after_ms, stop }),
    })
}
