//! What a backup container is told to do.

use serde::{Deserialize, Serialize};

use crate::ids::Name;
use crate::time::Timestamp;

/// The part of a backup container's input that depends on the state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Assignment {
    /// The lineage that it writes to. Without one, it must not write to the repository.
    pub lineage: Option<String>,
    /// Its current order. It stays here until the coordinator has recorded the result.
    pub order: Option<Order>,
    /// When the running restore of a live lineage began. The source's containers archive their log up to this instant at
    /// once, and the restore waits for that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flush: Option<Timestamp>,
}

/// A piece of work. It is started again if the container restarts before it ends, and stopped if it is withdrawn.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// Identifies it in reports. [`Work`] can change under the same number without a restart.
    pub number: u64,
    pub work: Work,
}

/// The kinds of work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "action")]
pub enum Work {
    /// Take a backup, then expire old ones.
    Backup {
        /// A full backup, even if a differential one would do.
        full: bool,
        /// What was written before this time need not be restorable any more.
        expire_before: Timestamp,
        /// The ids of backups that must not expire.
        keep: Vec<String>,
        /// The app has stopped, after [`super::OrderState::AwaitingStop`].
        stopped: bool,
    },
    /// Stage the data of a clone. It is no option of `Stage`, which an earlier image would ignore, leaving the data unmasked.
    Clone {
        /// What to restore.
        source: Source,
        /// SQL scripts by database.
        mask: std::collections::BTreeMap<String, String>,
    },
    /// Restore, and serve the data to a rehearsal's jobs from [`super::OrderState::AwaitingStop`] on.
    Serve {
        /// What to restore.
        source: Source,
    },
    /// Restore into the container's own volumes and check the result. Verification and restores both start with this.
    Stage {
        /// What to restore.
        source: Source,
        /// Also run the checks that read all data.
        thorough: bool,
        /// Then upgrade the copy to this engine version, as a rehearsal.
        upgrade_to: Option<String>,
    },
    /// Write what was staged into the new, running service. Only for engines that are restored through their protocol.
    Load {
        /// As in the preceding [`Self::Stage`], with the backup that it chose.
        source: Source,
    },
    /// Copy the data of the stopped member that is mounted under `/source`, and upgrade the copy.
    Upgrade {
        /// The new engine version.
        to: String,
    },
}

/// Selects what to restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The service that was backed up.
    pub service: Name,
    pub lineage: String,
    /// The backup to start from. Absent: the newest one that suits `target`.
    pub backup: Option<String>,
    /// The state to reach.
    pub target: Target,
}

/// The state that a restore reaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// The newest state in the repository, including archived logs.
    Latest,
    /// The end of the backup.
    Backup,
    /// This instant, or the last backup before it if the engine archives no log.
    Time(Timestamp),
}
