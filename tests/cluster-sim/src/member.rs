//! A simulated host with a real coordinator, which joins if necessary and runs until it is stopped.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use muster_cluster_tests::operator::Operator;
use muster_consensus::SnapshotPolicy;
use muster_coordinator::data_dir::DataDir;
use muster_coordinator::lifecycle::init::{self, Init, Join};
use muster_coordinator::lifecycle::run::{self, RunOptions};
use muster_coordinator::shared::Parts;
use muster_coordinator::snapshots::Schedule;
use muster_model::ids::Name;
use muster_runtime::clock::SystemClock;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::network::Network;
use crate::sim_disk::SimDisk;

/// Timeout of the leadership transfer at shutdown.
const HANDOVER: Duration = Duration::from_secs(3);

/// The delay between attempts to join.
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// The trial's handle to a coordinator, which outlives its restarts.
pub struct Member {
    pub name: String,
    pub address: SocketAddr,
    dir: PathBuf,
    context: PathBuf,
    log: Mutex<SimDisk>,
    parts: Mutex<Option<Parts>>,
    end: Notify,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Member {
    /// A host with an empty log. All coordinators of a trial share the folder.
    #[must_use]
    pub fn new(name: &str, address: SocketAddr, folder: &std::path::Path) -> Self {
        Self {
            name: name.to_owned(),
            address,
            dir: folder.join(name),
            context: folder.join("admin.json"),
            log: Mutex::default(),
            parts: Mutex::default(),
            end: Notify::new(),
        }
    }

    /// Runs `init` on this coordinator.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn init_platform(&self) -> anyhow::Result<()> {
        let options = Init {
            platform: Name::new("shop")?,
            name: Name::new(&self.name)?,
            advertise: self.address,
            timings: "vps".to_owned(),
            context: self.context.clone(),
        };
        init::init(&DataDir::new(&self.dir), &options)
    }

    /// A client of this coordinator with the first administrator's context.
    #[must_use]
    pub fn operator(&self) -> Operator {
        Operator::new(&self.context, self.address, &SystemClock::shared())
    }

    /// The coordinator's components, while it is running.
    #[must_use]
    pub fn parts(&self) -> Option<Parts> {
        lock(&self.parts).clone()
    }

    /// The disk of its log.
    #[must_use]
    pub fn log(&self) -> SimDisk {
        lock(&self.log).clone()
    }

    /// Records that the host has stopped. `log` is the disk for its next start.
    pub fn stopped(&self, log: SimDisk) {
        *lock(&self.log) = log;
        lock(&self.parts).take();
    }

    /// Requests a graceful shutdown, like SIGTERM.
    pub fn end(&self) {
        self.end.notify_waiters();
    }

    /// Whether `init` or `join` has completed.
    #[must_use]
    pub fn is_joined(&self) -> bool {
        DataDir::new(&self.dir).is_joined()
    }

    /// Whether the coordinator has recorded its own removal.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        DataDir::new(&self.dir).removed().is_ok_and(|why| why.is_some())
    }

    /// The host's main task. It joins through `others`.
    ///
    /// # Errors
    /// The coordinator stopped for a reason other than a shutdown or its removal.
    pub async fn run(self: Arc<Self>, network: Network, others: Vec<Arc<Self>>) -> anyhow::Result<()> {
        network.here(self.address.ip());
        let ended = self.serve(&others).await;
        lock(&self.parts).take();
        if self.is_removed() { Ok(()) } else { ended }
    }

    async fn serve(&self, others: &[Arc<Self>]) -> anyhow::Result<()> {
        let data_dir = DataDir::new(&self.dir);
        let end = self.end.notified();
        while !data_dir.is_joined() {
            for other in others {
                if let Err(error) = self.join(&data_dir, other).await {
                    tracing::warn!(error = format!("{error:#}"), "not joined yet");
                    sleep(RETRY_DELAY).await;
                }
            }
        }
        let _lock = data_dir.lock()?;
        let snapshots = Schedule { every: Duration::from_secs(3600), keep: 0 };
        let options = RunOptions { listen: None, advertise: None, snapshots };
        // Snapshot often, so that a coordinator that was offline must catch up from a snapshot.
        let policy = SnapshotPolicy {
            entries: 60,
            min_interval: Duration::from_secs(1),
            keep: 20,
            ..SnapshotPolicy::default()
        };
        let disk = self.log();
        let parts = run::start(&data_dir, &options, |_| Ok((Arc::new(disk), policy))).await?;
        *lock(&self.parts) = Some(parts.clone());
        tokio::select! {
            failure = run::failed(&data_dir, &parts) => Err(failure),
            () = end => {
                parts.consensus.shutdown(HANDOVER).await;
                Ok(parts.tasks.drain(HANDOVER).await?)
            }
        }
    }

    async fn join(&self, data_dir: &DataDir, other: &Self) -> anyhow::Result<()> {
        if data_dir.is_joined() {
            return Ok(());
        }
        let token = other.operator().token("coordinator", 0).await?;
        let options = Join {
            coordinators: vec![other.address.to_string()],
            token,
            name: Name::new(&self.name)?,
            advertise: self.address,
            timings: "vps".to_owned(),
        };
        init::join(data_dir, &options).await
    }
}
