//! Tells a hung member from a busy one, and decides when it is restarted (ADR 48). Pure.

use std::time::Duration;

use muster_model::plan::Watchdog;
use muster_model::time::{Millis, Timestamp};

use crate::container::activity::Activity;

/// The interval of the examinations.
const STEP: Millis = Millis::seconds(1);
/// The most that one examination counts for, so that a pause of the whole host does not. It is below every limit.
const COUNTED_MAX: Millis = Millis::seconds(2);
/// A container that used and waited for less CPU time in a step is idle: it only serves its health checks.
const IDLE_BELOW: Duration = Duration::from_millis(100);
/// A step in which it waited longer for a CPU counts for a tenth, because a restart would add to the load.
const STARVED_ABOVE: Duration = Duration::from_millis(300);
/// A restart within this many limits of the last one doubles the limit.
const REPEATED_WITHIN: u64 = 6;
const DOUBLINGS_MAX: u32 = 5;

/// One examination of a member whose probe fails.
#[derive(Debug, Clone, Copy, Default)]
pub struct Examination {
    /// When it started.
    pub started: Timestamp,
    /// The first sign of the fault: an unanswered probe, or a suspended process.
    pub first_sign: Timestamp,
    /// Its processes.
    pub activity: Activity,
    /// Its server neither responded to nor closed an empty connection.
    pub ignores_connections: bool,
}

/// Why a member is restarted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// See [`muster_model::plan::Hung`].
    Hung,
    /// See [`muster_model::plan::Unready`].
    Unready,
}

/// One run of a container.
#[derive(Debug, Clone, Copy, Default)]
struct Run {
    started: Timestamp,
    was_responsive: bool,
    /// The last examination, and when it ended.
    last: Option<(Activity, Timestamp)>,
    due: Timestamp,
    hung_ms: u64,
    unready_ms: u64,
}

/// The watchdog's memory of one member.
#[derive(Debug, Clone, Copy, Default)]
pub struct Watch {
    run: Run,
    doublings: u32,
    /// Until then, another restart counts as a repetition.
    backs_off_until: Timestamp,
}

impl Watch {
    /// Records the start time of the running container.
    pub fn follow(&mut self, started: Timestamp) {
        if self.run.started != started {
            self.run = Run { started, ..Run::default() };
        }
    }

    /// Records that all probes pass.
    pub fn responsive(&mut self) {
        self.run = Run { started: self.run.started, was_responsive: true, ..Run::default() };
    }

    /// Whether all probes have passed since the start. Until then, the server may be loading its data.
    #[must_use]
    pub const fn was_responsive(&self) -> bool {
        self.run.was_responsive
    }

    /// When the next examination should start.
    #[must_use]
    pub const fn due(&self) -> Timestamp {
        self.run.due
    }

    /// Records an examination that ended `now`.
    pub fn examined(&mut self, limits: &Watchdog, found: Examination, now: Timestamp) -> Option<Verdict> {
        let (run, activity) = (&mut self.run, found.activity);
        let (last, since) = run.last.replace((activity, now)).unwrap_or((activity, found.first_sign));
        let counted = now.since(since).min(COUNTED_MAX).0;
        // The sums fall when a thread exits, which is activity too.
        let queued = activity.queued.abs_diff(last.queued);
        let is_idle = !activity.is_active && activity.ran.abs_diff(last.ran) + queued < IDLE_BELOW;
        // A rate limit suspends a process too, but lets it run in between.
        let stays_suspended = activity.is_suspended && activity.suspended_ran == last.suspended_ran;
        run.hung_ms = match (stays_suspended, run.was_responsive && found.ignores_connections) {
            (false, false) => 0,
            (false, true) if !is_idle => run.hung_ms.saturating_sub(counted),
            _ => run.hung_ms + counted,
        };
        run.unready_ms = match run.was_responsive && limits.unready.is_some() {
            true if queued > STARVED_ABOVE => run.unready_ms + counted / 10,
            true => run.unready_ms + counted,
            false => 0,
        };
        if now >= self.backs_off_until {
            self.doublings = 0;
        }
        let hung = limits.hung.map(|it| (Verdict::Hung, run.hung_ms, it.after_ms));
        let unready = limits.unready.as_ref().map(|it| (Verdict::Unready, run.unready_ms, it.after_ms));
        let left = |(_, lasted, limit): &(Verdict, u64, u64)| {
            limit.saturating_mul(1 << self.doublings).saturating_sub(*lasted)
        };
        // The last examination ends at the limit.
        let wait = hung.as_ref().map(left).filter(|left| (1..STEP.0).contains(left)).unwrap_or(STEP.0);
        run.due = found.started.after(Millis(wait));
        let (verdict, lasted, _) = hung.into_iter().chain(unready).find(|it| left(it) == 0)?;
        (run.hung_ms, run.unready_ms) = (0, 0);
        self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
        self.backs_off_until = now.after(Millis(lasted * REPEATED_WITHIN));
        Some(verdict)
    }
}

