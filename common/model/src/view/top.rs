//! The CPU, memory and disk use of members, as `muster top` shows it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{MemberId, Name, Slot};
use crate::time::Timestamp;

/// One measurement of all selected members.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct TopView {
    /// When the measurement was taken.
    pub at: Timestamp,
    /// The members that should be running, by slot.
    pub members: Vec<MemberUsageView>,
}

/// The resource usage and limits of one member.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct MemberUsageView {
    /// The slot that the member occupies.
    pub slot: Slot,
    /// The ID of the member.
    pub member: MemberId,
    /// The name of the member's host.
    pub host: Name,
    /// The member's CPU limit in thousandths of a core, if it has one.
    pub cpu_limit_millis: Option<u32>,
    /// The member's memory limit in bytes, if it has one.
    pub memory_limit_bytes: Option<u64>,
    /// The member's measured CPU and memory usage.
    pub usage: Option<Usage>,
    /// Why `usage` is absent.
    pub unavailable: Option<UsageUnavailable>,
    /// For a PostgreSQL replica: the bytes of WAL that it had not replayed at its last report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_bytes: Option<u64>,
    /// The member's disk space at its agent's last report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<super::MemberDiskView>,
}

/// The CPU and memory usage of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Usage {
    /// CPU usage in thousandths of a core, averaged over half a second.
    pub cpu_millis: u32,
    /// Memory usage in bytes, without the inactive file cache.
    pub memory_bytes: u64,
}

/// Why a member was not measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UsageUnavailable {
    /// The member's container is not running.
    NotRunning,
    /// The host's agent is not connected, or did not respond in time.
    NoResponse,
    /// The host's agent is too old to measure on request.
    AgentTooOld,
    /// The agent could not read the container's cgroup, or the cause is unknown to this version.
    #[serde(other)]
    NotMeasured,
}
