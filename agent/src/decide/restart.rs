//! Restart back-off of stopped members. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_model::observed::{CrashHint, Refusal};
use muster_model::time::{Millis, Timestamp};

use crate::container::runtime::LogEntry;
use crate::container::status::Setup;
use crate::decide::failures::Failures;
use crate::decide::release::Episode;

/// Delay before the second restart; it doubles with each further one.
pub const FIRST_DELAY: Millis = Millis(500);
/// Longest delay before a restart.
pub const LONGEST_DELAY: Millis = Millis(30_000);
/// Delay before a failed guard is evaluated again.
pub const GUARD_AGAIN: Millis = Millis(2_000);
/// Running for this long resets the back-off.
pub const HEALTHY_AFTER: Millis = Millis(60_000);

/// The in-memory state of one member. It is deliberately not stored, so that all members start without a delay after a reboot.
#[derive(Debug, Clone, Default, PartialEq)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Memory {
    /// Crashes and failed starts since the member last ran for [`HEALTHY_AFTER`].
    pub crashes: u32,
    /// Restarts by the agent since the container was created. A renewal counts as a restart.
    pub restarts: u32,
    /// Failed attempts to set up or execute a container since the last start, with the hash of its definition.
    pub unstartable: Option<(String, u32)>,
    /// How often the member released its primary role after a stop.
    pub releases: u32,
    /// The earliest time of the next start.
    pub next_start: Timestamp,
    /// A drill prevents any start until this time.
    pub held_until: Option<Timestamp>,
    /// Why the last start failed.
    pub problem: Option<Refusal>,
    /// The guard that blocked a stop, and when it is evaluated again.
    pub refused: Option<(String, Timestamp)>,
    /// Why the container or its data could not be removed, and when that is retried.
    pub stays: Option<(Refusal, Timestamp)>,
    /// The number of failed removals.
    pub removals: u32,
    /// The step in progress leaves the container running: a guard check, a reload or a network attachment.
    pub untouched: bool,
    /// Pending reload actions of changed files.
    pub reloads: BTreeSet<String>,
    /// The last known phase of the container.
    pub phase: Phase,
    /// This agent process has seen a container of the member.
    pub had_container: bool,
    /// Its container must not be renewed, or could not be.
    pub keeps_container: bool,
    /// The end of the output of its renewed containers; absent if there were none.
    pub earlier_log: Option<Arc<[LogEntry]>>,
    /// The setup of the member's latest container.
    pub setup: Setup,
    /// It has crashed, and its log has not been read yet.
    pub unexamined: bool,
    /// While it runs with a failing probe, its log is not read again before this time.
    pub next_examination: Timestamp,
    /// The probable cause of its last failure, with the hash of the container that failed.
    pub hint: Option<(String, CrashHint)>,
    /// Its exit code and log lines for the report.
    pub failures: Failures,
}

/// The lifecycle phase of a member's container, as the agent tracks it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Phase {
    /// Not seen since the agent started.
    #[default]
    Unseen,
    /// Running. The time is from the agent's steady clock, not from Docker, so setting the system clock has no effect.
    Running {
        /// When the agent first saw it running.
        since: Timestamp,
    },
    /// Stopped by the agent, as the plan requires.
    StoppedByPlan,
    /// Stopped unexpectedly.
    Crashed(Episode),
}

impl Memory {
    /// Records the state that Docker reports. `ran_before` means that this or an earlier agent process started the
    /// member; if it is stopped when first seen, as after a reboot, that also counts as a crash.
    pub fn observe(&mut self, now: Timestamp, running: bool, ran_before: bool) {
        match (&self.phase, running) {
            (Phase::Running { since }, true) => {
                if now.since(*since) >= HEALTHY_AFTER {
                    self.crashes = 0;
                }
            }
            (_, true) => {
                self.phase = Phase::Running { since: now };
                self.problem = None;
            }
            (Phase::Running { since }, false) => {
                let since = *since;
                self.crashed(now, since);
            }
            (Phase::Unseen, false) if ran_before => {
                self.crashes = 1;
                self.next_start = now;
                self.phase = Phase::Crashed(Episode::default());
            }
            (Phase::Unseen | Phase::StoppedByPlan | Phase::Crashed(_), false) => {}
        }
    }

    /// Records a start that Docker confirmed.
    pub fn started(&mut self, now: Timestamp) {
        if matches!(self.phase, Phase::Crashed(_)) {
            self.restarts = self.restarts.saturating_add(1);
        }
        self.problem = None;
        self.unstartable = None;
        self.phase = Phase::Running { since: now };
    }

    /// Records that a container with this definition could not be set up, or its program could not be executed.
    pub fn definition_failed(&mut self, hash: String) {
        let attempts = self.failed_attempts(&hash).saturating_add(1);
        self.unstartable = Some((hash, attempts));
    }

    /// The restarts to report while the plan has the definition `hash`. Repeated attempts to start an unusable
    /// definition count as restarts, although none of them reuses a container.
    #[must_use]
    pub fn reported_restarts(&self, hash: &str) -> u32 {
        self.restarts.max(self.failed_attempts(hash).saturating_sub(1))
    }

    fn failed_attempts(&self, hash: &str) -> u32 {
        self.unstartable.as_ref().filter(|(failed, _)| failed == hash).map_or(0, |(_, attempts)| *attempts)
    }

