//! When an agent restarts a container that runs but does not work.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Predicate, StopSpec};

/// Announced by agents that have a [`Watchdog`], follow an [`super::Election`], check their disk, and inject the faults of 0.3.
pub const PARTIAL_FAILURES_FEATURE: &str = "partial-failures";

/// A member's watchdog. It is not part of the rendering, so it never re-creates a container.
#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize, Deserialize)]
pub struct Watchdog {
    /// Probes, each with the answer of a responsive member. The member is suspect while one of them differs.
    pub probes: Vec<(String, Predicate)>,
    /// Kills a suspect member that is provably hung.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hung: Option<Hung>,
    /// Stops a suspect member that was responsive before, whatever the cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unready: Option<Unready>,
}

/// A member is hung if one of its processes is suspended, or if it is idle and its server ignores new connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Hung {
    /// The server's port.
    pub port: u16,
    /// How long that must last.
    pub after_ms: u64,
}

/// The limit for a failing probe. It applies only while the agent is connected to a coordinator, which withdraws it if
/// the member depends on a service that is down.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Unready {
    /// How long the probe must fail.
    pub after_ms: u64,
    /// How the container is stopped.
    pub stop: StopSpec,
}
