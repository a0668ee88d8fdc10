//! Implements the container runtime on the Docker Engine API, version 1.41 and later.
//!
//! Requests name no version, so fields may be missing: everything is read as optional.

use std::collections::{BTreeMap, HashMap};
use std::io::Write;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bollard::container::LogOutput;
use bollard::exec::{CreateExecOptions, StartExecOptions, StartExecResults};
use bollard::models::{
    ContainerInspectResponse, ContainerStateStatusEnum, ContainerSummary, ContainerSummaryStateEnum,
    EndpointSettings, EventMessage, EventMessageTypeEnum, MountPoint, NetworkConnectRequest,
};
use bollard::query_parameters::{
    CreateContainerOptions, EventsOptions, InspectContainerOptions, InspectImageOptions,
    KillContainerOptions, ListContainersOptions, ListImagesOptions, LogsOptions, RemoveContainerOptions,
    StartContainerOptions, StopContainerOptions,
};
use bollard::{API_DEFAULT_VERSION, Docker};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use muster_model::ids::{MemberId, Name, Revision, TaskId};
use muster_model::plan::{ANSWER_LEN_MAX, StopSpec};
use muster_model::time::Timestamp;
use tokio::sync::mpsc;

use super::docker_archive::archive;
use super::docker_errors::{refused, within};
use super::docker_journal::Journal;
use super::docker_logs::{self, LogEntry, LogRange};
use super::docker_networks::DockerNetworks;
use super::docker_program::{exec_interactive, kill};
use super::docker_version::unversioned;
use super::images::{EngineImage, ImageStore};
use super::networks::{EngineNetwork, NetworkEngine, engine_network};
use super::oom_kills::OomKills;
use super::recent::Recent;
use super::{
    Call, Change, ContainerRuntime, EngineError, Exited, ImageConfig, ImageVolume, Input, LABEL_PLATFORM,
    NewContainer, Output, Program,
};
use crate::container::options::check_capabilities;
use crate::container::profile::{
    LABEL_FIRST, LABEL_HASH, LABEL_IMAGE, LABEL_MEMBER, LABEL_RESTARTS, LABEL_REVISION,
};
use crate::container::profile::{LABEL_SLOT, LABEL_TASK};
use crate::container::runtime::docker_body::{body, endpoint};
use crate::container::status::{ContainerPhase, ContainerStatus, Setup};

/// Oldest supported API version.
const API_MIN: (usize, usize) = (1, 41);
/// Timeout of read-only calls.
pub(super) const READ: Duration = Duration::from_secs(5);
/// Timeout of calls that change state.
pub(super) const CHANGE: Duration = Duration::from_secs(30);
/// The longest `stop.timeout`.
const STOP_MAX: Duration = Duration::from_secs(3_600);
/// The longest timeout at which an exec counts as a probe and is killed when it expires. Probes repeat, so hanging ones
/// would fill the container with processes. An exec with a longer timeout is left running.
const PROBE_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// The events that can require action. Health checks and execs would flood the stream.
const EVENTS: [&str; 13] = [
    "start",
    "die",
    "oom",
    "destroy",
    "rename",
    "connect",
    "disconnect",
    "tag",
    "untag",
    "load",
    "pull",
    "import",
    "delete",
];

/// A connection to the Docker Engine at one socket.
pub struct DockerEngine {
    pub(super) socket: String,
    // Created on first use, because that fails while the socket file does not exist.
    client: tokio::sync::OnceCell<Docker>,
    pub(super) image_list: Recent<Vec<EngineImage>>,
    pub(super) image_store: Recent<ImageStore>,
    pub(super) journal: OnceLock<Journal>,
    oom_kills: Mutex<OomKills>,
}

