//! The hooks by which a simulation replaces the network, the clock, threads and randomness. They are unset in production; a
//! test calls [`begin`] before anything else.

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::OnceLock;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinError;

/// A pending simulated I/O operation.
pub type Wait<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// A simulated connection.
pub trait Socket: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin> Socket for T {}

/// A simulated listening socket.
pub trait Accept: Debug + Send + Sync {
    /// The bound address.
    ///
    /// # Errors
    /// The socket is broken.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// As `accept(2)`.
    fn accept(&self) -> Wait<'_, (Box<dyn Socket>, SocketAddr)>;
}

/// The sources of nondeterminism that a simulation controls.
pub trait World: Debug + Send + Sync {
    /// Wall time, milliseconds since 1970.
    fn now_ms(&self) -> u64;

    /// The next random number. Keys and tokens are not made from it.
    fn random(&self) -> u64;

    /// How long the next commit of the Raft log takes on the calling host's disk.
    fn commit_time(&self) -> Duration;

    /// Listens on the calling host.
    fn bind(&self, address: SocketAddr) -> Wait<'_, Box<dyn Accept>>;

    /// Connects from the calling host.
    fn connect(&self, address: SocketAddr) -> Wait<'_, Box<dyn Socket>>;
}

static WORLD: OnceLock<Box<dyn World>> = OnceLock::new();

/// Installs the simulated world for this process. Returns false if one is already installed.
pub fn begin(world: impl World + 'static) -> bool {
    WORLD.set(Box::new(world)).is_ok()
}

/// The simulated world, if this process is in one.
#[must_use]
pub fn world() -> Option<&'static dyn World> {
    WORLD.get().map(|world| &**world)
}

/// Runs blocking work with `block_in_place`, or directly in a simulation, which has only one thread.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match world() {
        Some(_) => work(),
        None => tokio::task::block_in_place(work),
    }
}

/// Runs blocking work with `spawn_blocking`, or directly in a simulation, where thread scheduling would break determinism.
///
/// # Errors
/// The work panicked.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    match world() {
        Some(_) => Ok(work()),
        None => tokio::task::spawn_blocking(work).await,
    }
}
