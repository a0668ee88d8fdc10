//! The disk space of a host: its agent's last stored report, and a history of it. Only in state format 6.

use std::collections::{BTreeMap, VecDeque};

use muster_model::ids::MemberId;
use muster_model::observed::{DiskReport, DiskStop};
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Member, State};

/// What is stored about one host's disk space.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostDisk {
    pub report: DiskReport,
    /// When it was stored.
    pub at: Timestamp,
    /// One entry for each of the report's stops.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stops: BTreeMap<MemberId, StoppedRun>,
    /// Present while a file system is expected to be full within days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<Forecast>,
    pub history: DiskHistory,
}

/// The run of a member that was stopped for disk space. The order for any other run resumes the member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoppedRun {
    /// When the stop was stored.
    pub since: Timestamp,
    /// [`Member::restarts`] at that time.
    pub restarts: u64,
    /// [`super::Rendering::container_hash`] at that time.
    pub container_hash: String,
}

/// The lasting growth of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    /// Its index in [`DiskReport::file_systems`].
    pub file_system: usize,
    /// The length of the periods that were compared.
    pub hours: usize,
    pub bytes_per_day: u64,
}

/// The use of disk space in the last days. The last value of each series is for the hour of [`HostDisk::at`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskHistory {
    /// The used space of each of [`DiskReport::file_systems`].
    pub used: Vec<HourlyLows>,
    pub members: BTreeMap<MemberId, HourlyLows>,
    pub kept: HourlyLows,
    pub copies: HourlyLows,
    pub images: HourlyLows,
    pub foreign: HourlyLows,
}

/// The smallest size in each hour, in MiB, oldest first. Temporary files and rotated logs do not raise it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HourlyLows(pub VecDeque<u64>);

impl State {
    /// Why a member's agent keeps it stopped, and since when. Absent once a restart or a new container is ordered.
    #[must_use]
    pub fn disk_stop(&self, id: MemberId) -> Option<(&DiskStop, Timestamp)> {
        let member: &Member = self.members.get(&id).filter(|member| member.is_planned())?;
        let disk = self.hosts.get(&member.host)?.disk.as_ref()?;
        let (run, rendering) = (disk.stops.get(&id)?, member.rendering.as_ref()?);
        let is_same_run = run.restarts == member.restarts && run.container_hash == rendering.container_hash;
        let stop = disk.report.stopped.iter().find(|stop| stop.member == id && is_same_run)?;
        Some((stop, run.since))
    }
}
