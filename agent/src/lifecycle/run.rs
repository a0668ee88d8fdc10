//! `muster-agent run`: starts the agent's tasks, and stops them within a deadline on a signal.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, ensure};
use muster_model::capabilities::agent_features;
use muster_model::ids::BootId;
use muster_model::image::pin::native_architecture;
use muster_model::observed::HostFacts;
use muster_model::time::Millis;
use muster_runtime::clock::SystemClock;
use muster_runtime::metrics::ListenAddress;
use muster_runtime::state_dir::StateDir;
use muster_runtime::tasks::{OnError, TaskGroup, termination};

use crate::container::image_contents::Contents;
use crate::container::runtime::docker::DockerEngine;
use crate::control::{renew, session};
use crate::faults::injector;
use crate::images::{self, ImageManager};
use crate::network::{Network, balancer, device_watch, dns, floating, ipv6, leases, links, reset};
use crate::probes::{disk, prober, watchdog};
use crate::reconcile::upkeep::keep_network;
use crate::reconcile::{priorities, worker};
use crate::shared::{Ours, Shared};
use crate::state::identity_dir::{IdentityDir, mesh_key, mesh_key_path};
use crate::storage::disk::Disk;
use crate::storage::files::Files;
use crate::telemetry;

/// Timeout for all tasks to end at shutdown.
const DRAIN: Duration = Duration::from_secs(5);

/// The options of `muster-agent run`.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The state directory.
    pub state: PathBuf,
    /// The directory for rendered files, on a tmpfs.
    pub files: PathBuf,
    /// Docker's socket.
    pub docker: String,
    /// Images unused for this long are removed. Zero disables removal.
    pub image_grace: Millis,
    /// The local address of the metrics and health endpoints.
    pub metrics_listen: ListenAddress,
}

