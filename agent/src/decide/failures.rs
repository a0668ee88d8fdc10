//! Tracks a member's failures for the report, and schedules the reads of a running container's log. Pure.

use std::collections::BTreeSet;

use muster_model::observed::{Failure, FailureCause};
use muster_model::time::{Millis, Timestamp};

/// An exit is reported for this long.
const EXIT_KEPT: Millis = Millis::seconds(600);
/// A process that was killed for lack of memory is reported for this long.
const KILL_KEPT: Millis = Millis::seconds(3_600);
/// Docker reports the lack of memory and the exit separately, in either order.
const SAME_EVENT: Millis = Millis::seconds(10);
/// Health checks fail for this long before the log is read: most servers have started by then.
const FIRST_READ: Millis = Millis::seconds(8);
/// Longest time between two reads. Each one that finds new lines can become an entry of the Raft log.
const READ_AGAIN_MAX: Millis = Millis::seconds(600);
/// A reload often fails while its server starts.
const RELOADS_FAILED_MIN: u32 = 3;

/// The failures of one member's container definition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Failures {
    /// The container hash that they belong to.
    hash: String,
    exit: Option<Exit>,
    out_of_memory: Option<Timestamp>,
    /// The same time, but only of this container definition, and only while it is reported.
    recent_kill: Option<Timestamp>,
    failing: Option<Failing>,
    reload: Option<Reload>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Exit {
    at: Timestamp,
    code: i64,
    log: Option<Vec<String>>,
}

/// The failing health checks of a running container.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Failing {
    probes: BTreeSet<String>,
    since: Timestamp,
    next_read: Timestamp,
    /// A scheduled read is in progress.
    is_read: bool,
    log: Option<Vec<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Reload {
    action: String,
    times: u32,
    output: Vec<String>,
}

impl Failures {
    /// Discards the failures of any other container definition.
    pub fn belong_to(&mut self, hash: &str) {
        if self.hash != hash {
            *self = Self { hash: hash.to_owned(), out_of_memory: self.out_of_memory, ..Self::default() };
        }
    }

    /// Records an unexpected exit; `code` is `None` for a job that succeeded. The lines of an earlier exit with the
    /// same code are reported until the log has been read.
    pub fn exited(&mut self, at: Timestamp, code: Option<i64>) {
        let log = self.exit.take().filter(|exit| Some(exit.code) == code).and_then(|exit| exit.log);
        self.exit = code.map(|code| Exit { at, code, log });
    }

    /// Records that the kernel's OOM killer ended one of the container's processes.
    pub const fn ran_out_of_memory(&mut self, at: Timestamp) {
        (self.out_of_memory, self.recent_kill) = (Some(at), Some(at));
    }

    /// Records that the container is not running.
    pub fn stopped(&mut self) {
        (self.failing, self.reload) = (None, None);
    }

    /// Records the failing health checks of a running container. Returns true if its log should be read now.
    pub fn running(&mut self, now: Timestamp, probes: BTreeSet<String>) -> bool {
        self.exit.take_if(|exit| now.since(exit.at) >= EXIT_KEPT);
        self.recent_kill.take_if(|at| now.since(*at) >= KILL_KEPT);
        if probes.is_empty() {
            self.failing = None;
            return false;
        }
        let next_read = now.after(FIRST_READ);
        let fresh = || Failing { probes: BTreeSet::new(), since: now, next_read, is_read: false, log: None };
        let failing = self.failing.get_or_insert_with(fresh);
        if !probes.is_subset(&failing.probes) {
            // Some checks always fail, such as a write to a replica. One more is a new failure.
            (failing.since, failing.next_read) = (now, failing.next_read.min(next_read));
        }
        failing.probes = probes;
        let is_due = failing.next_read <= now;
        if is_due {
            failing.is_read = true;
            failing.next_read = now.after(Millis((now.since(failing.since).0 / 2).min(READ_AGAIN_MAX.0)));
        }
        is_due
    }

