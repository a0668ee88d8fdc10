//! `run`: reads the log, serves, leads when elected, and transfers leadership on shutdown.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use muster_consensus::{Config, Consensus, Disk, Node, OsDisk, SnapshotPolicy, Timings};
use muster_core::state::command::{Command, CommandKind, Rejected};
use muster_core::state::format::STATE_FORMAT;
use muster_proto::agents::agents_server::AgentsServer;
use muster_proto::control::control_server::ControlServer;
use muster_proto::identity::identity_server::IdentityServer;
use muster_runtime::access::Access;
use muster_runtime::audit::Audit;
use muster_runtime::clock::{SharedClock, SystemClock};
use muster_runtime::metrics::ListenAddress;
use muster_runtime::net::Listener;
use muster_runtime::rpc::MESSAGE_MAX;
use muster_runtime::server::{self, Limits};
use muster_runtime::simulated;
use muster_runtime::spool::Spool;
use muster_runtime::tasks::{OnError, TaskGroup, termination};
use muster_runtime::tls::Tls;
use tonic::service::Routes;

use crate::cluster::dialer::TlsDialer;
use crate::cluster::log_time::LogTime;
use crate::cluster::proposer::{ChangeError, Proposer};
use crate::cluster::replica::Replica;
use crate::cluster::wall_clock::{self, FilteredClock};
use crate::data_dir::{DataDir, NodeFile};
use crate::leader::{self, Leader};
use crate::lifecycle::membership::{self, StopReason};
use crate::lifecycle::renew;
use crate::pki::authority::{Authority, CA_KEY, record};
use crate::pki::revoked::Revoked;
use crate::rpc::agents::AgentSessions;
use crate::rpc::control::Controls;
use crate::rpc::identity::Identities;
use crate::rpc::refusal_log::RefusalLog;
use crate::rpc::{access_table, admin};
use crate::shared::Parts;
use crate::shared::exec::{ExecSessions, TunnelSessions};
use crate::shared::liveness::LivenessTracker;
use crate::shared::outbox::Outboxes;
use crate::shared::pushes::Pushes;
use crate::shared::quorum::Quorum;
use crate::shared::sessions::Sessions;
use crate::shared::tag_cache::TagCache;
use crate::shared::traces::Traces;
use crate::{snapshots, telemetry};

/// Timeout of the leadership transfer at shutdown.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval at which unused image archives are deleted.
const SWEEP: Duration = Duration::from_secs(2);
/// How long shutdown waits for tasks.
const DRAIN: Duration = Duration::from_secs(5);

/// The message size limit of the `Identity` service, which needs no authentication. The largest valid join is below 10 KiB.
const IDENTITY_MAX: usize = 16 * 1024;

#[derive(Debug)]
pub struct RunOptions {
    /// The address to listen on; by default all addresses, at the advertised port.
    pub listen: Option<SocketAddr>,
    /// If set, it must equal the advertised address in the node file.
    pub advertise: Option<SocketAddr>,
    pub snapshots: snapshots::Schedule,
}

/// Runs the coordinator until SIGTERM or a fatal error.
///
/// # Errors
/// Startup or an essential task failed. The error is [`PermanentError`] if a restart cannot help.
pub async fn run(data_dir: &DataDir, options: &RunOptions, metrics: ListenAddress) -> Result<()> {
    let _lock = data_dir.lock()?;
    // Before the port opens, so that a coordinator that responds there also has its admin socket and stops cleanly.
    let (admin_socket, terminated) = (admin::bind(data_dir)?, termination()?);
    let parts =
        start(data_dir, options, |log| Ok((Arc::new(OsDisk::open(log)?), SnapshotPolicy::default()))).await?;
    admin::serve(admin_socket, &parts);
    snapshots::start(data_dir, &parts, options.snapshots);
    sweep_images(&parts);
    crate::notify::quorum::start(&parts);
    telemetry::start(&parts, metrics);
    wait_for_end(data_dir, &parts, terminated).await
}

