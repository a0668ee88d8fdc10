//! Finds the OOM kills that Docker does not report.
//!
//! With cgroup v2, systemd removes the cgroup of a container whose last process was killed, often before containerd has read
//! its counter. The counter of the slice above it remains. A wrong attribution only causes a warning.

use std::time::{Duration, Instant};

use super::Change;

const COUNTERS: &str = "/sys/fs/cgroup/system.slice/memory.events";
/// The longest time from a kill to Docker's report of the exit.
const DELAY_MAX: Duration = Duration::from_secs(10);
const KILLED: i64 = 137;

#[derive(Default)]
pub struct OomKills {
    count: Option<u64>,
    /// When a kill was noticed that no event has explained.
    unexplained: Option<Instant>,
}

impl OomKills {
    /// To be called every few seconds, and before each event.
    pub fn read(&mut self) {
        let text = std::fs::read_to_string(COUNTERS).unwrap_or_default();
        let count = text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok());
        if std::mem::replace(&mut self.count, count).is_some_and(|before| count > Some(before)) {
            self.unexplained = Some(Instant::now());
        }
    }

    /// The event that should have preceded this one.
    pub fn missing_before(&mut self, change: &Change) -> Option<Change> {
        let is_explanation = matches!(change, Change::OutOfMemory { .. } | Change::Died { code: KILLED, .. });
        self.unexplained.take_if(|_| is_explanation).filter(|at| at.elapsed() < DELAY_MAX)?;
        let Change::Died { container, .. } = change else { return None };
        Some(Change::OutOfMemory { container: container.clone() })
    }
}
