//! What uses a host's disk space, and what its agent did to protect the rest.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::MemberId;
use crate::time::Timestamp;

/// The disk space of one host. All sizes are rounded, so that the report changes rarely.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct DiskReport {
    /// The file system of the agent's state directory, then that of Docker's root if it is another one.
    pub file_systems: Vec<FileSystem>,
    /// The members that have been measured, in the order of their IDs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<MemberSpace>,
    /// What else uses the file systems.
    #[serde(default)]
    pub other: OtherSpace,
    /// The members that the agent has stopped. Their containers are reported as [`super::Refusal::DiskFull`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopped: Vec<DiskStop>,
    /// The members of [`crate::plan::Class::Engine`] that must not grow any further.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outgrowing: Vec<MemberId>,
}

/// A file system that members write to.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct FileSystem {
    /// The agent's state directory or Docker's root.
    pub path: String,
    /// Its size, without the blocks that are reserved for root.
    pub bytes: u64,
    /// The bytes that are available to users other than root.
    pub free: u64,
    /// Whatever grows while less than this is free is stopped. A fast writer is stopped earlier.
    pub reserve: u64,
    /// The share of the inodes that is in use.
    pub inodes_percent: u8,
}

/// The disk space of one member, in bytes.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct MemberSpace {
    pub member: MemberId,
    /// Its volumes, and the files that it has deleted but still holds open.
    pub volumes: u64,
    /// Its container's writable layer.
    pub layer: u64,
    /// Its container's log files.
    pub logs: u64,
    /// Its recent growth in bytes per second; 0 if it is constant or shrinks.
    pub rate: u64,
}

impl MemberSpace {
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.volumes.saturating_add(self.layer).saturating_add(self.logs)
    }
}

/// The disk space that belongs to no member, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct OtherSpace {
    /// The data of removed members.
    pub kept: u64,
    /// Standby copies and the temporary files of their transfers.
    pub copies: u64,
    /// Images and the build cache.
    pub images: u64,
    /// The rest: the operating system, and files that are not Muster's.
    pub foreign: u64,
}

/// A member that its agent has stopped for disk space.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct DiskStop {
    pub member: MemberId,
    pub cause: DiskStopCause,
    /// When it was stopped, by the host's clock.
    pub at: Timestamp,
    /// Its size at that time.
    pub bytes: u64,
    /// Its growth per second at that time: in files for [`DiskStopCause::Inodes`], and otherwise in bytes.
    pub rate: u64,
}

/// Why a member was stopped for disk space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskStopCause {
    /// It grew while the disk was running out of inodes.
    Inodes,
    /// It grew beyond [`crate::plan::MemberPlan::disk_limit`].
    Limit,
    /// It grew while the disk was running out of space. Also stands for a cause that only a newer version knows.
    #[serde(other)]
    Space,
}