/// Starts Raft, the RPC server and the leader task. `open` returns the log's disk and Raft's snapshot policy.
///
/// # Errors
/// Startup failed. The error is [`PermanentError`] if a restart cannot help.
pub async fn start(
    data_dir: &DataDir,
    options: &RunOptions,
    open: impl FnOnce(&Path) -> io::Result<(Arc<dyn Disk>, SnapshotPolicy)>,
) -> Result<Parts> {
    let node = data_dir.node()?;
    if let Some(why) = data_dir.removed()? {
        return Err(PermanentError(why).into());
    }
    if let Some(other) = options.advertise.filter(|other| *other != node.advertise) {
        return Err(PermanentError(format!(
            "this is coordinator {} at {}, and its address cannot be changed to {other}. Remove it and \
             join a new one with --advertise {other}: docs/guides/coordinators.md",
            node.name, node.advertise
        ))
        .into());
    }
    let clock = Arc::new(FilteredClock::new(SystemClock::shared()));
    let tls = Arc::new(data_dir.tls(&node, Arc::clone(&clock) as SharedClock)?);
    membership::warn_of_foreign_address(&node);
    membership::refuse_duplicate(data_dir, &node, &tls)
        .await
        .map_err(|error| PermanentError(error.to_string()))?;
    let log = open(&data_dir.path("log")).context("opening the Raft log")?;
    let parts = start_parts(data_dir, &node, log, &tls, clock).await?;
    keep_time(&parts);
    // Before the port opens: a join needs the CA key in the state.
    match data_dir.bootstrap_ca()? {
        Some(ca) => bootstrap_platform(data_dir, &node, &parts, &ca).await?,
        // Deleting the bootstrap directory may have been interrupted.
        None => data_dir.end_bootstrap()?,
    }
    let listen = options.listen.unwrap_or_else(|| wildcard_address(node.advertise));
    serve(&parts, listen).await?;
    tracing::info!(%listen, node = node.node, platform = %node.platform, "serving");
    lead(&parts);
    renew::start(data_dir, &node, &parts);
    Ok(parts)
}

/// The wildcard address of the advertised address's family, because an IPv4 socket accepts no IPv6 connections.
fn wildcard_address(advertise: SocketAddr) -> SocketAddr {
    let any = if advertise.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
    SocketAddr::new(any, advertise.port())
}

/// Starts the tasks that follow the log's time and compare the wall clock with the other coordinators'.
fn keep_time(parts: &Parts) {
    let (stop, follow) = (parts.tasks.token(), parts.time.clone().follow(parts.consensus.watch_applied()));
    parts.tasks.spawn("time", OnError::Log, async move {
        stop.run_until_cancelled(follow).await;
        Ok::<(), std::convert::Infallible>(())
    });
    let (stop, clock) = (parts.tasks.token(), Arc::clone(&parts.filtered_clock));
    let confirm = wall_clock::follow_majority(clock, parts.consensus.clone(), Arc::clone(&parts.tls));
    parts.tasks.spawn("clock", OnError::Log, async move {
        stop.run_until_cancelled(confirm).await;
        Ok::<(), std::convert::Infallible>(())
    });
}

/// Starts the task that deletes unused image archives.
fn sweep_images(parts: &Parts) {
    let (parts, stop) = (parts.clone(), parts.tasks.token());
    let tasks = parts.tasks.clone();
    tasks.spawn("images", OnError::Log, async move {
        let mut tick = tokio::time::interval(SWEEP);
        while stop.run_until_cancelled(tick.tick()).await.is_some() {
            let (over, keep) = (parts.pushes.over(parts.clock.monotonic()), parts.pushes.under_way());
            let spool = parts.spool.clone();
            let swept = simulated::blocking(move || {
                over.iter().for_each(|sha256| spool.remove(sha256));
                spool.sweep(&keep);
            });
            swept.await.ok();
        }
        Ok::<(), std::convert::Infallible>(())
    });
}

/// An error that a restart cannot fix. Its exit code tells systemd not to restart the service.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct PermanentError(String);

