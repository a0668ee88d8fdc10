//! The CPU and memory use of members, as `muster top` shows it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{MemberId, Name, Slot};
use crate::time::Timestamp;

/// One measurement of all selected members.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct TopView {
    /// When it was taken.
    pub at: Timestamp,
    /// The members that should be running, by slot.
    pub members: Vec<MemberUsageView>,
}

/// The use and the limits of one member.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct MemberUsageView {
    /// Its slot.
    pub slot: Slot,
    /// Its number.
    pub member: MemberId,
    /// The name of its host.
    pub host: Name,
    /// Its CPU limit in thousandths of a core, if it has one.
    pub cpu_limit_millis: Option<u32>,
    /// Its memory limit, if it has one.
    pub memory_limit_bytes: Option<u64>,
    /// What it uses.
    pub usage: Option<Usage>,
    /// Why `usage` is absent.
    pub unavailable: Option<UsageUnavailable>,
    /// For a PostgreSQL replica: the WAL that it had not replayed at its last report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_bytes: Option<u64>,
}

/// What a container uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Usage {
    /// Thousandths of a core, averaged over half a second.
    pub cpu_millis: u32,
    /// Memory, without the inactive file cache.
    pub memory_bytes: u64,
}

/// Why a member was not measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UsageUnavailable {
    /// Its container is not running.
    NotRunning,
    /// Its agent is not connected, or did not respond in time.
    NoResponse,
    /// Its agent cannot measure on request.
    AgentTooOld,
    /// Its agent could not read the container's cgroup, or the cause is unknown to this version.
    #[serde(other)]
    NotMeasured,
}
