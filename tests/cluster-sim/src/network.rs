//! A trial's environment: turmoil's network, simulated clocks, disk latency and seeded randomness.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use muster_cluster_tests::random::Random;
use muster_runtime::simulated::{Accept, Socket, Wait, World};
use tokio::runtime::{Handle, Id};
use turmoil::net::{TcpListener, TcpStream};

/// The clock before the first step, milliseconds since 1970: 18 May 2033.
pub const EPOCH_MS: u64 = 2_000_000_000_000;
/// The commit latency of a healthy disk, in milliseconds.
const COMMIT_MS: u64 = 2;

/// The environment, shared by the simulated hosts and the fault injector.
#[derive(Debug, Clone)]
pub struct Network(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    random: Random,
    /// The host of each Tokio runtime.
    hosts: HashMap<Id, IpAddr>,
    /// The (source, destination) pairs whose packets are dropped.
    cut: BTreeSet<(IpAddr, IpAddr)>,
    /// Longest commit on a slow disk, milliseconds.
    slow: BTreeMap<IpAddr, u64>,
    /// Clock offsets, in milliseconds.
    clocks: BTreeMap<IpAddr, i64>,
}

impl Network {
    /// An environment without faults.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let (hosts, cut) = (HashMap::new(), BTreeSet::new());
        let (slow, clocks) = (BTreeMap::new(), BTreeMap::new());
        Self(Arc::new(Mutex::new(State { random: Random::new(seed), hosts, cut, slow, clocks })))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Associates the current runtime with a host. Each simulated process must call this first.
    pub fn here(&self, host: IpAddr) {
        self.lock().hosts.insert(Handle::current().id(), host);
    }

    pub fn set_cut(&self, cut: BTreeSet<(IpAddr, IpAddr)>) {
        self.lock().cut = cut;
    }

    pub fn set_slow(&self, slow: BTreeMap<IpAddr, u64>) {
        self.lock().slow = slow;
    }

    pub fn set_clocks(&self, clocks: BTreeMap<IpAddr, i64>) {
        self.lock().clocks = clocks;
    }

    fn host(&self) -> Option<IpAddr> {
        let runtime = Handle::try_current().ok()?.id();
        self.lock().hosts.get(&runtime).copied()
    }

    fn is_cut(&self, from: Option<IpAddr>, to: IpAddr) -> bool {
        from.is_some_and(|from| self.lock().cut.contains(&(from, to)))
    }
}

struct Listening(TcpListener);

impl fmt::Debug for Listening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "listening on {:?}", self.0.local_addr())
    }
}

impl Accept for Listening {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn accept(&self) -> Wait<'_, (Box<dyn Socket>, SocketAddr)> {
        Box::pin(async {
            let (stream, peer) = self.0.accept().await?;
            Ok((Box::new(stream) as Box<dyn Socket>, peer))
        })
    }
}

impl World for Network {
    fn now_ms(&self) -> u64 {
        let since = turmoil::sim_elapsed().unwrap_or_default();
        let right = EPOCH_MS + u64::try_from(since.as_millis()).unwrap_or_default();
        let wrong = self.host().and_then(|host| self.lock().clocks.get(&host).copied());
        right.saturating_add_signed(wrong.unwrap_or_default())
    }

    fn random(&self) -> u64 {
        self.lock().random.next()
    }

    fn commit_time(&self) -> Duration {
        let host = self.host();
        let mut state = self.lock();
        let most = host.and_then(|host| state.slow.get(&host).copied()).unwrap_or(COMMIT_MS);
        Duration::from_millis(1 + state.random.below(most))
    }

    fn bind(&self, address: SocketAddr) -> Wait<'_, Box<dyn Accept>> {
        Box::pin(async move {
            let listener = TcpListener::bind(address).await?;
            Ok(Box::new(Listening(listener)) as Box<dyn Accept>)
        })
    }

    fn connect(&self, address: SocketAddr) -> Wait<'_, Box<dyn Socket>> {
        Box::pin(async move {
            let from = self.host();
            match TcpStream::connect(address).await {
                Ok(stream) => Ok(Box::new(stream) as Box<dyn Socket>),
                // Turmoil refuses connections across a partition immediately, whereas a real one would hang.
                Err(_) if self.is_cut(from, address.ip()) => std::future::pending().await,
                Err(error) => Err(error),
            }
        })
    }
}
