//! Nodes in one process that talk over plain loopback TCP. Must not use more than the public API.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::TryStreamExt as _;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Channel, Endpoint, Server};

use super::stall;
use crate::log::Sizes;
use crate::{
    Check, Config, Consensus, DialError, Dialer, Disk, Encode, Node, NodeId, OsDisk, SnapshotPolicy,
    StartError, StateMachine, Timings,
};

pub const WAIT: Duration = Duration::from_secs(15);
pub const SIZES: Sizes = Sizes { segment: 4 << 20, reserve: 64 << 10 };
/// Elects a leader within 0.8 s, and tolerates a machine that is busy with other tests.
pub const FAST: Timings = Timings {
    heartbeat: Duration::from_millis(60),
    election_min: Duration::from_millis(200),
    election_max: Duration::from_millis(400),
    snapshot: Duration::from_secs(15),
};

/// A 6 s lease and a 3 to 6 s election timeout, so that a quick election cannot be due to either expiring.
pub const SLOW: Timings = Timings {
    heartbeat: Duration::from_millis(100),
    election_min: Duration::from_secs(3),
    election_max: Duration::from_secs(6),
    snapshot: Duration::from_secs(15),
};

/// Waits for a condition. A node's status needs this, because it is published after the reply to a request.
pub async fn eventually(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + WAIT;
    while !holds() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Every payload in order with its time.
pub type Seen = Arc<Mutex<Vec<(u64, Vec<u8>)>>>;

/// The prefix of payloads that an old binary cannot decode.
pub const NEWER: &str = "newer: ";
/// A payload that no node can decode.
pub const UNREADABLE: &str = "nobody reads this";

/// A state machine that records payloads and replies with their count.
#[derive(Default)]
pub struct Recorder {
    pub seen: Seen,
    /// Whether to behave like an old binary.
    pub old: Arc<AtomicBool>,
}

impl StateMachine for Recorder {
    fn apply(&mut self, _index: u64, at_ms: u64, payload: &[u8]) -> Result<Vec<u8>, String> {
        if payload.starts_with(NEWER.as_bytes()) && self.old.load(Ordering::Relaxed) {
            return Err("written by a newer program".to_owned());
        }
        let mut seen = self.seen.lock().unwrap();
        seen.push((at_ms, payload.to_vec()));
        Ok(seen.len().to_string().into_bytes())
    }

    fn check(&self) -> Check {
        |payload| payload != UNREADABLE.as_bytes()
    }

    fn check_snapshot(&self) -> Check {
        |bytes| postcard::from_bytes::<Vec<(u64, Vec<u8>)>>(bytes).is_ok()
    }

    fn snapshot(&self) -> Encode {
        let copy = self.seen.lock().unwrap().clone();
        Box::new(move || postcard::to_vec(&copy).unwrap())
    }

    fn restore(&mut self, bytes: &[u8]) -> Result<(), String> {
        *self.seen.lock().unwrap() = postcard::from_bytes(bytes).map_err(|error| error.to_string())?;
        Ok(())
    }
}

struct Plain {
    stalled: watch::Receiver<bool>,
}

impl Dialer for Plain {
    fn dial(&self, node: &Node) -> Pin<Box<dyn Future<Output = Result<Channel, DialError>> + Send>> {
        let address = node.endpoint.clone();
        let endpoint = Endpoint::from_shared(format!("http://{address}"));
        let stalled = self.stalled.clone();
        let connector = tower::service_fn(move |_| {
            let (address, stalled) = (address.clone(), stalled.clone());
            async move {
                let stream = TcpStream::connect(address).await?;
                Ok::<_, std::io::Error>(TokioIo::new(stall::Stream::new(stream, stalled)))
            }
        });
        Box::pin(async move {
            let endpoint = endpoint.map_err(|error| DialError(error.to_string()))?;
            endpoint.connect_with_connector(connector).await.map_err(|error| DialError(error.to_string()))
        })
    }
}

pub fn dialer(stalled: watch::Receiver<bool>) -> Arc<dyn Dialer> {
    Arc::new(Plain { stalled })
}

/// A node and its server.
pub struct Running {
    pub node: Node,
    pub consensus: Consensus,
    pub seen: Seen,
    /// Whether the node behaves like an old binary.
    pub old: Arc<AtomicBool>,
    server: AbortHandle,
    /// Switches that stall inbound and outbound connections, respectively.
    stalled: (watch::Sender<bool>, watch::Sender<bool>),
}

impl Running {
    pub fn lines(&self) -> Vec<String> {
        let seen = self.seen.lock().unwrap();
        seen.iter().map(|(_, line)| String::from_utf8(line.clone()).unwrap()).collect()
    }

    /// Stalls all connections to and from the node, which keeps running.
    pub fn set_partitioned(&self, stalled: bool) {
        self.stalled.0.send_replace(stalled);
        self.set_outbound_stalled(stalled);
    }

    /// Stalls only outbound connections: the node still responds to requests, but cannot send any.
    pub fn set_outbound_stalled(&self, stall_outbound: bool) {
        self.stalled.1.send_replace(stall_outbound);
    }

    /// Stops the node and its server without transferring leadership.
    pub async fn kill(self) {
        self.server.abort();
        self.consensus.halt().await;
        eventually("the port is free", || self.server.is_finished()).await;
    }
}

pub fn config(id: NodeId, disk: Arc<dyn Disk>, expect_existing: bool) -> Config {
    let snapshots = SnapshotPolicy {
        entries: 40,
        min_interval: Duration::ZERO,
        keep: 10,
        interval: Duration::from_secs(60),
        ..SnapshotPolicy::default()
    };
    Config { node_id: id, platform: "test".into(), disk, timings: FAST, snapshots, expect_existing }
}

pub async fn start_on(node: Node, disk: Arc<dyn Disk>, listener: TcpListener) -> Running {
    start(config(node.id, disk, false), node, listener).await.unwrap()
}

pub async fn start(config: Config, node: Node, listener: TcpListener) -> Result<Running, StartError> {
    start_with(Recorder::default(), config, node, listener).await
}

/// Like [`start`], with the given state machine.
pub async fn start_with(
    recorder: Recorder,
    config: Config,
    node: Node,
    listener: TcpListener,
) -> Result<Running, StartError> {
    let (seen, old) = (Arc::clone(&recorder.seen), Arc::clone(&recorder.old));
    let clock = Arc::new(|| 1_000);
    let ((stall_inbound, inbound), (stall_outbound, outbound)) =
        (watch::channel(false), watch::channel(false));
    let consensus = Consensus::start_with(config, Box::new(recorder), dialer(outbound), clock, SIZES).await?;
    let service = consensus.raft_service();
    let incoming = TcpListenerStream::new(listener).map_ok(move |s| stall::Stream::new(s, inbound.clone()));
    let serve = Server::builder().add_service(service).serve_with_incoming(incoming);
    let mut tasks = tokio::task::JoinSet::new();
    let server = tasks.spawn(async move { serve.await.unwrap() });
    tasks.detach_all();
    Ok(Running { node, consensus, seen, old, server, stalled: (stall_inbound, stall_outbound) })
}

pub async fn listen() -> TcpListener {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap()
}

/// A loopback address that is unique to one cluster in this process. Otherwise a node of another test could reuse a
/// killed node's port and, as there are no certificates here, be mistaken for it.
fn own_address() -> Ipv4Addr {
    static CLUSTERS: AtomicU16 = AtomicU16::new(0);
    let [high, low] = CLUSTERS.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    Ipv4Addr::new(127, 1 + high, low, 1)
}

pub fn node_at(id: NodeId, address: SocketAddr) -> Node {
    Node { id, endpoint: address.to_string(), key: format!("key-{id}") }
}

/// Several nodes with directories of their own.
pub struct Cluster {
    pub dir: tempfile::TempDir,
    address: Ipv4Addr,
    timings: Timings,
    pub nodes: BTreeMap<NodeId, Running>,
}

impl Cluster {
    /// One node that has initialised the platform, then the others joined and promoted.
    pub async fn of(count: u64) -> Self {
        Self::timed(count, FAST).await
    }

    /// Like [`Self::of`], with the given timings.
    pub async fn timed(count: u64, timings: Timings) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Self { dir, address: own_address(), timings, nodes: BTreeMap::new() };
        cluster.add(1).await;
        let first = &cluster.nodes[&1];
        first.consensus.initialize(first.node.clone()).await.unwrap();
        cluster.leader().await;
        // The node leads before its first entries are committed, and refuses membership changes until they are.
        first.consensus.linearizable(WAIT).await.unwrap();
        for id in 2..=count {
            cluster.join(id).await;
        }
        cluster
    }

    pub fn path(&self, id: NodeId) -> std::path::PathBuf {
        self.dir.path().join(id.to_string())
    }

    /// Starts a node on a fresh port.
    pub async fn add(&mut self, id: NodeId) {
        let listener = TcpListener::bind((self.address, 0)).await.unwrap();
        let node = node_at(id, listener.local_addr().unwrap());
        let config = Config { timings: self.timings, ..config(id, disk(&self.path(id)), false) };
        let running = start(config, node, listener).await.unwrap();
        self.nodes.insert(id, running);
    }

    pub async fn join(&mut self, id: NodeId) {
        let leader = self.leader().await;
        self.add(id).await;
        let node = self.nodes[&id].node.clone();
        let leader = &self.nodes[&leader].consensus;
        leader.add_learner(node, WAIT).await.unwrap();
        leader.promote([id], WAIT).await.unwrap();
    }

    /// Restarts a stopped node with its previous address and directory.
    pub async fn restart(&mut self, node: Node) {
        let listener = TcpListener::bind(&node.endpoint).await.unwrap();
        let config = Config { timings: self.timings, ..config(node.id, disk(&self.path(node.id)), true) };
        let running = start(config, node.clone(), listener).await.unwrap();
        self.nodes.insert(node.id, running);
    }

    /// The one leader that all running nodes agree on.
    pub async fn leader(&self) -> NodeId {
        let deadline = Instant::now() + WAIT;
        loop {
            let seen: Vec<_> = self.nodes.values().map(|n| n.consensus.leader()).collect();
            if let Some(Some(leader)) = seen.first()
                && seen.iter().all(|other| *other == Some(*leader))
                && let Some(node) = self.nodes.get(leader)
                && node.consensus.watch_leadership().borrow().am_leader
            {
                return *leader;
            }
            assert!(Instant::now() < deadline, "no leader in time: {seen:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub async fn follower(&self) -> NodeId {
        let leader = self.leader().await;
        *self.nodes.keys().find(|id| **id != leader).unwrap()
    }

    pub async fn propose(&self, on: NodeId, line: &str) -> u64 {
        self.nodes[&on].consensus.propose(line.as_bytes().to_vec(), WAIT).await.unwrap().index
    }

    /// Asserts that all nodes have the same lines after a linearizable read, and returns them.
    pub async fn same_lines(&self) -> Vec<String> {
        for node in self.nodes.values() {
            node.consensus.linearizable(WAIT).await.unwrap();
        }
        let all: Vec<_> = self.nodes.values().map(Running::lines).collect();
        assert!(all.iter().all(|lines| *lines == all[0]), "{all:?}");
        all[0].clone()
    }
}

/// Opens a directory, waiting for its lock: a stopped node may still be writing its last snapshot.
pub fn disk(path: &Path) -> Arc<dyn Disk> {
    let deadline = Instant::now() + WAIT;
    loop {
        match OsDisk::open(path) {
            Err(error) if error.kind() == std::io::ErrorKind::ResourceBusy && Instant::now() < deadline => {}
            opened => return Arc::new(opened.unwrap()),
        }
    }
}
