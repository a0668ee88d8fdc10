//! Replacing the data of a service: what a restore asks for, its steps, and its changes to the state (ADR 46).

use std::sync::Arc;

use muster_model::backup::Source;
use muster_model::ids::{HostId, LogIndex, MemberId, Name};
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::KeptReason;
use serde::{Deserialize, Serialize};

use super::{Operation, OperationKind, State, Step};

/// Record of a service: `true` while a restore has left it with only a part of its data. A kept set retains it.
pub const INCOMPLETE_DATA: &str = "incomplete-data";

impl State {
    /// Whether a restore has left a service with only a part of its data, and no operator has accepted that.
    #[must_use]
    pub fn is_incomplete(&self, root: &Name) -> bool {
        self.services
            .get(root)
            .and_then(|row| row.records.get(INCOMPLETE_DATA))
            .is_some_and(|it| it == "true")
    }
}

/// What a restore was asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreSpec {
    /// The backup and the state to reach.
    pub source: Source,
    /// The service was added for this restore, and is removed again if staging fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub created: bool,
    /// The hosts that were down at the request, and that the operator confirmed to be powered off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<HostId>,
}

/// A service that is added to the spec together with the operation that gives it its data.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Addition {
    pub service: Name,
    /// The validated spec that contains it.
    pub spec: Arc<PlatformSpec>,
    /// The index at which the present spec was read.
    pub at: LogIndex,
    /// It is created stopped.
    pub stopped: bool,
    /// A restore or a recall.
    pub kind: OperationKind,
}

/// The steps of a restore or a recall, and the last steps of a major upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SwapStep {
    /// Workers restore into their own volumes while the service runs.
    Stage {
        /// The kind's procedures, such as a failover, may run meanwhile.
        repairs: bool,
    },
    /// Stops the members.
    Stop {
        /// Hosts whose members count as stopped, because an operator confirmed it.
        lost: Vec<HostId>,
    },
    /// Paused for that confirmation.
    Confirm {
        /// The hosts that it covers.
        lost: Vec<HostId>,
    },
    /// The old data is a kept set. Waits until its members are gone, then places their successors.
    Replace {
        /// The staged volumes.
        staged: Vec<Staged>,
    },
    /// Waits until the service is healthy.
    Start,
    /// The worker writes the staged data into the new service.
    Load,
}

impl SwapStep {
    /// Whether the service's data has been replaced, so that cancelling no longer leaves everything as it was.
    #[must_use]
    pub const fn is_committed(&self) -> bool {
        matches!(self, Self::Replace { .. } | Self::Start | Self::Load)
    }
}

impl Operation {
    /// The swap step of a running operation, also while a procedure interrupts it.
    #[must_use]
    pub fn swap_step(&self) -> Option<&SwapStep> {
        let step = match &self.step {
            Step::Procedure { then, .. } => &**then,
            step => step,
        };
        match step {
            Step::Swap(step) if self.outcome.is_none() => Some(step),
            _ => None,
        }
    }
}

/// The volumes of a retired worker, which a new member inherits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staged {
    /// The slot of the new member.
    pub slot: u32,
    /// The worker.
    pub member: MemberId,
    pub host: HostId,
}

/// A change to a service and its children.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SwapChange {
    /// Records the present data as a kept set, if there is any.
    Keep {
        /// The number of the set.
        set: u64,
        reason: KeptReason,
    },
    /// Holds the service and forgets that it was bootstrapped. Its members with data must be retired, and known to have stopped.
    Reset {
        /// Its spec from now on, also in the platform's spec.
        spec: Option<Arc<ServiceSpec>>,
    },
    /// The member takes over the volumes of a retired one on the same host.
    Inherit {
        /// The new member.
        member: MemberId,
        /// The retired one.
        from: MemberId,
    },
    /// Ends the hold, and lets stopped members start.
    Release,
    /// Restores the rows of a kept set, with its members stopped, and forgets the set.
    Return { set: u64 },
    /// Removes a held service from the platform and its spec.
    Abandon {
        /// Also delete its secrets.
        destroy: bool,
    },
    /// Withdraws the removal of a worker service whose last member is on a host that is down.
    Reuse,
}