impl DockerEngine {
    /// A client for `socket` (`unix:///path` or a path). It connects on first use.
    #[must_use]
    pub fn new(socket: &str) -> Arc<Self> {
        let socket = socket.strip_prefix("unix://").unwrap_or(socket).to_owned();
        Arc::new(Self {
            socket,
            client: tokio::sync::OnceCell::new(),
            image_list: Recent::new(),
            image_store: Recent::new(),
            journal: OnceLock::new(),
            oom_kills: Mutex::default(),
        })
    }

    fn read_oom_kills(&self) -> MutexGuard<'_, OomKills> {
        let mut kills = self.oom_kills.lock().unwrap_or_else(PoisonError::into_inner);
        kills.read();
        kills
    }

    async fn network_client(&self) -> Result<DockerNetworks, EngineError> {
        Ok(DockerNetworks::new(self.client().await?.clone()))
    }

    pub(super) async fn client(&self) -> Result<&Docker, EngineError> {
        let connect = async {
            let seconds = CHANGE.as_secs() * 20;
            let client = Docker::connect_with_unix(&self.socket, seconds, API_DEFAULT_VERSION)
                .map_err(|error| EngineError::NotAnswering(error.to_string()))?;
            let client = within(READ, client.negotiate_version()).await?;
            let version = client.client_version();
            if (version.major_version, version.minor_version) < API_MIN {
                return Err(EngineError::Refused(format!(
                    "Docker Engine has API version {version}, but {}.{} or newer is required; install \
                     Docker 20.10 or newer",
                    API_MIN.0, API_MIN.1
                )));
            }
            Ok(client.with_request_modifier(unversioned))
        };
        self.client.get_or_try_init(|| connect).await
    }

    async fn seen(&self, id: &str) -> Result<Option<ContainerStatus>, EngineError> {
        let inspect = self.client().await?.inspect_container(id, None::<InspectContainerOptions>);
        match within(READ, inspect).await {
            Ok(container) => Ok(read_container(container)),
            Err(error) if gone(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Ids of the platform's containers: one-shot containers if `tasks` is set, otherwise members.
    async fn ids(&self, platform: &str, tasks: bool) -> Result<Vec<String>, EngineError> {
        Ok(self.summaries(platform, tasks).await?.into_iter().filter_map(|container| container.id).collect())
    }

    async fn summaries(&self, platform: &str, tasks: bool) -> Result<Vec<ContainerSummary>, EngineError> {
        drop(self.read_oom_kills());
        let options = ListContainersOptions {
            all: true,
            filters: Some(filter("label", [format!("{LABEL_PLATFORM}={platform}")])),
            ..ListContainersOptions::default()
        };
        let all = within(READ, self.client().await?.list_containers(Some(options))).await?;
        let ours = all.into_iter().filter(|container| {
            container.labels.as_ref().is_some_and(|labels| labels.contains_key(LABEL_TASK)) == tasks
        });
        Ok(ours.collect())
    }

    /// Resolves a `name@recipe` label to an image id. Other references are returned unchanged.
    async fn resolve(&self, image: &str) -> Result<String, EngineError> {
        if !image.contains('@') || image.contains("@sha256:") {
            return Ok(image.to_owned());
        }
        let options = ListImagesOptions {
            filters: Some(filter("label", [format!("{LABEL_IMAGE}={image}")])),
            ..ListImagesOptions::default()
        };
        let found = within(READ, self.client().await?.list_images(Some(options))).await?;
        let first = found.into_iter().next();
        first.map(|image| image.id).ok_or_else(|| EngineError::Refused(format!("image {image} not found")))
    }

    async fn make(&self, container: &NewContainer) -> Result<String, EngineError> {
        check_capabilities(&container.capabilities).map_err(EngineError::Refused)?;
        let client = self.client().await?;
        let body = body(container, self.resolve(&container.image).await?);
        let options = CreateContainerOptions {
            name: Some(container.name.clone()),
            ..CreateContainerOptions::default()
        };
        let id = within(CHANGE, client.create_container(Some(options), body)).await?.id;
        // API 1.41 takes one network at creation; the others are joined before the start.
        for (network, address) in container.addresses.iter().skip(1) {
            if let Err(error) = self.join(&id, network, *address).await {
                self.delete_container(&id, false).await?;
                return Err(error);
            }
        }
        Ok(id)
    }

    async fn join(&self, id: &str, network: &Name, address: Ipv4Addr) -> Result<(), EngineError> {
        let request =
            NetworkConnectRequest { container: id.to_owned(), endpoint_config: Some(endpoint(address)) };
        let client = self.client().await?;
        within(CHANGE, client.connect_network(&engine_network(network), request)).await
    }

    async fn delete_container(&self, id: &str, force: bool) -> Result<(), EngineError> {
        let options = RemoveContainerOptions { v: true, force, link: false };
        let removed = within(CHANGE, self.client().await?.remove_container(id, Some(options))).await;
        removed.or_else(|error| if gone(&error) { Ok(()) } else { Err(error) })
    }

    async fn run(&self, id: &str, deadline: Duration) -> Result<Exited, EngineError> {
        let client = self.client().await?;
        within(CHANGE, client.start_container(id, None::<StartContainerOptions>)).await?;
        let ended = async {
            // The log stream ends when the process exits.
            let output = first_bytes(self.logs(id, u32::MAX, true)).await?;
            loop {
                if let Some(code) = exit_code(self.seen(id).await?)? {
                    return Ok(Exited { code, output });
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let late = || EngineError::Refused(format!("did not exit within {deadline:?}"));
        tokio::time::timeout(deadline, ended).await.map_err(|_| late())?
    }

    /// Runs a command in the container. Sets `exec_id` as soon as the exec exists, so that the caller can kill it.
    async fn exec_inside(
        &self,
        id: &str,
        argv: &[String],
        exec_id: &mut Option<String>,
    ) -> Result<Exited, EngineError> {
        let client = self.client().await?;
        let options = CreateExecOptions {
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            cmd: Some(argv.to_vec()),
            ..CreateExecOptions::default()
        };
        let exec = within(READ, client.create_exec(id, options)).await?.id;
        let exec = exec_id.insert(exec).as_str();
        let started = within(READ, client.start_exec(exec, None::<StartExecOptions>)).await?;
        let StartExecResults::Attached { output, input: _input } = started else {
            return Err(EngineError::Refused("exec was detached".to_owned()));
        };
        let output = first_bytes(output.map_ok(LogOutput::into_bytes).map_err(refused).boxed()).await?;
        let code = within(READ, client.inspect_exec(exec)).await?.exit_code.unwrap_or(-1);
        Ok(Exited { code, output })
    }
}

impl ContainerRuntime for DockerEngine {
    fn private_paths(&self) -> Call<'_, Vec<std::path::PathBuf>> {
        Box::pin(async {
            let info = within(READ, self.client().await?.info()).await?;
            let containerd = info.containerd.and_then(|containerd| containerd.address);
            let paths = [Some(self.socket.clone()), info.docker_root_dir, containerd].into_iter().flatten();
            Ok(paths.filter(|path| !path.is_empty()).map(Into::into).collect())
        })
    }

    fn version(&self) -> Call<'_, String> {
        Box::pin(async {
            let version = within(READ, self.client().await?.version()).await?;
            let text = |part: Option<String>| part.unwrap_or_else(|| "?".to_owned());
            Ok(format!("{} (API {})", text(version.version), text(version.api_version)))
        })
    }

    fn list<'a>(&'a self, platform: &'a str) -> Call<'a, Vec<ContainerStatus>> {
        Box::pin(async move {
            let ids = self.ids(platform, false).await?;
            let found = stream::iter(ids).map(|id| async move { self.seen(&id).await });
            found.buffered(8).try_filter_map(|seen| async move { Ok(seen) }).try_collect().await
        })
    }

    fn is_unchanged<'a>(&'a self, platform: &'a str, seen: &'a [ContainerStatus]) -> Call<'a, bool> {
        Box::pin(async move {
            let listed = self.summaries(platform, false).await?;
            let is_known = |container: &ContainerSummary| {
                let runs = container.state == Some(ContainerSummaryStateEnum::RUNNING);
                seen.iter().any(|seen| container.id.as_ref() == Some(&seen.id) && seen.running() == runs)
            };
            Ok(listed.len() == seen.len() && listed.iter().all(is_known))
        })
    }

    fn images(&self) -> Call<'_, Vec<String>> {
        Box::pin(async {
            let images = self.list_images(READ).await?.into_iter();
            let names =
                images.flat_map(|image| image.tags.into_iter().chain(image.digests).chain(image.label));
            Ok(names.collect())
        })
    }

    fn image_config<'a>(&'a self, image: &'a str) -> Call<'a, ImageConfig> {
        Box::pin(async move {
            let image = self.resolve(image).await?;
            let config =
                within(READ, self.client().await?.inspect_image(&image, None::<InspectImageOptions>))
                    .await?
                    .config
                    .unwrap_or_default();
            Ok(ImageConfig {
                user: config.user.unwrap_or_default(),
                entrypoint: config.entrypoint.unwrap_or_default(),
                command: config.cmd.unwrap_or_default(),
            })
        })
    }

    fn archive<'a>(&'a self, id: &'a str, path: &'a str, to: &'a mut (dyn Write + Send)) -> Call<'a, bool> {
        Box::pin(async move { archive(self.client().await?, id, path, to).await })
    }

    fn create<'a>(&'a self, container: &'a NewContainer) -> Call<'a, String> {
        Box::pin(self.make(container))
    }

    fn start<'a>(&'a self, id: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            let client = self.client().await?;
            within(CHANGE, client.start_container(id, None::<StartContainerOptions>)).await.map(drop)
        })
    }

    fn stop<'a>(&'a self, id: &'a str, stop: Option<&'a StopSpec>) -> Call<'a, ()> {
        Box::pin(async move {
            let seconds = stop.map(|stop| i32::try_from(stop.timeout_ms.div_ceil(1000)).unwrap_or(i32::MAX));
            // The signal was set when the container was made; as a parameter it needs API 1.42.
            let options = StopContainerOptions { signal: None, t: seconds };
            let deadline = CHANGE + stop.map_or(STOP_MAX, |stop| Duration::from_millis(stop.timeout_ms));
            let client = self.client().await?.clone().with_timeout(deadline);
            let stopped = within(deadline, client.stop_container(id, Some(options))).await.map(drop);
            stopped.or_else(|error| if gone(&error) { Ok(()) } else { Err(error) })
        })
    }

    fn signal<'a>(&'a self, id: &'a str, signal: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            let options = KillContainerOptions { signal: signal.to_owned() };
            // After SIGKILL, Docker responds only once it has processed the exit, which writes to its disk.
            within(CHANGE, self.client().await?.kill_container(id, Some(options))).await
        })
    }

    fn first_process<'a>(&'a self, id: &'a str) -> Call<'a, u32> {
        Box::pin(async move {
            let inspect = self.client().await?.inspect_container(id, None::<InspectContainerOptions>);
            let pid = within(READ, inspect).await?.state.and_then(|state| state.pid);
            let running = pid.and_then(|pid| u32::try_from(pid).ok()).filter(|pid| *pid > 0);
            running.ok_or_else(|| EngineError::Gone("the container is not running".to_owned()))
        })
    }

    fn image_volumes<'a>(&'a self, id: &'a str) -> Call<'a, Vec<ImageVolume>> {
        Box::pin(async move {
            let inspect = self.client().await?.inspect_container(id, None::<InspectContainerOptions>);
            match within(READ, inspect).await {
                Ok(container) => Ok(image_volumes(container)),
                Err(error) if gone(&error) => Ok(Vec::new()),
                Err(error) => Err(error),
            }
        })
    }

    fn remove<'a>(&'a self, id: &'a str) -> Call<'a, ()> {
        Box::pin(self.delete_container(id, false))
    }

    fn attach<'a>(&'a self, id: &'a str, network: &'a Name, address: Ipv4Addr) -> Call<'a, ()> {
        Box::pin(self.join(id, network, address))
    }

    fn exec_interactive<'a>(
        &'a self,
        id: &'a str,
        program: &'a Program,
        input: BoxStream<'a, Input>,
        output: mpsc::Sender<Output>,
    ) -> Call<'a, i64> {
        Box::pin(async move { exec_interactive(self.client().await?, id, program, input, output).await })
    }

    fn exec<'a>(&'a self, id: &'a str, argv: &'a [String], deadline: Duration) -> Call<'a, Exited> {
        Box::pin(async move {
            let mut exec_id = None;
            let ended = tokio::time::timeout(deadline, self.exec_inside(id, argv, &mut exec_id)).await;
            if let (Err(_), Some(exec)) = (&ended, exec_id.filter(|_| deadline <= PROBE_TIMEOUT_MAX)) {
                kill(self.client().await?, &exec).await?;
            }
            ended.map_err(|_| EngineError::Refused(format!("did not exit within {deadline:?}")))?
        })
    }

    fn run_once<'a>(
        &'a self,
        container: &'a NewContainer,
        task: TaskId,
        deadline: Duration,
    ) -> Call<'a, Exited> {
        Box::pin(async move {
            let mut container = container.clone();
            container.labels.insert(LABEL_TASK.to_owned(), task.to_string());
            // A container left by an earlier task of this member would have the same name.
            self.delete_container(&container.name, true).await?;
            let id = self.make(&container).await?;
            let ended = self.run(&id, deadline).await;
            outcome(ended, self.delete_container(&id, true).await)
        })
    }

    fn sweep<'a>(&'a self, platform: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            for id in self.ids(platform, true).await? {
                let Err(error) = self.delete_container(&id, true).await else { continue };
                if self.seen(&id).await?.is_some_and(|seen| seen.running()) {
                    return Err(error);
                }
                // A stopped container is harmless, and must not block reconciliation.
                tracing::warn!(container = id, %error, "cannot remove a leftover task container");
            }
            Ok(())
        })
    }

    fn logs<'a>(&'a self, id: &'a str, tail: u32, follow: bool) -> BoxStream<'a, Result<Bytes, EngineError>> {
        let options = LogsOptions {
            follow,
            stdout: true,
            stderr: true,
            tail: if tail == u32::MAX { "all".to_owned() } else { tail.to_string() },
            ..LogsOptions::default()
        };
        let opened = async move {
            let client = self.client().await?;
            let lines = client.logs(id, Some(options)).map_ok(LogOutput::into_bytes).map_err(refused);
            Ok::<_, EngineError>(lines)
        };
        stream::once(opened).try_flatten().boxed()
    }

    fn log_entries(&self, id: &str, range: LogRange) -> BoxStream<'static, Result<LogEntry, EngineError>> {
        docker_logs::entries(&self.socket, id, range)
    }

    fn changes(&self) -> BoxStream<'_, Change> {
        let opened = async move {
            // Docker may have been restarted, and events are lost while there is no stream.
            self.image_list.invalidate();
            self.image_store.invalidate();
            let client = self.client().await.ok()?;
            let mut filters = filter("type", ["container", "network", "image"].map(str::to_owned));
            filters.extend(filter("event", EVENTS.map(str::to_owned)));
            let options = EventsOptions { filters: Some(filters), ..EventsOptions::default() };
            Some(client.events(Some(options)))
        };
        stream::once(opened)
            .filter_map(|events| async move { events })
            .flatten()
            .take_while(|event| futures::future::ready(event.is_ok()))
            .inspect_ok(|event| {
                if event.typ == Some(EventMessageTypeEnum::IMAGE) {
                    self.image_list.invalidate();
                }
            })
            .filter_map(|event| async move { event.ok().map(|event| kind_of(&event)) })
            .flat_map(|change| {
                stream::iter(self.read_oom_kills().missing_before(&change).into_iter().chain([change]))
            })
            .boxed()
    }
}

