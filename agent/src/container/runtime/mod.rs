//! The agent's interface to the container runtime. The `docker*` modules implement it.

pub mod docker;
mod docker_archive;
mod docker_body;
pub mod docker_content;
mod docker_errors;
pub mod docker_facts;
mod docker_images;
mod docker_journal;
pub mod docker_keepers;
mod docker_layers;
pub mod docker_leftovers;
mod docker_logs;
pub mod docker_networks;
mod docker_packages;
mod docker_priority;
mod docker_program;
mod docker_resolvers;
mod docker_trial;
mod docker_usage;
mod docker_version;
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
use muster_model::plan::{Class, Limits, StopSpec, Ulimit, UserIds};
use muster_model::time::Timestamp;
use tokio::sync::mpsc;

pub use self::docker_logs::{LogEntry, LogRange};
use crate::container::status::ContainerStatus;

/// The label with the platform's id. It alone decides whether the agent manages a container.
pub const LABEL_PLATFORM: &str = "muster.platform";

/// A failed call to the container runtime.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    /// The call timed out or the connection failed. Its effect is unknown.
    #[error("Docker is not responding: {0}")]
    NotAnswering(String),
    /// The runtime returned an error.
    #[error("{0}")]
    Refused(String),
    /// The container does not exist, or is being removed.
    #[error("{0}")]
    Gone(String),
}

/// A call to the runtime. Every call has a timeout.
pub type Call<'a, T> = BoxFuture<'a, Result<T, EngineError>>;

/// The complete definition of a container to create.
#[derive(Debug, Clone, PartialEq)]
pub struct NewContainer {
    pub name: String,
    /// `name:tag`, or `name@recipe` as the image's `muster.image` label says.
    pub image: String,
    /// The command and its arguments. If empty, the image's default is used.
    pub command: Vec<String>,
    pub env: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    pub user: UserIds,
    pub hostname: String,
    pub mounts: Vec<Bind>,
    /// Sizes of the tmpfs mounts in bytes, by path.
    pub tmpfs: BTreeMap<String, u64>,
    pub limits: Limits,
    /// Its priority on a busy host.
    pub class: Class,
    /// Capabilities to add after all have been dropped.
    pub capabilities: Vec<String>,
    /// Networks with fixed addresses. If empty, the container has no network.
    pub addresses: Vec<(Name, Ipv4Addr)>,
    /// Whether the agent is the container's first DNS server.
    pub uses_agent_dns: bool,
    /// Published ports: container port, protocol and host address.
    pub ports: Vec<(u16, Protocol, SocketAddr)>,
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
    /// The path in the container.
    pub path: String,
    /// On the host.
    pub source: PathBuf,
    /// When the container was created. Docker fills the volume from the image right afterwards.
    pub created: Timestamp,
    /// When the container was last started.
    pub started: Timestamp,
}

/// A bind mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bind {
    /// The path on the host, which must exist.
    pub source: PathBuf,
    /// The path in the container.
    pub target: String,
    pub read_only: bool,
}

/// The result of a command in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exited {
    pub code: i64,
    /// The start of its output.
    pub output: Vec<u8>,
}

/// A command that an operator runs in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Program {
    pub argv: Vec<String>,
    /// The terminal size, or `None` to run without a terminal.
    pub terminal: Option<Size>,
    /// Whether standard input is attached.
    pub input: bool,
}

/// A terminal size in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    pub rows: u16,
    pub columns: u16,
}

/// Client input to a running command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// Bytes for standard input.
    Data(Bytes),
    /// The end of standard input.
    End,
    /// The terminal was resized.
    Size(Size),
}

/// Output of a running command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Standard output, or all that a terminal shows.
    Data(Bytes),
    /// Standard error.
    Errors(Bytes),
}

/// An event from the runtime, including those that the agent caused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// A container's main process has exited, and with it all others. Docker sends this before its cleanup, during which
    /// requests about the container block (measured: 0.5 s).
    Died {
        /// The container id.
        container: String,
        /// Exit code.
        code: i64,
    },
    /// The kernel killed a process of a container for lack of memory.
    OutOfMemory {
        /// The container id.
        container: String,
    },
    /// A container, its network attachment or an image has changed.
    Container,
    /// A network was removed.
    Network,
}

/// The container engine of this host.
pub trait ContainerRuntime: Send + Sync {
    /// The engine and API versions, for display. Fails if the API is too old.
    fn version(&self) -> Call<'_, String>;
    /// The engine's sockets and data directory, which no host mount may expose.
    fn private_paths(&self) -> Call<'_, Vec<PathBuf>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    /// All containers with this platform's label, except one-shot ones. The list is never partial.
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
    /// Creates a container and returns its id.
    fn create<'a>(&'a self, container: &'a NewContainer) -> Call<'a, String>;
    /// Starts a container. Succeeds if it is already running.
    fn start<'a>(&'a self, id: &'a str) -> Call<'a, ()>;
    /// Stops it and waits until it has; stopped already, or gone, is fine. The default is the timeout that it was created with.
    fn stop<'a>(&'a self, id: &'a str, stop: Option<&'a StopSpec>) -> Call<'a, ()>;
    /// Sends a signal to the container's main process. With SIGKILL, it also waits for the exit.
    fn signal<'a>(&'a self, id: &'a str, signal: &'a str) -> Call<'a, ()>;
    /// The host pid of the container's main process.
    fn first_process<'a>(&'a self, id: &'a str) -> Call<'a, u32>;
    /// The volumes that [`Self::remove`] would delete; none if the container is gone or was never started.
    fn image_volumes<'a>(&'a self, _id: &'a str) -> Call<'a, Vec<ImageVolume>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    /// Removes a stopped container with its [`Self::image_volumes`]; gone already is fine.
    fn remove<'a>(&'a self, id: &'a str) -> Call<'a, ()>;
    /// Connects a container to a network.
    fn attach<'a>(&'a self, id: &'a str, network: &'a Name, address: Ipv4Addr) -> Call<'a, ()>;
    /// Runs a command in a container. A command with a short deadline is killed when that expires.
    fn exec<'a>(&'a self, id: &'a str, argv: &'a [String], deadline: Duration) -> Call<'a, Exited>;
    /// Runs a command with streamed input and output, and returns its exit code. It receives SIGHUP when `input` ends or
    /// `output` is closed.
    fn exec_interactive<'a>(
        &'a self,
        id: &'a str,
        program: &'a Program,
        input: BoxStream<'a, Input>,
        output: mpsc::Sender<Output>,
    ) -> Call<'a, i64>;
    /// Creates a container, runs it to completion and removes it.
    fn run_once<'a>(
        &'a self,
        container: &'a NewContainer,
        task: TaskId,
        deadline: Duration,
    ) -> Call<'a, Exited>;
    /// Removes the containers that interrupted [`Self::run_once`] calls left behind.
    fn sweep<'a>(&'a self, platform: &'a str) -> Call<'a, ()>;
    /// The last `tail` lines of a container's output, and new ones if `follow` is set.
    fn logs<'a>(&'a self, id: &'a str, tail: u32, follow: bool) -> BoxStream<'a, Result<Bytes, EngineError>>;
    /// Its output with times and streams. It has no deadline, and reads only as fast as it is polled.
    fn log_entries(&self, id: &str, range: LogRange) -> BoxStream<'static, Result<LogEntry, EngineError>>;
    /// The event stream. It ends when the connection to the runtime is lost.
    fn changes(&self) -> BoxStream<'_, Change>;
}