/// Runs the agent until SIGTERM. Members keep running afterwards, unless the system is shutting down.
///
/// # Errors
/// The host has not joined, its state cannot be read, or an essential task failed.
pub async fn run(settings: Settings) -> anyhow::Result<()> {
    let held = StateDir::open(&settings.state)?;
    let state = held.path();
    let dir = IdentityDir::new(state);
    ensure!(dir.exists(), "this host has not joined a platform; run `muster-agent join`");
    let clock = SystemClock::shared();
    let record = dir.record()?;
    let link = Arc::new(dir.link(Arc::clone(&clock))?);
    let docker = DockerEngine::new(&settings.docker);
    docker.journal_images_in(state);
    let files = Files::open(&settings.files).context("cannot prepare the directory for rendered files")?;
    let ours = Ours {
        host: record.host.clone(),
        platform: record.platform_id.clone(),
        boot: BootId(random_text()?),
    };
    let shared = Shared::open(ours, state, files, Arc::clone(&docker) as _, Arc::clone(&clock))?;
    shared.refuse_gone.store(true, Ordering::Relaxed);
    shared.state().facts = facts(state)?;
    let contents =
        Arc::clone(shared.images.contents.get_or_init(|| Contents::new(Arc::clone(&docker), state)));
    let images = ImageManager {
        contents: Arc::clone(&contents),
        shared: Arc::clone(&shared),
        link: Arc::clone(&link),
        engine: Arc::clone(&docker) as _,
        state: state.to_owned(),
        grace: settings.image_grace,
    };
    let network = Network::new(Arc::clone(&docker), shared.acting_platform(), mesh_key_path(state));
    let group = TaskGroup::new();
    let same = || Arc::clone(&shared);
    // The worker first: it needs no coordinator.
    group.spawn("worker", OnError::Shutdown, worker::run(same(), group.clone()));
    group.spawn("engine", OnError::Shutdown, worker::watch_engine(same(), group.clone()));
    group.spawn("network", OnError::Shutdown, keep_network(same(), Box::new(network), group.clone()));
    group.spawn("mesh-device", OnError::Shutdown, device_watch::run(same(), group.clone()));
    group.spawn(
        "disk",
        OnError::Shutdown,
        crate::reconcile::disk::run(same(), Arc::clone(&docker), group.clone()),
    );
    group.spawn("prober", OnError::Shutdown, prober::run(same(), group.clone()));
    group.spawn("write-check", OnError::Shutdown, disk::run(same(), group.clone()));
    group.spawn("watchdog", OnError::Shutdown, watchdog::run(same(), group.clone()));
    group.spawn("faults", OnError::Shutdown, injector::run(same(), group.clone()));
    group.spawn("reset", OnError::Shutdown, reset::run(same(), group.clone()));
    group.spawn("balancer", OnError::Shutdown, balancer::run(same(), group.clone()));
    group.spawn("leases", OnError::Shutdown, leases::run(same(), group.clone()));
    group.spawn("floating", OnError::Shutdown, floating::run(same(), group.clone()));
    group.spawn("ipv6", OnError::Shutdown, ipv6::run(same(), group.clone()));
    group.spawn("published", OnError::Shutdown, crate::network::published::run(same(), group.clone()));
    group.spawn("copies", OnError::Shutdown, crate::copies::run(same(), group.clone()));
    group.spawn("session", OnError::Shutdown, session::run(same(), Arc::clone(&link), group.clone()));
    group.spawn("priorities", OnError::Log, priorities::run(same(), Arc::clone(&docker), group.clone()));
    group.spawn("trial", OnError::Log, crate::doctor::trial::repeat(same(), docker, group.clone()));
    group.spawn(
        "packages",
        OnError::Log,
        crate::doctor::packages::repeat(same(), state.to_owned(), group.clone()),
    );
    group.spawn("links", OnError::Log, links::run(same(), group.clone()));
    group.spawn("dns", OnError::Log, dns::run(same(), record.platform_name.clone(), group.clone()));
    group.spawn("images", OnError::Log, images::run(images, group.clone()));
    group.spawn("keepers", OnError::Log, images::keepers::run(same(), Arc::clone(&contents), group.clone()));
    group.spawn("pulls", OnError::Shutdown, images::supply::run(same(), contents, group.clone()));
    let context = telemetry::Context {
        shared: same(),
        group: group.clone(),
        platform: record.platform_name.clone(),
        host: record.name.to_string(),
        state: state.to_owned(),
        counters: telemetry::Counters::default(),
    };
    telemetry::start(&context, Arc::clone(&link), settings.metrics_listen);
    group.spawn("renew", OnError::Shutdown, renew::run(link, clock, group.clone()));
    group.spawn("quarantine", OnError::Log, crate::reconcile::quarantine::run(same(), group.clone()));
    tracing::info!(host = %record.host, name = %record.name, platform = record.platform_name, "agent started");
    let ended = group.token();
    tokio::select! {
        () = termination()? => super::shutdown::announce(&shared).await,
        () = ended.cancelled() => {}
    }
    tracing::info!("agent stopping; this stops no member");
    group.drain(DRAIN).await?;
    Ok(())
}

fn facts(state: &Path) -> anyhow::Result<HostFacts> {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let info = rustix::system::sysinfo();
    Ok(HostFacts {
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        cpu_millis: u64::try_from(cores).unwrap_or(1) * 1000,
        memory_bytes: info.totalram * u64::from(info.mem_unit),
        mesh_key: mesh_key(state)?,
        encryption: Disk::new(state).encryption(),
        ipv6: ipv6::addresses::public(),
        architecture: native_architecture().to_owned(),
        features: agent_features().into_iter().map(str::to_owned).collect(),
        ..HostFacts::default()
    })
}

fn random_text() -> anyhow::Result<String> {
    let mut bytes = [0_u8; 16];
    getrandom::fill(&mut bytes).map_err(std::io::Error::other)?;
    Ok(hex::encode(bytes))
}
