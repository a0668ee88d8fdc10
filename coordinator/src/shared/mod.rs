//! [`Parts`], and the unreplicated state through which the coordinator's tasks and services communicate.

pub mod exec;
pub mod liveness;
pub mod outbox;
pub mod pushes;
pub mod quorum;
pub mod sessions;
pub mod tag_cache;
pub mod traces;

use std::sync::Arc;

use muster_consensus::Consensus;
use muster_runtime::clock::SharedClock;
use muster_runtime::spool::Spool;
use muster_runtime::tasks::TaskGroup;
use muster_runtime::tls::Tls;

use crate::cluster::log_time::LogTime;
use crate::cluster::proposer::Proposer;
use crate::cluster::replica::Replica;
use crate::cluster::wall_clock::FilteredClock;
use crate::pki::authority::Authority;
use exec::{ExecSessions, TunnelSessions};
use liveness::LivenessTracker;
use outbox::Outboxes;
use pushes::Pushes;
use quorum::Quorum;
use sessions::Sessions;
use tag_cache::TagCache;
use traces::Traces;

/// The components of a running coordinator; cheap to clone.
#[derive(Clone)]
pub struct Parts {
    pub consensus: Consensus,
    pub replica: Replica,
    pub proposer: Proposer,
    /// CA and secrets.
    pub authority: Authority,
    /// Connected agents.
    pub sessions: Sessions,
    /// Recent lookups in registries.
    pub tags: TagCache,
    /// Image transfers to hosts.
    pub pushes: Pushes,
    /// The archives of those transfers.
    pub spool: Spool,
    /// `muster exec` sessions that wait for their agents.
    pub exec_sessions: ExecSessions,
    /// Tunnels that wait for their agents.
    pub tunnels: TunnelSessions,
    /// The hosts' liveness, while this node is the leader.
    pub liveness: LivenessTracker,
    /// Its contact with a quorum and with agents.
    pub quorum: Quorum,
    /// The traces in progress.
    pub traces: Traces,
    /// A random ID of this process, to detect another process with the same identity.
    pub run: String,
    pub tls: Arc<Tls>,
    /// The system clock without unconfirmed large steps.
    pub clock: SharedClock,
    /// The same clock by its concrete type, for confirming steps.
    pub filtered_clock: Arc<FilteredClock>,
    /// The platform's time.
    pub time: LogTime,
    /// Log lines and spans that wait for an agent.
    pub outboxes: Outboxes,
    pub tasks: TaskGroup,
}