impl NetworkEngine for Arc<DockerEngine> {
    async fn networks(&self) -> Result<Vec<EngineNetwork>, EngineError> {
        self.network_client().await?.networks().await
    }

    async fn create_network(&self, wanted: &EngineNetwork) -> Result<(), EngineError> {
        self.network_client().await?.create_network(wanted).await
    }

    async fn remove_network(&self, id: &str) -> Result<(), EngineError> {
        self.network_client().await?.remove_network(id).await
    }
}

fn kind_of(event: &EventMessage) -> Change {
    let container = event.typ == Some(EventMessageTypeEnum::CONTAINER);
    if let Some(actor) = event.actor.as_ref().filter(|_| container && event.action.as_deref() == Some("die"))
    {
        let code = actor.attributes.as_ref().and_then(|all| all.get("exitCode")?.parse().ok());
        return Change::Died { container: actor.id.clone().unwrap_or_default(), code: code.unwrap_or(-1) };
    }
    if let Some(actor) = event.actor.as_ref().filter(|_| container && event.action.as_deref() == Some("oom"))
    {
        return Change::OutOfMemory { container: actor.id.clone().unwrap_or_default() };
    }
    let network = event.typ == Some(EventMessageTypeEnum::NETWORK);
    if network && event.action.as_deref() == Some("destroy") { Change::Network } else { Change::Container }
}

