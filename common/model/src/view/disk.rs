//! The disk space of members and hosts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::labels::size;
use crate::ids::Name;
use crate::observed::{DiskStopCause, FileSystem};
use crate::time::Millis;

/// The disk space of one member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct MemberDiskView {
    /// The size of the member's volumes, its container's writable layer and its log, in bytes.
    pub bytes: u64,
    /// The part of `bytes` that is in volumes.
    pub volume_bytes: u64,
    /// The value of `resources.disk`, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit_bytes: Option<u64>,
    /// How fast the member grows.
    #[serde(flatten)]
    pub growth: DiskGrowth,
    /// Why the agent keeps the member stopped, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<DiskStopCause>,
}

/// How fast the use of disk space grows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct DiskGrowth {
    /// The growth in the last minutes, in bytes per second. It is measured only for members.
    pub bytes_per_second: u64,
    /// The lasting growth in bytes per day, without single imports and temporary files; absent in the first hours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_day: Option<u64>,
}

impl DiskGrowth {
    /// From this rate on, the growth of the last minutes is shown in place of the lasting one.
    pub const FAST: u64 = 1 << 20;

    /// Such as `+1.5 GiB/day`; absent without known growth.
    #[must_use]
    pub fn label(self) -> Option<String> {
        match self.bytes_per_second {
            rate @ Self::FAST.. => Some(format!("+{}/s", size(rate))),
            _ => self.bytes_per_day.filter(|bytes| *bytes > 0).map(|bytes| format!("+{}/day", size(bytes))),
        }
    }

    /// A size, followed by this growth.
    #[must_use]
    pub fn after(self, bytes: u64) -> String {
        self.label().map_or_else(|| size(bytes), |growth| format!("{} ({growth})", size(bytes)))
    }
}

/// The disk space of one host.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct HostDiskView {
    /// The file system of the agent's state directory, then that of Docker's root if it is another one.
    pub file_systems: Vec<FileSystem>,
    /// What uses the space, largest first.
    pub consumers: Vec<DiskConsumer>,
    /// The time until only the reserve is left, in milliseconds, if that is expected within days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_in_ms: Option<Millis>,
}

/// A service, or something else that uses a host's disk space.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct DiskConsumer {
    /// What the space is used for.
    pub category: DiskCategory,
    /// The service, whose child services are included.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Name>,
    /// The size in bytes.
    pub bytes: u64,
    /// How fast it grows.
    #[serde(flatten)]
    pub growth: DiskGrowth,
}

/// What disk space is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskCategory {
    /// The members of a service.
    Service,
    /// The data of removed members.
    Kept,
    /// The standby copies of other hosts' volumes.
    Copies,
    /// Images and the build cache.
    Images,
    /// The operating system, and files that are not Muster's.
    #[serde(other)]
    Other,
}

impl DiskCategory {
    /// Its name in JSON and in metrics.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Kept => "kept",
            Self::Copies => "copies",
            Self::Images => "images",
            Self::Other => "other",
        }
    }
}

impl DiskConsumer {
    /// Its name for people.
    #[must_use]
    pub fn title(&self) -> &str {
        match self.category {
            DiskCategory::Service => self.service.as_ref().map_or("a service", Name::as_str),
            DiskCategory::Kept => "kept data",
            DiskCategory::Copies => "standby copies",
            DiskCategory::Images => "images",
            DiskCategory::Other => "files outside Muster",
        }
    }
}
