//! The persisted record of a fault that is in effect.

use std::path::PathBuf;

use muster_model::plan::{Partition, Task, TaskKind};
use muster_model::time::{Millis, Timestamp};
use serde::{Deserialize, Serialize};

/// The maximum duration of a fault, regardless of the request and of clock changes.
pub const FAULT_DURATION_MAX: Millis = Millis(600_000);

/// A fault that has not been reverted yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveFault {
    pub since: Timestamp,
    /// When it is reverted.
    pub until: Timestamp,
    pub what: FaultKind,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    /// All processes of a container are suspended.
    Frozen {
        /// The cgroup's freezer control file.
        switch: PathBuf,
    },
    /// An emulated power loss: members are killed and isolated, and the agent suspends its session.
    Dark,
    /// The host is partitioned. The rules expire in the kernel, so the agent only removes their table.
    Partition(Partition),
}

impl ActiveFault {
    /// Whether the fault suspends the session. That waits until the task has left the plan's `tasks`, which shows that the
    /// coordinator has its result.
    #[must_use]
    pub fn silences(&self, now: Timestamp, tasks: &[Task]) -> bool {
        self.what == FaultKind::Dark && !kills_host(tasks) && (self.since..self.until).contains(&now)
    }
}

fn kills_host(tasks: &[Task]) -> bool {
    tasks.iter().any(|task| matches!(task.what, TaskKind::KillHost { .. }))
}

/// Whether a `kill-host` fault is requested or active. Its task marks the target member as busy before the fault is recorded.
#[must_use]
pub fn emulates_power_loss(faults: &[ActiveFault], now: Timestamp, tasks: &[Task]) -> bool {
    kills_host(tasks) || faults.iter().any(|fault| fault.silences(now, tasks))
}

#[cfg(test)]
mod tests {
    use muster_model::ids::{MemberId, TaskId};

    use super::*;

    const DARK: ActiveFault =
        ActiveFault { since: Timestamp(5_000), until: Timestamp(35_000), what: FaultKind::Dark };

    #[test]
    fn an_emulated_power_loss_suspends_the_session_for_its_duration() {
        let silent = [4_999, 5_000, 34_999, 35_000].map(|now| DARK.silences(Timestamp(now), &[]));
        assert_eq!(silent, [false, true, true, false]);
        let frozen = ActiveFault { what: FaultKind::Frozen { switch: PathBuf::new() }, ..DARK };
        assert!(!frozen.silences(Timestamp(10_000), &[]));
    }

    /// On a busy host the kills can outlast a fixed delay, and the drill would never receive the result.
    #[test]
    fn the_session_continues_until_the_result_is_delivered() {
        let task = |what| Task { id: TaskId(1), member: MemberId(1), guard: None, what, timeout_ms: 30_000 };
        assert!(!DARK.silences(Timestamp(20_000), &[task(TaskKind::KillHost { for_ms: 30_000 })]));
        assert!(DARK.silences(Timestamp(20_000), &[task(TaskKind::Kill { hold_ms: 0 })]));
        let before_the_fault = |what| emulates_power_loss(&[], Timestamp(4_000), &[task(what)]);
        assert!(before_the_fault(TaskKind::KillHost { for_ms: 30_000 }));
        assert!(!before_the_fault(TaskKind::Kill { hold_ms: 0 }));
    }
}
