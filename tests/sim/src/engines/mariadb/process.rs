//! The volatile state of one modelled MariaDB process.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use muster_model::ids::MemberId;
use serde_json::Value;

use super::rows::Row;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Initializes the first database.
    Initializing {
        until: u64,
    },
    /// Bootstraps a cluster from its data. `by_mark` if a bootstrap mark allowed that.
    Bootstraps {
        by_mark: bool,
    },
    /// Waits until the others have evicted its previous process.
    AwaitsEviction,
    /// Runs outside any primary component.
    NonPrimary,
    /// Receives an incremental or a full state transfer.
    Joining {
        until: u64,
        complete: bool,
    },
    Synced,
    /// An arbitrator in a view: it has a vote and no rows.
    Votes,
}

impl Stage {
    /// Whether it takes part in group communication.
    pub const fn speaks(self) -> bool {
        matches!(self, Self::Joining { .. } | Self::Synced | Self::NonPrimary | Self::Votes)
    }
}

/// The number of a view, and its members.
pub type LastView = (u64, BTreeSet<MemberId>);

#[derive(Debug, Clone)]
pub struct Process {
    pub host: usize,
    pub begun: u64,
    pub own: Option<Ipv4Addr>,
    /// The peer addresses in its configuration when it started.
    pub peers: Vec<Ipv4Addr>,
    pub cluster: bool,
    /// Galera's arbitrator.
    pub arbiter: bool,
    pub stage: Stage,
    /// Its current view.
    pub view: Option<u64>,
    /// Its latest view since it started.
    pub last: Option<LastView>,
    /// When it lost the primary component, and whether it was synced then.
    pub fell: Option<(u64, bool)>,
    /// The newest row that it has received, which may not be on its disk yet.
    pub at: Option<Row>,
    /// It has responded at least once.
    pub responded: bool,
    /// The time of its last commit, while it is the writer.
    pub committed_at: Option<u64>,
    /// A clean shutdown was requested.
    pub leaving: bool,
}

impl Process {
    pub const fn new(
        host: usize,
        begun: u64,
        own: Option<Ipv4Addr>,
        peers: Vec<Ipv4Addr>,
        stage: Stage,
    ) -> Self {
        Self {
            host,
            begun,
            own,
            peers,
            cluster: true,
            arbiter: false,
            stage,
            view: None,
            last: None,
            fell: None,
            at: None,
            responded: false,
            committed_at: None,
            leaving: false,
        }
    }

    /// Makes it a full member of its view.
    pub const fn arrive(&mut self) {
        (self.stage, self.responded) = (if self.arbiter { Stage::Votes } else { Stage::Synced }, true);
    }

    /// Takes it out of the primary component.
    pub fn fall(&mut self, now: u64) {
        self.fell = Some((now, self.stage == Stage::Synced));
        self.view = None;
        self.stage = Stage::NonPrimary;
    }
}

/// The members' addresses in `member.json`.
pub fn member_peers(text: &str) -> Vec<Ipv4Addr> {
    let config: Value = serde_json::from_str(text).unwrap_or_default();
    let peers = config["peers"].as_object().into_iter().flatten();
    peers.filter_map(|(_, address)| address.as_str()?.parse().ok()).collect()
}

/// The members' addresses in the arbitrator's configuration.
pub fn arbitrator_peers(text: &str) -> Vec<Ipv4Addr> {
    let list = text.lines().find_map(|line| line.strip_prefix("address=gcomm://")).unwrap_or_default();
    list.split(',').filter_map(|server| server.split(':').next()?.parse().ok()).collect()
}
