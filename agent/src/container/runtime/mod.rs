//! What the agent needs of a container engine. Docker is named in `docker` only.

pub mod docker;
mod docker_archive;
mod docker_body;
pub mod docker_content;
mod docker_errors;
pub mod docker_facts;
mod docker_images;
mod docker_journal;
mod docker_layers;
pub mod docker_leftovers;
mod docker_logs;
pub mod docker_networks;
mod docker_packages;
mod docker_program;
mod docker_resolvers;
mod docker_trial;
#[cfg(any(test, feature = "fake-engine"))]
pub mod fake;
pub mod images;
pub mod networks;
mod oom_kills;
mod recent;

use std::collections::BTreeMap;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use muster_model::ids::{Name, TaskId};
use muster_model::network::Protocol;
use muster_model::plan::{Limits, StopSpec, Ulimit, UserIds};
use muster_model::time::Timestamp;
use tokio::sync::mpsc;

pub use self::docker_logs::{LogEntry, LogRange};
use crate::container::status::ContainerStatus;

/// Label with the platform's id: the only thing that makes a container ours.
pub const LABEL_PLATFORM: &str = "muster.platform";

/// Why the engine did not do something.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    /// No answer in time, or nobody listens: whether it was done is not known.
    #[error("Docker is not responding: {0}")]
    NotAnswering(String),
    /// It answered no.
    #[error("{0}")]
    Refused(String),
    /// What was named is not there, or on its way out.
    #[error("{0}")]
    Gone(String),
}

/// A call to the engine; every one has a deadline.
pub type Call<'a, T> = BoxFuture<'a, Result<T, EngineError>>;

/// A container to be made: complete, nothing is left to defaults that matter.
#[derive(Debug, Clone, PartialEq)]
pub struct NewContainer {
    /// Its name.
    pub name: String,
    /// `name:tag`, or `name@recipe` as the image's `muster.image` label says.
    pub image: String,
    /// Program and arguments; empty = the image's own.
    pub command: Vec<String>,
    /// Environment.
    pub env: BTreeMap<String, String>,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// Who runs inside.
    pub user: UserIds,
    /// Name inside.
    pub hostname: String,
    /// What of the host it sees.
    pub mounts: Vec<Bind>,
    /// Memory file systems: path and size in bytes.
    pub tmpfs: BTreeMap<String, u64>,
    /// Limits.
    pub limits: Limits,
    /// Its relative CPU time on a busy host; absent for Docker's default of 1024.
    pub cpu_shares: Option<i64>,
    /// Capabilities added to none.
    pub capabilities: Vec<String>,
    /// Networks with fixed addresses; none = no network at all.
    pub addresses: Vec<(Name, Ipv4Addr)>,
    /// Its questions for names go to the agent first.
    pub asks_agent: bool,
    /// Published ports: inside, protocol, where on the host.
    pub ports: Vec<(u16, Protocol, SocketAddr)>,
    /// How it is stopped.
    pub stop: StopSpec,
    /// Where it differs from the hardened default.
    pub deviations: Deviations,
}

/// Settings that only a member's options change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deviations {
    /// Replaces the image's entrypoint and command.
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's working directory.
    pub working_dir: Option<String>,
    /// `USER[:GROUP]` in place of the ids, so that Docker adds the user's supplementary groups.
    pub user: Option<String>,
    /// The root file system is writable.
    pub writable_root: bool,
    /// Docker's init process is PID 1.
    pub init: bool,
    /// Resource limits by name.
    pub ulimits: BTreeMap<String, Ulimit>,
    /// Mounted read-only, and without the mounts below them.
    pub host_mounts: Vec<Bind>,
}

/// The defaults that an image sets for its containers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageConfig {
    /// `USER`; empty for root.
    pub user: String,
    /// `ENTRYPOINT`.
    pub entrypoint: Vec<String>,
    /// `CMD`.
    pub command: Vec<String>,
}

/// A volume that Docker created for an image's `VOLUME` without a mount, and deletes with the container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageVolume {
    /// Inside.
    pub path: String,
    /// On the host.
    pub source: PathBuf,
    /// When the container was created. Docker fills the volume from the image right afterwards.
    pub created: Timestamp,
    /// When the container was last started.
    pub started: Timestamp,
}

/// A path of the host seen inside.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bind {
    /// On the host; must exist.
    pub source: PathBuf,
    /// Inside.
    pub target: String,
    /// Cannot be written inside.
    pub read_only: bool,
}

/// How a program inside ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exited {
    /// Exit code.
    pub code: i64,
    /// Beginning of what it wrote.
    pub output: Vec<u8>,
}

/// A program that an operator runs inside a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Program {
    /// Its words.
    pub argv: Vec<String>,
    /// Size of its terminal; absent = it has none.
    pub terminal: Option<Size>,
    /// Whether it gets input.
    pub input: bool,
}

/// Of a terminal, in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    /// Lines.
    pub rows: u16,
    /// Characters in a line.
    pub columns: u16,
}

