//! Faults of a host whose agent may still send heartbeats.

use serde::{Deserialize, Serialize};

/// Why a running host cannot do its work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Impairment {
    /// Writes to its disk do not complete.
    DiskStalled,
    /// Writes to its disk fail: it is full, read-only or defective.
    DiskFailing,
    /// No other host reaches it through the mesh.
    MeshUnreachable,
    /// Its links to all other hosts lose many packets.
    LossyNetwork,
}

impl Impairment {
    /// The code of its [`super::Condition`].
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::DiskStalled => "disk-stalled",
            Self::DiskFailing => "disk-failing",
            Self::MeshUnreachable => "mesh-unreachable",
            Self::LossyNetwork => "lossy-network",
        }
    }

    /// A clause about the host.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::DiskStalled => "its disk is stalled",
            Self::DiskFailing => "its disk rejects writes",
            Self::MeshUnreachable => "no other host reaches it through the mesh",
            Self::LossyNetwork => "its links to all other hosts lose packets",
        }
    }

    /// Whether only the host's own agent can observe it.
    #[must_use]
    pub const fn is_of_disk(self) -> bool {
        matches!(self, Self::DiskStalled | Self::DiskFailing)
    }
}
