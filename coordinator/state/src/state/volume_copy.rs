//! The copy of a member's volumes on another host (ADR 50). Only in state format 4.

use std::collections::BTreeSet;

use muster_model::ids::{HostId, MemberId};
use muster_model::plan::{CopyStage, Received, Sent};
use muster_model::time::{Millis, Timestamp};
use serde::{Deserialize, Serialize};

/// A standby, or the target of a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeCopy {
    /// The host that has it. The member's resources are reserved there.
    pub host: HostId,
    /// When that host was chosen.
    pub since: Timestamp,
    /// What it is being used for.
    pub stage: CopyStage,
    /// The sender's last report.
    pub sent: Sent,
    /// The receiver's last report.
    pub received: Received,
    /// The instant that it shows, by the log's clock.
    pub as_of: Option<Timestamp>,
    /// Absent without automatic failover.
    pub lease: Option<CopyLease>,
    /// In [`CopyStage::Fencing`], if the member's host can still be reached. Only in state format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_pass: Option<LastPass>,
    /// The copy on the previous host, which is kept until this one is complete and that host can delete it. Only in state format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Box<Self>>,
}

impl VolumeCopy {
    /// One without data.
    #[must_use]
    pub fn new(host: HostId, since: Timestamp) -> Self {
        let (sent, received) = Default::default();
        Self {
            host,
            since,
            stage: CopyStage::Standby,
            sent,
            received,
            as_of: None,
            lease: None,
            last_pass: None,
            previous: None,
        }
    }

    /// The stage as the member's host sees it.
    #[must_use]
    pub fn ordered_stage(&self) -> CopyStage {
        self.last_pass.map_or(self.stage, |pass| CopyStage::Sealing(pass.seal))
    }

    /// Whether it has everything that the stopped member wrote.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.received.stamp.and_then(|stamp| stamp.seal).map(CopyStage::Sealing) == Some(self.ordered_stage())
    }
}

/// The attempt to stop a member on an impaired host and copy its last changes, while it is being fenced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastPass {
    /// See [`CopyStage::Sealing`].
    pub seal: u64,
    /// When it was ordered.
    pub since: Timestamp,
    /// The counter of the host's plan at that time.
    pub plan_counter: u64,
    /// The host has stored a later plan, so its disk works.
    pub is_accepted: bool,
}

/// See [`muster_model::plan::Lease`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyLease {
    /// The log index at which it was decided.
    pub epoch: u64,
    /// How long a renewal lasts.
    pub term: Millis,
    /// The hosts that renew it.
    pub grantors: BTreeSet<HostId>,
    /// The member's host has confirmed these grantors and this term.
    pub enforced: bool,
    /// The grantors that have confirmed its expiry.
    pub expired: BTreeSet<HostId>,
}

/// The volumes that a planned move left on the old host, after a sealed pass had copied them (ADR 60).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Superseded {
    /// The member that they belonged to.
    pub member: MemberId,
    /// Its host.
    pub host: HostId,
    /// See [`CopyStage::Sealing`].
    pub seal: u64,
    /// When its successor was placed.
    pub at: Timestamp,
}