const fn gone(error: &EngineError) -> bool {
    matches!(error, EngineError::Gone(_))
}

/// The exit code of a one-shot container, or `None` until it has stopped.
fn exit_code(seen: Option<ContainerStatus>) -> Result<Option<i64>, EngineError> {
    match seen.map(|seen| seen.state) {
        Some(ContainerPhase::Stopped { code }) => Ok(Some(code)),
        Some(_) => Ok(None),
        None => Err(EngineError::Gone("the container was removed outside Muster".to_owned())),
    }
}

/// The result of a task. A finished task counts even if its container cannot be removed; the next task removes it.
fn outcome(
    ended: Result<Exited, EngineError>,
    removed: Result<(), EngineError>,
) -> Result<Exited, EngineError> {
    match (ended, removed) {
        (Ok(exited), Err(error)) => {
            tracing::warn!(%error, "cannot remove the task container");
            Ok(exited)
        }
        // The container may still be running.
        (Err(_), Err(error)) => Err(error),
        (ended, Ok(())) => ended,
    }
}

/// Collects the start of the output. The rest is read and discarded so that the process does not block.
async fn first_bytes(mut output: BoxStream<'_, Result<Bytes, EngineError>>) -> Result<Vec<u8>, EngineError> {
    let mut kept = Vec::new();
    while let Some(part) = output.next().await {
        let part = part?;
        let room = ANSWER_LEN_MAX.saturating_sub(kept.len());
        kept.extend_from_slice(&part[..part.len().min(room)]);
    }
    Ok(kept)
}

