//! The faults of the failover benchmark, injected from outside of Muster.

use std::thread::sleep;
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
    /// For ten seconds, the host runs only a fifth of each second.
    HostSlow,
    /// All hosts lose the network for [`OUTAGE`].
    SharedOutage,
}

/// Longer than the detection timeout, and than Patroni's retries.
const OUTAGE: Duration = Duration::from_secs(20);

impl Fault {
    /// The condition that the status must show for the host.
    pub const fn condition(self) -> Option<&'static str> {
        match self {
            Self::PowerLoss | Self::ProcessHung | Self::HostSlow | Self::SharedOutage => None,
            Self::MeshCut => Some("mesh-unreachable"),
            Self::DiskStalled => Some("disk-stalled"),
            Self::DiskFailing => Some("disk-failing"),
        }
    }

    /// `processes` are those that hang. A slow period and a shared outage have ended when this returns.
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
            Self::HostSlow => (0..10).try_for_each(|_| {
                host.pause()?;
                sleep(Duration::from_millis(800));
                host.resume()?;
                sleep(Duration::from_millis(200));
                Ok(())
            }),
            Self::SharedOutage => {
                testbed.hosts()?.iter().try_for_each(|host| testbed.isolate(host))?;
                sleep(OUTAGE);
                testbed.heal()
            }
        }
    }

    /// A hung process is left to Muster.
    pub fn end(self, testbed: &Testbed, host: &Host) -> Result<()> {
        match self {
            Self::PowerLoss => host.start(),
            Self::MeshCut => testbed.heal(),
            Self::ProcessHung | Self::HostSlow | Self::SharedOutage => Ok(()),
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
