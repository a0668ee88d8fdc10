//! A service that has one member on every host.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The host coverage of a service that runs one member on every host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct PerHostView {
    /// The number of hosts that should run a member.
    pub hosts: u32,
    /// Whether some hosts are down or in maintenance, while the members on all others are ready.
    pub awaits_hosts: bool,
}