async fn start_parts(
    data_dir: &DataDir,
    node: &NodeFile,
    (disk, snapshots): (Arc<dyn Disk>, SnapshotPolicy),
    tls: &Arc<Tls>,
    filtered_clock: Arc<FilteredClock>,
) -> Result<Parts> {
    let clock = Arc::clone(&filtered_clock) as SharedClock;
    let config = Config {
        node_id: node.node,
        platform: node.group(),
        disk,
        timings: timings(&node.timings)?,
        snapshots,
        expect_existing: node.has_log,
    };
    let replica = Replica::default();
    let time = LogTime::new(Arc::clone(&clock), replica.clone());
    let stamps = time.clone();
    let consensus = Consensus::start(
        config,
        Box::new(replica.clone()),
        Arc::new(TlsDialer(Arc::clone(tls))),
        Arc::new(move || stamps.now().0),
    )
    .await?;
    if !node.has_log {
        data_dir.store_node(&NodeFile { has_log: true, ..node.clone() })?;
    }
    let proposer = Proposer::new(consensus.clone(), replica.clone());
    let seal = data_dir.seal_key()?;
    let ca_pem = data_dir.ca_pem()?;
    let authority = Authority::new(&ca_pem, seal, replica.clone(), proposer.clone(), Arc::clone(&clock));
    Ok(Parts {
        outboxes: Outboxes::new(&replica, clock.now_ms().saturating_mul(1_000)),
        consensus,
        replica,
        proposer,
        authority,
        sessions: Sessions::default(),
        tags: TagCache::default(),
        pushes: Pushes::default(),
        exec_sessions: ExecSessions::default(),
        tunnels: TunnelSessions::default(),
        spool: Spool::new(&data_dir.path("images")),
        liveness: LivenessTracker::default(),
        quorum: Quorum::default(),
        traces: Traces::default(),
        run: random_id()?,
        tls: Arc::clone(tls),
        clock,
        filtered_clock,
        time,
        tasks: TaskGroup::new(),
    })
}

fn random_id() -> Result<String> {
    let mut bytes = [0_u8; 16];
    getrandom::fill(&mut bytes).map_err(std::io::Error::other)?;
    Ok(hex::encode(bytes))
}

fn timings(name: &str) -> Result<Timings> {
    match name {
        "lan" => Ok(Timings::LAN),
        "vps" => Ok(Timings::VPS),
        "wan" => Ok(Timings::WAN),
        other => bail!("unknown timings `{other}`: use lan, vps or wan"),
    }
}

async fn serve(parts: &Parts, listen: SocketAddr) -> Result<()> {
    let listener = Listener::bind(listen).await.with_context(|| format!("listening on {listen}"))?;
    let refusals = Arc::new(RefusalLog::start(&parts.tasks, parts.proposer.clone()));
    let access = Access {
        table: access_table::table()?,
        revocations: Arc::new(Revoked {
            replica: parts.replica.clone(),
            members: Arc::clone(parts.tls.pins()),
        }),
        pins: Arc::clone(parts.tls.pins()),
        clock: Arc::clone(&parts.clock),
        audit: Arc::clone(&refusals) as Arc<dyn Audit>,
    };
    let identities = Identities {
        consensus: parts.consensus.clone(),
        replica: parts.replica.clone(),
        proposer: parts.proposer.clone(),
        authority: parts.authority.clone(),
        audit: Arc::clone(&refusals) as Arc<dyn Audit>,
        run: parts.run.clone(),
        clock: Arc::clone(&parts.filtered_clock),
    };
    let agents = AgentSessions {
        consensus: parts.consensus.clone(),
        replica: parts.replica.clone(),
        sessions: parts.sessions.clone(),
        pushes: parts.pushes.clone(),
        exec_sessions: parts.exec_sessions.clone(),
        tunnels: parts.tunnels.clone(),
        spool: parts.spool.clone(),
        clock: Arc::clone(&parts.clock),
        tasks: parts.tasks.clone(),
        parts: parts.clone(),
    };
    let control = ControlServer::new(Controls::new(parts.clone(), refusals));
    let routes = Routes::new(parts.consensus.raft_service())
        .add_service(IdentityServer::new(identities).max_decoding_message_size(IDENTITY_MAX))
        .add_service(AgentsServer::new(agents).max_decoding_message_size(MESSAGE_MAX))
        .add_service(control.max_decoding_message_size(1024 * 1024));
    server::start(
        &parts.tasks,
        listener,
        parts.tls.server_config()?,
        Arc::new(access),
        Limits::default(),
        routes,
    );
    Ok(())
}

