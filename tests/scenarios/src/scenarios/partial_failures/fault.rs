//! The faults of one host, injected from outside of Muster.

use std::time::Duration;

use anyhow::{Context, Result};
use muster_testbed::{Host, Testbed};

use crate::platform::exec;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Fault {
    PowerLoss,
    MeshCut,
    ProcessHung,
    DiskStalled,
    DiskFailing,
}

impl Fault {
    /// The target for the longest gap in writes.
    pub const fn target(self) -> Duration {
        Duration::from_secs(match self {
            Self::PowerLoss => 7,
            Self::MeshCut => 10,
            Self::ProcessHung | Self::DiskStalled | Self::DiskFailing => 20,
        })
    }

    /// The condition that the status must show for the host.
    pub const fn condition(self) -> Option<&'static str> {
        match self {
            Self::PowerLoss | Self::ProcessHung => None,
            Self::MeshCut => Some("mesh-unreachable"),
            Self::DiskStalled => Some("disk-stalled"),
            Self::DiskFailing => Some("disk-failing"),
        }
    }

    /// `processes` are those that hang.
    pub fn inject(self, testbed: &Testbed, host: &Host, processes: &[String]) -> Result<()> {
        match self {
            Self::PowerLoss => host.kill(),
            Self::MeshCut => testbed.filter(&format!("ip saddr {} udp dport 51820", host.address())),
            Self::ProcessHung => {
                // A session's process may have exited since it was listed.
                let script = format!(
                    "for id in {}; do kill -STOP $id || [ ! -e /proc/$id ] || exit; done",
                    processes.join(" ")
                );
                exec(host, &["sh", "-c", &script]).map(drop)
            }
            Self::DiskStalled => host.stall_disk(true),
            Self::DiskFailing => host.fail_disk(),
        }
    }

    /// A hung process is left to Muster.
    pub fn end(self, testbed: &Testbed, host: &Host) -> Result<()> {
        match self {
            Self::PowerLoss => host.start(),
            Self::MeshCut => testbed.heal(),
            Self::ProcessHung => Ok(()),
            Self::DiskStalled => host.stall_disk(false),
            // A file system whose journal was aborted must be mounted again.
            Self::DiskFailing => host.kill().and_then(|()| host.start()),
        }
    }
}

/// The ids of all processes with this name in a container.
pub fn processes(host: &Host, container: &str, program: &str) -> Result<Vec<String>> {
    let list = host.docker(&["top", container, "-o", "pid,comm"], Duration::from_secs(30))?;
    let found =
        list.lines().filter_map(|line| line.trim().strip_suffix(program)).map(|pid| pid.trim().to_owned());
    Some(found.collect::<Vec<_>>())
        .filter(|found| !found.is_empty())
        .with_context(|| format!("no {program} in {list}"))
}
