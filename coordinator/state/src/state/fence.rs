//! The fence around a service's members on a lost host, while their primary role moves to another host.

use std::collections::BTreeMap;

use muster_model::ids::{HostId, MemberId, TaskId};
use muster_model::observed::TaskOutcome;
use muster_model::reason::Reason;
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::command::TaskDraft;
use crate::model::observed::Observed;

/// How far a fence is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FenceStage {
    /// A precondition does not hold. There is no fence, but there may be one later.
    Declined,
    /// The other hosts load the fence. It can still be lifted without consequences.
    Isolating,
    /// The kind's tasks run.
    Promoting,
    /// The role may have moved, so the fence stays until the old primaries are confirmed to have stopped.
    Holding,
    /// The attempt had no effect. There is no fence, and no other attempt during this outage.
    Abandoned,
}

/// One service's fence for one host. Only in state format 3.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Fence {
    pub stage: FenceStage,
    /// When that stage began.
    pub since: Timestamp,
    /// The members whose addresses the other hosts refuse, including those of child services.
    pub members: Vec<MemberId>,
    /// The old primaries, with their last observations.
    pub primaries: BTreeMap<MemberId, Observed>,
    /// While holding: the restart count at which each old primary has a new container.
    pub restarts: BTreeMap<MemberId, u64>,
    /// The label of the latest task, and the task.
    pub asked: Option<(String, TaskId)>,
    /// The outcomes of earlier tasks by label, oldest first.
    pub answers: Vec<(String, TaskOutcome)>,
}

impl Fence {
    /// One without members.
    #[must_use]
    pub const fn empty(stage: FenceStage, since: Timestamp) -> Self {
        Self {
            stage,
            since,
            members: Vec::new(),
            primaries: BTreeMap::new(),
            restarts: BTreeMap::new(),
            asked: None,
            answers: Vec::new(),
        }
    }
}

/// The course of a service's latest fence, for reports.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FenceTimes {
    /// The lost host.
    pub host: HostId,
    /// When it counted as lost; until then, when it went down.
    pub lost_at: Timestamp,
    /// When all awaited hosts had confirmed the fence, and the promotion began.
    pub isolated_at: Option<Timestamp>,
    /// Why the failover was left to the engine.
    pub fallback: Option<Reason>,
}

/// A change to a [`Fence`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FenceChange {
    /// The other hosts are to refuse these members.
    Isolate {
        /// See [`Fence::members`].
        members: Vec<MemberId>,
        /// Those of them that were primaries.
        primaries: Vec<MemberId>,
    },
    /// The fence is confirmed.
    Promote,
    /// The kind's next task.
    Task {
        /// Identifies its outcome.
        label: String,
        task: Box<TaskDraft>,
    },
    /// The old primaries are to restart.
    Hold {
        /// Why it is not known whether the role has moved.
        uncertain: Option<Reason>,
    },
    /// The failover is left to the engine.
    FallBack {
        reason: Reason,
        /// There is no other attempt during this outage.
        abandon: bool,
    },
    /// The fence ends.
    Lift,
}