/// Bootstraps a new platform: creates a single-node group, the platform record, and the encrypted CA key in the log.
async fn bootstrap_platform(
    data_dir: &DataDir,
    node: &NodeFile,
    parts: &Parts,
    ca: &muster_runtime::ca::Ca,
) -> Result<()> {
    let key = data_dir.key()?.digest().to_string();
    let first = Node { id: node.node, endpoint: node.advertise.to_string(), key };
    if let Err(error) = parts.consensus.initialize(first).await {
        // After an interrupted first run the group exists, but the steps below may be missing.
        tracing::info!(%error, "the Raft group already exists");
    }
    let init = CommandKind::Init { id: node.platform_id.clone(), name: node.platform.clone() };
    propose_once(&parts.proposer, init).await?;
    parts.proposer.propose(&Command::internal(CommandKind::RaiseFormat { to: STATE_FORMAT })).await?;
    for certificate in &data_dir.first_certificates()? {
        propose_once(&parts.proposer, record(certificate)).await?;
    }
    if !parts.replica.state().secrets.contains_key(CA_KEY) {
        propose_once(&parts.proposer, parts.authority.seal(CA_KEY, ca.key_pem().expose().as_bytes())?)
            .await?;
    }
    data_dir.end_bootstrap()
}

/// Proposes a bootstrap command, and succeeds also if an earlier run has applied it.
async fn propose_once(proposer: &Proposer, what: CommandKind) -> Result<()> {
    match proposer.propose(&Command::from_actor("init", None, what)).await {
        Ok(_) | Err(ChangeError::Rejected(Rejected::Exists { .. } | Rejected::Stale { .. })) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Starts the task that runs a [`Leader`] whenever this node is elected.
fn lead(parts: &Parts) {
    let (parts, stop) = (parts.clone(), parts.tasks.token());
    let tasks = parts.tasks.clone();
    tasks.spawn("lead", OnError::Shutdown, async move {
        let mut leadership = parts.consensus.watch_leadership();
        let duty = async {
            loop {
                let began = leadership.wait_for(|now| now.am_leader).await.map(|now| *now);
                let Ok(this) = began else { return };
                tracing::info!("this coordinator is now the leader");
                Leader::new(parts.clone()).lead_until(leader::ended(&mut leadership, this)).await;
                tracing::info!("this coordinator is no longer the leader");
                if leadership.has_changed().is_err() {
                    return;
                }
            }
        };
        stop.run_until_cancelled(duty).await;
        Ok::<(), std::convert::Infallible>(())
    });
}

async fn wait_for_end(data_dir: &DataDir, parts: &Parts, terminated: impl Future<Output = ()>) -> Result<()> {
    let failure = tokio::select! {
        () = terminated => None,
        failure = failed(data_dir, parts) => Some(failure),
    };
    match failure {
        // Memory may be ahead of the disk, so stop without transferring leadership.
        Some(reason) => {
            parts.consensus.halt().await;
            Err(reason)
        }
        None => {
            parts.consensus.shutdown(TRANSFER_TIMEOUT).await;
            Ok(parts.tasks.drain(DRAIN).await?)
        }
    }
}

/// Resolves with the reason when the coordinator must stop. The error is [`PermanentError`] if a restart cannot help.
pub async fn failed(data_dir: &DataDir, parts: &Parts) -> anyhow::Error {
    let node = match data_dir.node() {
        Ok(node) => node,
        Err(error) => return error,
    };
    let stop = parts.tasks.token();
    tokio::select! {
        reason = parts.consensus.failed() => anyhow::Error::msg(reason),
        () = stop.cancelled() => anyhow::Error::msg("an essential task failed"),
        lost = membership::lost(data_dir, &node, parts) => exit_error(data_dir, lost),
    }
}

fn exit_error(data_dir: &DataDir, lost: StopReason) -> anyhow::Error {
    let why = match lost {
        StopReason::Misconfigured(why) => why,
        StopReason::Removed(why) => {
            if let Err(error) = data_dir.mark_removed(&why) {
                tracing::error!(error = format!("{error:#}"), "cannot record this coordinator's removal");
            }
            why
        }
    };
    PermanentError(why).into()
}
