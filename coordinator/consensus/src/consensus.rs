//! The crate's public interface: starts and stops a Raft node, proposes entries and serves linearizable reads. It
//! exposes no openraft types.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use muster_proto::raft::raft_server::RaftServer;
use muster_proto::raft::{ProposeRequest, ReadIndexRequest, propose_reply, read_index_reply};
use muster_runtime::simulated;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::config::{Clock, Config};
use crate::error::{ProposeError, ReadError, StartError};
use crate::identity::Identity;
use crate::leadership::{self, Leadership};
use crate::log::{self, LogStore, Sizes};
use crate::machine::{Machine, Signals};
use crate::net::{CallError, Dialer, Lane, Network, Peers, RaftService};
use crate::node::{Applied, Core, PAYLOAD_LIMIT, ProposeRefusal, Raft, ReadRefusal};
use crate::snapshot::Snapshots;
use crate::stall::{Backlog, Stall};
use crate::state_machine::StateMachine;
use crate::succession::{self, LastContact};
use crate::types::{Node, NodeId};
use crate::upkeep;

/// The retry interval while no leader is known.
const RETRY: Duration = Duration::from_millis(30);

/// A running node. Clones share it.
#[derive(Clone)]
pub struct Consensus {
    pub(crate) core: Arc<Core>,
    peers: Arc<Peers>,
    service: RaftService,
    pub(crate) leadership: watch::Receiver<Leadership>,
    failure: watch::Receiver<Option<String>>,
    running: watch::Sender<bool>,
    tasks: Arc<Mutex<JoinSet<()>>>,
}

impl Consensus {
    /// Recovers the node from its disk, or creates a new one there. The node is inactive until its RPC service is
    /// mounted and, on the first node of a platform, [`Consensus::initialize`] is called.
    ///
    /// # Errors
    /// The log is corrupt, or the directory belongs to another node, or it is empty although a log is expected.
    pub async fn start(
        config: Config,
        state: Box<dyn StateMachine>,
        dialer: Arc<dyn Dialer>,
        clock: Clock,
    ) -> Result<Self, StartError> {
        Self::start_with(config, state, dialer, clock, Sizes::default()).await
    }

    pub(crate) async fn start_with(
        config: Config,
        state: Box<dyn StateMachine>,
        dialer: Arc<dyn Dialer>,
        clock: Clock,
        sizes: Sizes,
    ) -> Result<Self, StartError> {
        let raft_config = Arc::new(config.raft()?);
        let (failed, failure) = watch::channel(None);
        let opening = config.clone();
        let opened = simulated::blocking(move || open(&opening, sizes)).await;
        let (memory, writer, snapshots) = opened.map_err(|error| StartError::Raft(error.to_string()))??;
        let log = LogStore::start(memory, writer, sizes, failed.clone())?;
        let (applied_at, applied) = watch::channel(0);
        let ((running, runs), (outdated, is_outdated)) = (watch::channel(false), watch::channel(false));
        let signals = Signals { runs, outdated };
        let (check, check_snapshot) = (state.check(), state.check_snapshot());
        let machine =
            Machine::new(config.platform.clone(), state, Arc::clone(&snapshots), applied_at, signals);
        let peers = Arc::new(Peers::new(config.node_id, config.platform.clone(), dialer, config.timings));
        let network = Network::new(Arc::clone(&peers), config.timings);
        let raft = Raft::new(config.node_id, raft_config, network, log.clone(), machine)
            .await
            .map_err(|error| StartError::Raft(error.to_string()))?;
        running.send_replace(true);
        let core = Arc::new(Core {
            id: config.node_id,
            platform: config.platform,
            timings: config.timings,
            raft,
            log,
            snapshots,
            applied,
            clock,
            check,
            check_snapshot,
            heard: LastContact::now(),
            leader_silences: watch::Sender::default(),
            backlog: Backlog::default(),
            leader_stall: watch::Sender::default(),
        });
        let first_session = u64::from_be_bytes(random()?);
        let service = RaftService::new(Arc::downgrade(&core), first_session);
        let (leader_at, leadership) = watch::channel(Leadership::default());
        let mut tasks = JoinSet::new();
        tasks.spawn(leadership::follow(core.raft.clone(), config.timings.election_max, leader_at, failed));
        tasks.spawn(upkeep::snapshots(core.raft.clone(), core.log.clone(), config.snapshots));
        let heartbeat_interval = config.timings.heartbeat;
        tasks.spawn(succession::watch(
            core.raft.clone(),
            core.heard.clone(),
            heartbeat_interval,
            is_outdated.clone(),
        ));
        tasks.spawn(succession::abstain(core.raft.clone(), is_outdated));
        let tasks = Arc::new(Mutex::new(tasks));
        Ok(Self { core, peers, service, leadership, failure, running, tasks })
    }