fn filter<const N: usize>(key: &str, values: [String; N]) -> HashMap<String, Vec<String>> {
    HashMap::from([(key.to_owned(), values.to_vec())])
}

/// `None` if the container lacks a member's labels. Such a container is ignored.
fn read_container(container: ContainerInspectResponse) -> Option<ContainerStatus> {
    let labels = container.config?.labels?;
    let number = |key: &str| labels.get(key)?.parse::<u64>().ok();
    let state = container.state?;
    let status = state.status.unwrap_or(ContainerStateStatusEnum::EMPTY);
    let networks = container.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
    Some(ContainerStatus {
        id: container.id?,
        name: container.name.unwrap_or_default().trim_start_matches('/').to_owned(),
        member: MemberId(number(LABEL_MEMBER)?),
        slot: labels.get(LABEL_SLOT)?.parse().ok()?,
        revision: Revision(number(LABEL_REVISION).unwrap_or_default()),
        hash: labels.get(LABEL_HASH).cloned().unwrap_or_default(),
        restarts: number(LABEL_RESTARTS).unwrap_or_default(),
        first: labels.contains_key(LABEL_FIRST),
        addresses: addresses(networks),
        setup: Setup::of(|key| labels.get(key)),
        state: match status {
            ContainerStateStatusEnum::CREATED => ContainerPhase::Created,
            ContainerStateStatusEnum::REMOVING => ContainerPhase::Removing,
            ContainerStateStatusEnum::EXITED
            | ContainerStateStatusEnum::STOPPED
            | ContainerStateStatusEnum::DEAD => {
                ContainerPhase::Stopped { code: state.exit_code.unwrap_or(-1) }
            }
            // In all of these states the container still has processes.
            ContainerStateStatusEnum::RUNNING
            | ContainerStateStatusEnum::PAUSED
            | ContainerStateStatusEnum::RESTARTING
            | ContainerStateStatusEnum::STOPPING
            | ContainerStateStatusEnum::EMPTY => {
                ContainerPhase::Running { since: parse_time(state.started_at.as_deref()) }
            }
        },
    })
}