    /// Records the failure of a start or its preparation, and extends the back-off.
    pub fn start_failed(&mut self, now: Timestamp, why: Refusal) {
        self.crashes = self.crashes.saturating_add(1);
        self.next_start = now.after(delay(self.crashes));
        self.problem = Some(why);
    }

    /// Records a planned stop, in progress or complete, and resets the back-off.
    pub fn stopped_by_plan(&mut self) {
        self.phase = Phase::StoppedByPlan;
        self.crashes = 0;
        self.next_start = Timestamp::default();
    }

    /// Records that a guard blocked the stop, so the container is still running.
    pub fn stop_refused(&mut self, now: Timestamp, guard: String) {
        self.refused = Some((guard, now.after(GUARD_AGAIN)));
        self.phase = Phase::Running { since: now };
    }

    /// Records a new container, to which the start error of the previous one does not apply. Nor do its restarts, unless it was renewed.
    pub fn created(&mut self) {
        if self.earlier_log.is_none() {
            self.restarts = 0;
        }
        (self.problem, self.keeps_container) = (None, false);
    }

    /// Delays the next start for a drill. The hold expires automatically.
    pub fn hold(&mut self, until: Timestamp) {
        self.held_until = Some(until);
    }

    /// The number of failed restarts since the first crash of the current series.
    #[must_use]
    pub const fn failed_restarts(&self) -> u32 {
        self.crashes.saturating_sub(1)
    }

    /// Why the member cannot be started yet; `None` if it can.
    #[must_use]
    pub fn must_wait(&self, now: Timestamp) -> Option<Refusal> {
        if let Some(until) = self.held_until.filter(|until| *until > now) {
            return Some(Refusal::Held { until });
        }
        if self.next_start > now {
            let back_off = Refusal::BackingOff { until: self.next_start };
            return Some(self.problem.clone().unwrap_or(back_off));
        }
        None
    }

    /// Records that the container or its data could not be removed, and schedules a retry.
    pub fn removal_failed(&mut self, now: Timestamp, why: Refusal) {
        self.removals = self.removals.saturating_add(1);
        self.stays = Some((why, now.after(delay(self.removals))));
    }

    /// The error of the last removal, until the retry is due.
    #[must_use]
    pub fn stays(&self, now: Timestamp) -> Option<Refusal> {
        self.stays.as_ref().filter(|(_, until)| *until > now).map(|(why, _)| why.clone())
    }

    fn crashed(&mut self, now: Timestamp, since: Timestamp) {
        if now.since(since) >= HEALTHY_AFTER {
            self.crashes = 0;
        }
        self.unexamined = true;
        self.next_start = now.after(delay(self.crashes));
        self.crashes = self.crashes.saturating_add(1);
        self.phase = Phase::Crashed(Episode::default());
    }
}

/// The delay after `crashes` earlier failures: none at first, then half a second, doubling each time.
#[must_use]
pub fn delay(crashes: u32) -> Millis {
    let Some(doublings) = crashes.checked_sub(1) else { return Millis(0) };
    let factor = 1_u64.checked_shl(doublings.min(16)).unwrap_or(u64::MAX);
    Millis(FIRST_DELAY.0.saturating_mul(factor).min(LONGEST_DELAY.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_restart_delay_doubles_from_half_a_second_to_thirty() {
        let waits: Vec<u64> = (0..9).map(|n| delay(n).0).collect();
        assert_eq!(waits, [0, 500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000]);
        assert_eq!(delay(u32::MAX), LONGEST_DELAY);
    }

    #[test]
    fn a_minute_without_a_crash_resets_the_back_off() {
        let mut memory = Memory::default();
        let mut now = Timestamp(1_000);
        memory.started(now);
        for wait in [0, 500, 1000, 2000] {
            memory.observe(now, false, true);
            assert_eq!(memory.next_start.since(now), Millis(wait));
            now = memory.next_start;
            assert_eq!(memory.must_wait(now), None);
            memory.started(now);
        }
        assert_eq!(memory.failed_restarts(), 3);
        assert_eq!(memory.restarts, 4);
        memory.observe(now.after(HEALTHY_AFTER), true, true);
        assert_eq!(memory.failed_restarts(), 0);
        memory.observe(now.after(HEALTHY_AFTER), false, true);
        assert_eq!(memory.next_start, now.after(HEALTHY_AFTER));
    }

    #[test]
    fn a_hold_outlasts_the_back_off_and_expires() {
        let mut memory = Memory::default();
        memory.hold(Timestamp(5_000));
        assert_eq!(memory.must_wait(Timestamp(4_999)), Some(Refusal::Held { until: Timestamp(5_000) }));
        assert_eq!(memory.must_wait(Timestamp(5_000)), None);
    }

    #[test]
    fn a_reboot_is_a_crash_only_for_members_that_ran_before() {
        let mut ran = Memory::default();
        ran.observe(Timestamp(7), false, true);
        assert_eq!(ran.phase, Phase::Crashed(Episode::default()));
        assert_eq!(ran.must_wait(Timestamp(7)), None);
        let mut fresh = Memory::default();
        fresh.observe(Timestamp(7), false, false);
        assert_eq!(fresh.phase, Phase::Unseen);
    }

    #[test]
    fn a_planned_stop_is_not_a_crash() {
        let mut memory = Memory::default();
        memory.started(Timestamp(1));
        memory.stopped_by_plan();
        memory.observe(Timestamp(2), false, true);
        assert_eq!((memory.phase.clone(), memory.crashes), (Phase::StoppedByPlan, 0));
    }
}