    /// The RPC service for peers. The caller must restrict access to coordinators.
    pub fn raft_service(&self) -> RaftServer<RaftService> {
        RaftServer::new(self.service.clone())
            .max_decoding_message_size(crate::net::MESSAGE_LIMIT)
            .max_encoding_message_size(crate::net::MESSAGE_LIMIT)
    }

    /// Commits and applies a payload, forwarding it to the leader if necessary.
    ///
    /// # Errors
    /// See [`ProposeError`]; only after `Unknown` may it still take effect.
    pub async fn propose(
        &self,
        payload: impl Into<Bytes>,
        within: Duration,
    ) -> Result<Applied, ProposeError> {
        let payload = payload.into();
        let deadline = Instant::now() + within;
        loop {
            match final_outcome(self.propose_once(&payload, deadline).await) {
                Some(outcome) => return outcome,
                None => self.pause(deadline, ProposeError::NoLeader, ProposeError::Stopped).await?,
            }
        }
    }

    /// Like [`Self::propose`], but only if this node is the leader and has applied everything acknowledged before the
    /// call. Otherwise returns `None`, and the payload is not in the log. No quorum check is needed beforehand, because
    /// a deposed leader cannot commit.
    pub async fn propose_as_leader(
        &self,
        payload: impl Into<Bytes>,
        within: Duration,
    ) -> Option<Result<Applied, ProposeError>> {
        if !self.core.is_ready_leader() {
            return None;
        }
        final_outcome(self.core.propose_here(payload.into(), within).await)
    }

    /// Waits until [`Self::propose_as_leader`] accepts proposals. A new leader must first apply the entries committed
    /// in earlier terms.
    pub async fn wait_to_lead(&self) {
        self.core.wait_to_lead().await;
    }

    async fn propose_once(&self, payload: &Bytes, deadline: Instant) -> Result<Applied, ProposeRefusal> {
        let wait = deadline.saturating_duration_since(Instant::now());
        let leader = match self.core.propose_here(payload.clone(), wait).await {
            Err(ProposeRefusal::NotLeader(Some(leader))) if leader != self.core.id => leader,
            other => return other,
        };
        let node = self.node(leader).ok_or(ProposeRefusal::NotLeader(None))?;
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let peer = self.peers.get(&node, Lane::Forward);
        let call = peer.call(wait, |mut link| {
            let request = ProposeRequest { session: link.session, payload: payload.clone(), wait_ms };
            async move { link.client.propose(request).await }
        });
        let reply = tokio::select! {
            reply = call => reply,
            // An unreachable host never responds, so stop waiting once it is no longer the leader.
            () = self.deposed(leader) => Err(CallError::Timeout),
        };
        match reply {
            Err(CallError::Unreachable(_)) => Err(ProposeRefusal::NotLeader(None)),
            Err(CallError::Failed(_) | CallError::Timeout) => Err(ProposeRefusal::Unknown),
            Ok(reply) => match reply.into_inner().outcome {
                Some(propose_reply::Outcome::Applied(applied)) => {
                    Ok(Applied { index: applied.index, reply: applied.reply.into() })
                }
                Some(propose_reply::Outcome::NotLeader(_)) => Err(ProposeRefusal::NotLeader(None)),
                Some(propose_reply::Outcome::DiskFull(_)) => Err(ProposeRefusal::DiskFull),
                Some(propose_reply::Outcome::TooLarge(_)) => Err(ProposeRefusal::TooLarge),
                Some(propose_reply::Outcome::Unreadable(_)) => Err(ProposeRefusal::Unreadable),
                Some(propose_reply::Outcome::Unknown(_)) | None => Err(ProposeRefusal::Unknown),
            },
        }
    }