/// The named mounts that the agent did not request.
fn image_volumes(container: ContainerInspectResponse) -> Vec<ImageVolume> {
    let created = parse_time(container.created.as_deref());
    let started = parse_time(container.state.and_then(|state| state.started_at).as_deref());
    let requested = container.host_config.and_then(|config| config.mounts).unwrap_or_default();
    let volume = |mount: MountPoint| {
        mount.name.filter(|name| !name.is_empty() && started != Timestamp::default())?;
        let path =
            mount.destination.filter(|path| requested.iter().all(|it| it.target.as_ref() != Some(path)))?;
        Some(ImageVolume { path, source: mount.source?.into(), created, started })
    };
    container.mounts.into_iter().flatten().filter_map(volume).collect()
}

fn addresses(networks: HashMap<String, EndpointSettings>) -> BTreeMap<Name, Ipv4Addr> {
    let entry = |(name, endpoint): (String, EndpointSettings)| {
        let name = Name::new(name.strip_prefix("muster-")?).ok()?;
        let fixed = endpoint.ipam_config.and_then(|ipam| ipam.ipv4_address).filter(|text| !text.is_empty());
        let address = fixed.or(endpoint.ip_address)?.parse().ok()?;
        Some((name, address))
    };
    networks.into_iter().filter_map(entry).collect()
}

fn parse_time(text: Option<&str>) -> Timestamp {
    let format = &time::format_description::well_known::Rfc3339;
    let parsed = text.and_then(|text| time::OffsetDateTime::parse(text, format).ok());
    let ms = parsed.map(|at| at.unix_timestamp_nanos() / 1_000_000);
    Timestamp(ms.and_then(|ms| u64::try_from(ms).ok()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_that_ended_is_done_also_if_its_container_stays() {
        let busy = || EngineError::Refused("device or resource busy".to_owned());
        let late = || EngineError::Refused("did not end within 8s".to_owned());
        let exited = Exited { code: 0, output: b"restored".to_vec() };
        assert_eq!(outcome(Ok(exited.clone()), Err(busy())), Ok(exited));
        assert_eq!(outcome(Err(late()), Err(busy())), Err(busy()), "it may run on");
        assert_eq!(outcome(Err(late()), Ok(())), Err(late()));
    }

    #[test]
    fn a_task_whose_container_was_removed_is_not_waited_for() {
        assert!(matches!(exit_code(None), Err(EngineError::Gone(_))));
    }
}
