//! Node settings and their presets. Must not read files or the environment.

use std::sync::Arc;
use std::time::Duration;

use crate::disk::Disk;
use crate::error::StartError;
use crate::types::NodeId;

/// Returns milliseconds since the epoch; the leader timestamps proposals with it. Tests substitute a fake clock.
pub type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// Election and heartbeat timing. A failed leader is replaced after about one to two times `election_max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timings {
    /// The heartbeat interval. It is also each heartbeat's timeout, so it must exceed the round-trip time.
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
    /// Deadline of a whole snapshot transfer.
    pub snapshot: Duration,
}

impl Timings {
    /// One data centre: a new leader within about a second.
    pub const LAN: Self = Self::of(80, 250, 500, 60);
    /// Rented hosts with up to 30 ms between them.
    pub const VPS: Self = Self::of(100, 300, 600, 120);
    /// Across regions, up to 150 ms: a new leader within about two seconds.
    pub const WAN: Self = Self::of(200, 600, 1200, 300);

    const fn of(heartbeat: u64, min: u64, max: u64, snapshot_secs: u64) -> Self {
        Self {
            heartbeat: Duration::from_millis(heartbeat),
            election_min: Duration::from_millis(min),
            election_max: Duration::from_millis(max),
            snapshot: Duration::from_secs(snapshot_secs),
        }
    }

    /// Deadline of one append; longer than a heartbeat, since it may wait for a slow disk.
    pub(crate) fn append(&self) -> Duration {
        self.election_max * 2
    }

    /// Deadline of dialling including Hello.
    pub(crate) fn dial(&self) -> Duration {
        self.election_max * 2
    }
}

/// Snapshot triggers: `entries`, `bytes` or `interval`, whichever is reached first. `entries` applies only once
/// `min_interval` has passed since the last snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotPolicy {
    /// Entries since the last snapshot.
    pub entries: u64,
    /// The limit on bytes of entries in memory. Half of it triggers a snapshot; above it, the oldest entries that a
    /// snapshot covers are purged.
    pub bytes: u64,
    /// Age of the last snapshot, if anything was applied since.
    pub interval: Duration,
    pub min_interval: Duration,
    /// Entries retained although a snapshot covers them, so that a briefly absent follower can catch up from the log.
    pub keep: u64,
}

impl Default for SnapshotPolicy {
    fn default() -> Self {
        Self {
            entries: 5000,
            bytes: 4 << 20,
            interval: Duration::from_secs(600),
            min_interval: Duration::from_secs(10),
            keep: 500,
        }
    }
}

/// The configuration of one node.
#[derive(Clone)]
pub struct Config {
    pub node_id: NodeId,
    /// Identifies one incarnation of one platform: messages and snapshots of any other are refused.
    pub platform: String,
    /// Usually [`OsDisk`](crate::OsDisk), opened on a directory of its own.
    pub disk: Arc<dyn Disk>,
    pub timings: Timings,
    pub snapshots: SnapshotPolicy,
    /// True when this node was a member before; then an empty directory is refused.
    pub expect_existing: bool,
}

impl Config {
    pub(crate) fn raft(&self) -> Result<openraft::Config, StartError> {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let config = openraft::Config {
            cluster_name: self.platform.clone(),
            heartbeat_interval: ms(self.timings.heartbeat),
            election_timeout_min: ms(self.timings.election_min),
            election_timeout_max: ms(self.timings.election_max),
            install_snapshot_timeout: ms(self.timings.snapshot),
            max_payload_entries: 256,
            max_append_entries: Some(256),
            // `upkeep` triggers snapshots, because it also considers age and size.
            snapshot_policy: openraft::SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: self.snapshots.keep,
            api_channel_size: Some(1024),
            enable_pre_vote: Some(true),
            // Applied state is not durable, so a restarted leader must win an election first. `Core::is_ready_leader`
            // also relies on this: in a restored term, it would mistake an old entry for proof of having caught up.
            enable_leader_restore: Some(false),
            // A follower whose host was restored from a snapshot would otherwise get no entries until the next election.
            allow_log_reversion: Some(true),
            ..openraft::Config::default()
        };
        config.validate().map_err(|error| StartError::Config(error.to_string()))
    }
}
