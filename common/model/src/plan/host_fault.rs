//! Faults that a drill injects into a host's network or systemd units.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::time::Millis;

/// The agent feature that runs [`super::TaskKind::HostFault`].
pub const HOST_FAULTS_FEATURE: &str = "host-faults";
/// The agent feature that ends [`HostFault::StallDisk`] without PID 1. An older agent can leave the disk frozen.
pub const DISK_THAW_FEATURE: &str = "disk-thaw";

/// A fault starts this long after its task, so that the task's result is committed first.
pub const HOST_FAULT_DELAY: Millis = Millis::seconds(2);

/// A fault that the kernel or a transient unit reverts, whether or not the agent runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostFault {
    /// Drops the traffic of the mesh and the control plane.
    Partition(Partition),
    /// Stops the Docker daemon.
    StopDocker,
    /// Stops the agent.
    StopAgent,
    /// Kills the host's coordinator and keeps it stopped.
    KillCoordinator,
    /// Suspends the member's process that listens on its first port. Needs [`super::PARTIAL_FAILURES_FEATURE`], like the following.
    HangProcess,
    /// Suspends all writes to the file system of the members' data.
    StallDisk,
    /// Drops a share of the packets that arrive through the mesh.
    LosePackets,
}

/// The traffic that a partition drops besides that of the mesh.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// Only incoming packets are dropped.
    pub one_way: bool,
    /// The coordinators on other hosts.
    pub coordinators: Vec<SocketAddr>,
    /// The ports of the coordinators on this host.
    pub local_ports: Vec<u16>,
}
