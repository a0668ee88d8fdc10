//! A major upgrade of a database: what was requested, and its steps up to the swap.

use muster_model::backup::Source;
use muster_model::ids::MemberId;
use muster_model::reason::Reason;
use serde::{Deserialize, Serialize};

/// Record of a service: its last successful [`Rehearsal`], as JSON.
pub const REHEARSAL: &str = "upgrade-rehearsal";
/// Record of a service: the image of another major version that a rolling update may bring.
pub const UPGRADE_IMAGE: &str = "upgrade-image";

/// What an upgrade was asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeSpec {
    /// The name of the new version.
    pub to: String,
    /// End after the rehearsal.
    pub rehearse: bool,
}

/// The steps of an upgrade. The service serves until [`Self::Stop`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpgradeStep {
    /// Waits for a backup.
    Backup,
    /// A worker restores that backup and upgrades the copy.
    Rehearse {
        /// The backup.
        source: Source,
    },
    /// Starts a worker beside the primary, so that its image is there before the pause begins.
    Prepare {
        /// The primary; absent until one is known.
        primary: Option<MemberId>,
    },
    /// Stops the proxies, then the other members, then the primary.
    Stop { primary: MemberId },
    /// The worker copies the primary's data and upgrades the copy.
    Convert {
        /// The stopped primary.
        primary: MemberId,
    },
    /// After a failure, starts the primary before the others, so that none of them takes its role.
    Resume {
        /// The stopped primary.
        primary: MemberId,
        /// The failure.
        why: Reason,
    },
}

impl UpgradeStep {
    /// Whether no member has been stopped, so that failovers and other procedures must still run.
    #[must_use]
    pub const fn is_serving(&self) -> bool {
        matches!(self, Self::Backup | Self::Rehearse { .. } | Self::Prepare { .. })
    }
}

/// The result of a rehearsal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsal {
    /// The name of the new version.
    pub to: String,
    /// How long copying and upgrading took.
    pub upgrade_ms: u64,
    /// The size of the data.
    pub bytes: u64,
}