/// What an operator says to a program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// To its standard input.
    Data(Bytes),
    /// There is no more.
    End,
    /// The terminal changed.
    Size(Size),
}

/// What it says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Standard output, or all that a terminal shows.
    Data(Bytes),
    /// Standard error.
    Errors(Bytes),
}

/// Something that others, or we, did to the engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The first process of a container, and with it all others, has ended. The engine says so before it has cleaned
    /// up, and answers no question about the container until then (measured: 0.5 s).
    Died {
        /// The engine's id.
        container: String,
        /// Exit code.
        code: i64,
    },
    /// The kernel killed a process of a container for lack of memory.
    OutOfMemory {
        /// The engine's id.
        container: String,
    },
    /// A container, or its place in a network, or an image.
    Container,
    /// A network was removed.
    Network,
}

/// The container engine of this host.
pub trait ContainerRuntime: Send + Sync {
    /// Engine and API version, for people. Refused if the API is too old.
    fn version(&self) -> Call<'_, String>;
    /// The engine's sockets and data directory, which no host mount may expose.
    fn private_paths(&self) -> Call<'_, Vec<PathBuf>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    /// Every container with this platform's label, one-shot ones excepted. Complete, or an error.
    fn list<'a>(&'a self, platform: &'a str) -> Call<'a, Vec<ContainerStatus>>;
    /// Whether the same containers exist and run as in `seen`. It costs much less than [`Self::list`], and compares
    /// nothing else.
    fn is_unchanged<'a>(&'a self, _platform: &'a str, _seen: &'a [ContainerStatus]) -> Call<'a, bool> {
        Box::pin(async { Ok(false) })
    }
    /// Tags and digests of all images, and the `muster.image` labels of ours.
    fn images(&self) -> Call<'_, Vec<String>>;
    /// The defaults of an image, named as in [`NewContainer::image`].
    fn image_config<'a>(&'a self, image: &'a str) -> Call<'a, ImageConfig>;
    /// Writes a path in a container to `to` as a tar archive. False if the path does not exist.
    fn archive<'a>(&'a self, id: &'a str, path: &'a str, to: &'a mut (dyn Write + Send)) -> Call<'a, bool>;
    /// Makes a container; its id.
    fn create<'a>(&'a self, container: &'a NewContainer) -> Call<'a, String>;
    /// Starts it; started already is fine.
    fn start<'a>(&'a self, id: &'a str) -> Call<'a, ()>;
    /// Stops it and waits until it has; stopped already, or gone, is fine. The default is the timeout that it was created with.
    fn stop<'a>(&'a self, id: &'a str, stop: Option<&'a StopSpec>) -> Call<'a, ()>;
    /// Sends a signal to its first process.
    fn signal<'a>(&'a self, id: &'a str, signal: &'a str) -> Call<'a, ()>;
    /// Number of its first process on the host.
    fn first_process<'a>(&'a self, id: &'a str) -> Call<'a, u32>;
    /// The volumes that [`Self::remove`] would delete; none if the container is gone or was never started.
    fn image_volumes<'a>(&'a self, _id: &'a str) -> Call<'a, Vec<ImageVolume>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    /// Removes a stopped container with its [`Self::image_volumes`]; gone already is fine.
    fn remove<'a>(&'a self, id: &'a str) -> Call<'a, ()>;
    /// Puts it into a network.
    fn attach<'a>(&'a self, id: &'a str, network: &'a Name, address: Ipv4Addr) -> Call<'a, ()>;
    /// Runs a program inside; a short one is killed when its time is over.
    fn exec<'a>(&'a self, id: &'a str, argv: &'a [String], deadline: Duration) -> Call<'a, Exited>;
    /// Runs a program inside with somebody who listens and talks; its exit code. It is hung up on when `input` ends or
    /// `output` is closed.
    fn converse<'a>(
        &'a self,
        id: &'a str,
        program: &'a Program,
        input: BoxStream<'a, Input>,
        output: mpsc::Sender<Output>,
    ) -> Call<'a, i64>;
    /// Makes a container, runs it to its end, takes it away.
    fn run_once<'a>(
        &'a self,
        container: &'a NewContainer,
        task: TaskId,
        deadline: Duration,
    ) -> Call<'a, Exited>;
    /// Takes away what interrupted [`Self::run_once`] calls left behind.
    fn sweep<'a>(&'a self, platform: &'a str) -> Call<'a, ()>;
    /// Its output: the last `tail` lines, then what follows.
    fn logs<'a>(&'a self, id: &'a str, tail: u32, follow: bool) -> BoxStream<'a, Result<Bytes, EngineError>>;
    /// Its output with times and streams. It has no deadline, and reads only as fast as it is polled.
    fn log_entries(&self, id: &str, range: LogRange) -> BoxStream<'static, Result<LogEntry, EngineError>>;
    /// What changed, as it changes; ends when the engine goes away.
    fn changes(&self) -> BoxStream<'_, Change>;
}
