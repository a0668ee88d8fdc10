//! A service that has one member on every host.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How far such a service covers its hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct PerHostView {
    /// The number of hosts that should run a member.
    pub hosts: u32,
    /// Some of them are down or in maintenance, and the members on all others are ready.
    pub awaits_hosts: bool,
}