    /// After this returns, the state on this node reflects everything acknowledged anywhere before
    /// the call. Returns the index that was confirmed; at least that much is applied here.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn linearizable(&self, within: Duration) -> Result<u64, ReadError> {
        let deadline = Instant::now() + within;
        loop {
            match self.read_index(deadline).await {
                Ok(index) if self.core.wait_applied(index, deadline).await => return Ok(index),
                Ok(index) => return Err(ReadError::Behind { index }),
                Err(ReadRefusal::Stopped) => return Err(ReadError::Stopped),
                Err(ReadRefusal::NotLeader(_) | ReadRefusal::NoQuorum) => {
                    self.pause(deadline, ReadError::NoLeader, ReadError::Stopped).await?;
                }
            }
        }
    }

    async fn read_index(&self, deadline: Instant) -> Result<u64, ReadRefusal> {
        let wait = deadline.saturating_duration_since(Instant::now());
        let leader = match self.core.read_index_here(wait).await {
            Err(ReadRefusal::NotLeader(Some(leader))) if leader != self.core.id => leader,
            Ok(index) => {
                self.core.leader_stall.send_replace(self.core.stall());
                return Ok(index);
            }
            refused => return refused,
        };
        let node = self.node(leader).ok_or(ReadRefusal::NotLeader(None))?;
        // A dead leader must not consume the entire timeout; leave time to retry with its successor.
        let limit = wait.min(self.core.timings.election_max);
        let wait_ms = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX);
        let peer = self.peers.get(&node, Lane::Forward);
        let reply = peer
            .call(limit, |mut link| {
                let request = ReadIndexRequest { session: link.session, wait_ms };
                async move { link.client.read_index(request).await }
            })
            .await;
        let reply = reply.map_err(|_| ReadRefusal::NotLeader(None))?.into_inner();
        match reply.outcome {
            Some(read_index_reply::Outcome::Index(index)) => {
                let silences = reply.silent_ms.into_iter().map(|(id, ms)| (id, Duration::from_millis(ms)));
                self.core.leader_silences.send_replace(silences.collect());
                let stall = Stall::of(reply.disk_full, Duration::from_millis(reply.backlog_ms));
                self.core.leader_stall.send_replace(stall);
                Ok(index)
            }
            Some(read_index_reply::Outcome::NoQuorum(_)) => Err(ReadRefusal::NoQuorum),
            Some(read_index_reply::Outcome::NotLeader(_)) | None => Err(ReadRefusal::NotLeader(None)),
        }
    }

    /// Waits until `leader` is no longer the leader, plus one heartbeat for responses still in flight.
    async fn deposed(&self, leader: NodeId) {
        let mut leadership = self.leadership.clone();
        // An error means that this node stops, which ends the wait as well.
        drop(leadership.wait_for(|now| now.leader != Some(leader)).await);
        tokio::time::sleep(self.core.timings.heartbeat).await;
    }

    /// Waits briefly for a leadership change. Fails if the deadline has passed or this node has stopped.
    async fn pause<E>(&self, deadline: Instant, late: E, stopped: E) -> Result<(), E> {
        let mut leadership = self.leadership.clone();
        leadership.mark_unchanged();
        let moment = deadline.min(Instant::now() + RETRY);
        match timeout_at(moment, leadership.changed()).await {
            // The channel is closed, so retrying would be a busy loop.
            Ok(Err(_)) => Err(stopped),
            _ if Instant::now() < deadline => Ok(()),
            _ => Err(late),
        }
    }

    /// Why the leader committed nothing when it last confirmed a read of this node.
    pub fn leader_stall(&self) -> Option<Stall> {
        *self.core.leader_stall.borrow()
    }

    /// Whether this node rejects entries for lack of disk space.
    pub fn is_log_full(&self) -> bool {
        self.core.log.is_full()
    }

    /// The leader as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.leadership.borrow().leader
    }

    /// Changes of the leadership, latest value only.
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Subscribes to the index of the last applied entry.
    pub fn watch_applied(&self) -> watch::Receiver<u64> {
        self.core.applied.clone()
    }

    /// Resolves, with the reason, only when the disk or Raft itself failed. The process should exit
    /// then: what is in memory may not be on disk.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.clone();
        match failure.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            // A clean shutdown drops all senders, and is not a failure.
            Err(_) => std::future::pending().await,
        }
    }

    /// Stops the node. A leader first spends up to `within` on transferring leadership.
    pub async fn shutdown(&self, within: Duration) {
        if self.leadership.borrow().am_leader
            && let Err(error) = self.transfer_leader(None, within).await
        {
            tracing::warn!(%error, "leadership transfer failed");
        }
        self.halt().await;
    }

    /// Stops at once, as a crash would, but with all files closed.
    pub async fn halt(&self) {
        self.running.send_replace(false);
        self.core.log.stop_waiting();
        if let Err(error) = self.core.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
        let mut tasks = std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        tasks.shutdown().await;
        self.peers.close();
        self.core.log.close().await;
    }

    /// Spawns a task that is aborted when this node stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        // A `JoinSet` retains finished tasks until they are joined.
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task);
    }

    pub(crate) fn node(&self, id: NodeId) -> Option<Node> {
        self.status().members.into_iter().map(|member| member.node).find(|node| node.id == id)
    }
}