    /// Stores log lines that were read while the container ran or after its exit.
    pub fn read(&mut self, running: bool, log: Vec<String>) {
        match (running, &mut self.failing, &mut self.exit) {
            (true, Some(failing), _) if failing.is_read => {
                (failing.is_read, failing.log) = (false, Some(log));
            }
            (false, _, Some(exit)) => exit.log = Some(log),
            _ => {}
        }
    }

    /// Records the end of a reload, with the name and output of the action that failed, if any.
    pub fn reloaded(&mut self, failed: Option<(String, Vec<String>)>) {
        let times = self.reload.as_ref().map_or(0, |earlier| earlier.times).saturating_add(1);
        self.reload = failed.map(|(action, output)| Reload { action, times, output });
    }

    /// The failures to report for a container with this hash.
    #[must_use]
    pub fn reported(&self, hash: &str) -> Vec<Failure> {
        let exit = self.exit.as_ref().and_then(|exit| {
            let is_near = |at: Timestamp| at.since(exit.at).max(exit.at.since(at)) <= SAME_EVENT;
            let out_of_memory = self.out_of_memory.is_some_and(is_near);
            Some((FailureCause::Exited { exit_code: exit.code, out_of_memory }, exit.log.as_ref()?))
        });
        let failing = self.failing.as_ref().and_then(|it| Some((FailureCause::NotReady, it.log.as_ref()?)));
        let reload = self.reload.as_ref().filter(|reload| reload.times >= RELOADS_FAILED_MIN);
        let reload = reload.map(|it| (FailureCause::Reload { action: it.action.clone() }, &it.output));
        let no_lines = Vec::new();
        let kill = self.recent_kill.map(|_| (FailureCause::OutOfMemory, &no_lines));
        let all = [exit, failing, reload, kill].into_iter().flatten().filter(|_| self.hash == hash);
        all.map(|(cause, log)| Failure { cause, log: log.clone() }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn causes(failures: &Failures) -> Vec<String> {
        failures.reported("").iter().map(|failure| failure.cause.to_string()).collect()
    }

    #[test]
    fn an_exit_is_out_of_memory_only_if_the_kernel_killed_a_process_at_that_time() {
        for (killed, text) in [(99_000, " (out of memory)"), (100_500, " (out of memory)"), (50_000, "")] {
            let mut failures = Failures::default();
            failures.exited(Timestamp(100_000), Some(137));
            failures.read(false, Vec::new());
            failures.ran_out_of_memory(Timestamp(killed));
            assert_eq!(causes(&failures), [&format!("exited with code 137{text}"), "ran out of memory"]);
            assert_eq!(failures.reported("another container"), []);
            failures.running(Timestamp(100_000).after(EXIT_KEPT), BTreeSet::new());
            assert_eq!(causes(&failures), ["ran out of memory"]);
            failures.running(Timestamp(killed).after(KILL_KEPT), BTreeSet::new());
            assert_eq!(failures.reported(""), []);
        }
    }

    #[test]
    fn the_log_of_a_container_that_stays_unready_is_read_less_and_less_often() {
        let mut failures = Failures::default();
        let mut fails = |second: &u64, probes: &[&str]| {
            failures
                .running(Timestamp(second * 1_000), probes.iter().map(|name| (*name).to_owned()).collect())
        };
        let reads: Vec<u64> = (0..3_600).filter(|second| fails(second, &["write"])).collect();
        assert_eq!((&reads[..4], reads.len()), (&[8, 12, 18, 27][..], 17));
        assert_eq!((3_600..3_700).find(|second| fails(second, &["write", "ping"])), Some(3_608));
    }

    #[test]
    fn a_reload_is_reported_once_it_keeps_failing() {
        let mut failures = Failures::default();
        for _ in 0..RELOADS_FAILED_MIN {
            assert_eq!(failures.reported(""), []);
            failures.reloaded(Some(("users".to_owned(), vec!["ERR".to_owned()])));
        }
        assert_eq!(causes(&failures), ["cannot load its configuration (action `users` fails)"]);
        failures.reloaded(None);
        assert_eq!(failures.reported(""), []);
    }
}