#[cfg(test)]
mod tests {
    use muster_model::plan::{Hung, StopSpec, Unready};

    use super::*;

    fn server() -> Watchdog {
        Watchdog { probes: Vec::new(), hung: Some(Hung { port: 1, after_ms: 5_000 }), unready: None }
    }

    fn app() -> Watchdog {
        let stop = StopSpec { signal: "SIGTERM".to_owned(), timeout_ms: 1 };
        Watchdog { probes: Vec::new(), hung: None, unready: Some(Unready { after_ms: 60_000, stop }) }
    }

    fn responsive() -> Watch {
        let mut watch = Watch::default();
        watch.responsive();
        watch
    }

    /// The second of the restart, within five minutes. The times of `each` are added in every step.
    fn restart(
        watch: &mut Watch,
        limits: &Watchdog,
        each: Activity,
        ignores_connections: bool,
    ) -> Option<u32> {
        (1..300).find(|second| {
            let [ran, suspended_ran, queued] =
                [each.ran, each.suspended_ran, each.queued].map(|time| time * *second);
            let (activity, now) =
                (Activity { ran, suspended_ran, queued, ..each }, Timestamp(u64::from(*second) * 1_000));
            let found = Examination { started: now, first_sign: now, activity, ignores_connections };
            watch.examined(limits, found, now).is_some()
        })
    }

    #[test]
    fn a_server_is_killed_only_if_it_is_suspended_or_idle_and_unresponsive() {
        let (idle, much) = (Activity::default(), Duration::from_millis(900));
        for (case, activity, ignores, expected) in [
            (
                "suspended beside busy processes",
                Activity { is_suspended: true, ran: much, ..idle },
                false,
                Some(6),
            ),
            ("rate-limited", Activity { is_suspended: true, suspended_ran: much, ..idle }, false, None),
            ("deadlocked", idle, true, Some(6)),
            ("waiting for a lock or a standby", idle, false, None),
            ("running a long command", Activity { ran: much, ..idle }, true, None),
            ("starved of CPU", Activity { queued: much, ..idle }, true, None),
            ("waiting for the disk", Activity { is_active: true, ..idle }, true, None),
        ] {
            assert_eq!(restart(&mut responsive(), &server(), activity, ignores), expected, "{case}");
        }
    }

    #[test]
    fn a_hang_counts_from_its_first_sign_but_a_pause_of_the_host_does_not() {
        for (first_examination, took, kill) in [(700, 0, 5_000), (700, 800, 5_000), (60_000, 0, 63_000)] {
            let (mut watch, mut started) = (responsive(), Timestamp(first_examination));
            let killed = (0..10).find_map(|_| {
                let now = started.after(Millis(took));
                let found = Examination { started, ignores_connections: true, ..Examination::default() };
                let verdict = watch.examined(&server(), found, now);
                started = watch.due();
                verdict.map(|_| now.0)
            });
            assert_eq!(killed, Some(kill), "{first_examination}, {took}");
        }
    }

    #[test]
    fn a_slow_start_and_a_starved_app_are_not_restarted() {
        for limits in [server(), app()] {
            let mut watch = responsive();
            watch.follow(Timestamp(1));
            assert_eq!(restart(&mut watch, &limits, Activity::default(), true), None);
        }
        let starved = Activity { queued: Duration::from_secs(1), ..Activity::default() };
        assert_eq!(restart(&mut responsive(), &app(), starved, false), None);
    }

    #[test]
    fn repeated_restarts_back_off() {
        let mut watch = responsive();
        let seconds = [(); 3].map(|()| restart(&mut watch, &app(), Activity::default(), false));
        assert_eq!(seconds, [Some(61), Some(121), Some(241)]);
    }
}