/// Converts an attempt's outcome to the caller's result; `None` if it can be retried on another node.
fn final_outcome(outcome: Result<Applied, ProposeRefusal>) -> Option<Result<Applied, ProposeError>> {
    let error = match outcome {
        Ok(applied) => return Some(Ok(applied)),
        Err(ProposeRefusal::NotLeader(_)) => return None,
        Err(ProposeRefusal::Unknown) => ProposeError::Unknown,
        Err(ProposeRefusal::DiskFull) => ProposeError::DiskFull,
        Err(ProposeRefusal::Unreadable) => ProposeError::Unreadable,
        Err(ProposeRefusal::TooLarge) => ProposeError::TooLarge { limit: PAYLOAD_LIMIT },
        Err(ProposeRefusal::Stopped) => ProposeError::Stopped,
    };
    Some(Err(error))
}

/// Checks or creates what is on disk.
fn open(config: &Config, sizes: Sizes) -> Result<(log::Memory, log::Writer, Arc<Snapshots>), StartError> {
    let disk = &config.disk;
    let lost = || StartError::LogLost {
        node: config.node_id,
        platform: config.platform.clone(),
        dir: disk.describe(""),
    };
    let identity = match Identity::load(&**disk)? {
        Some(identity) => identity,
        None if config.expect_existing => return Err(lost()),
        None => {
            log::wipe_unfinished(&**disk)?;
            let identity = Identity::new(&config.platform, config.node_id, random()?);
            log::create(&**disk, identity.log_id().unwrap_or_default(), sizes, &log::Memory::default())?;
            identity.store(&**disk)?;
            identity
        }
    };
    identity.check(&**disk, &config.platform, config.node_id)?;
    let log_id = identity.log_id().unwrap_or_default();
    let (memory, writer) = log::open(disk, log_id, sizes)?.ok_or_else(lost)?;
    let snapshots = Snapshots::open(Arc::clone(disk))?;
    // Read now, so that a damaged one is reported with its name.
    snapshots.newest()?;
    Ok((memory, writer, Arc::new(snapshots)))
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N], StartError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| StartError::Io(std::io::Error::other(error)))?;
    Ok(bytes)
}
