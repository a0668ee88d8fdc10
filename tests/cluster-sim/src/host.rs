//! A host that runs the real agent, with an in-memory container runtime and no network configuration.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use muster_agent::container::runtime::fake::Fake;
use muster_agent::control::enroll::{self, JoinOptions};
use muster_agent::control::session;
use muster_agent::decide::network_problem::Problem;
use muster_agent::reconcile::upkeep::{NetworkKeeper, keep_network};
use muster_agent::reconcile::worker;
use muster_agent::shared::{Ours, Shared};
use muster_agent::state::identity_dir::IdentityDir;
use muster_agent::storage::files::Files;
use muster_cluster_tests::operator::Operator;
use muster_model::ids::BootId;
use muster_model::network::HostNetwork;
use muster_model::observed::HostFacts;
use muster_runtime::clock::SystemClock;
use muster_runtime::keys::NodeKey;
use muster_runtime::state_dir::create_private_dir;
use muster_runtime::tasks::{OnError, TaskGroup};
use tokio::time::sleep;

/// The only image available.
pub const IMAGE: &str = "web:1";
/// The delay between attempts to join.
const RETRY_DELAY: Duration = Duration::from_millis(300);

pub struct Host {
    name: String,
    address: IpAddr,
    dir: PathBuf,
    /// Its containers.
    pub engine: Arc<Fake>,
}

struct NoopNetwork;

impl NetworkKeeper for NoopNetwork {
    fn ensure<'a>(&'a mut self, _: &'a HostNetwork, _: &'a [Ipv4Addr]) -> BoxFuture<'a, Vec<Problem>> {
        async { Vec::new() }.boxed()
    }
}

impl Host {
    /// A host that has not joined yet. `folder` must be on a tmpfs. The key determines the host's ID, and thus the order in
    /// which the platform considers hosts.
    ///
    /// # Panics
    /// The state directory cannot be written.
    #[must_use]
    pub fn new(name: &str, address: IpAddr, folder: &Path, key: &NodeKey) -> Self {
        let (engine, dir) = (Arc::new(Fake::with_image(IMAGE)), folder.join(name));
        create_private_dir(&dir.join("state")).expect("a new directory can be made");
        key.store(&dir.join("state").join(enroll::KEY)).expect("a new key can be written");
        Self { name: name.to_owned(), address, dir, engine }
    }

    /// Joins through one of these coordinators, then runs the agent indefinitely.
    ///
    /// # Errors
    /// The agent fails.
    pub async fn live(&self, operators: &[Operator]) -> anyhow::Result<()> {
        for operator in operators.iter().cycle() {
            match self.join(operator).await {
                Ok(()) => break,
                Err(error) => tracing::warn!(error = format!("{error:#}"), "not joined yet"),
            }
            sleep(RETRY_DELAY).await;
        }
        let (state, clock) = (self.dir.join("state"), SystemClock::shared());
        let dir = IdentityDir::new(&state);
        let (record, link) = (dir.record()?, Arc::new(dir.link(Arc::clone(&clock))?));
        let ours = Ours {
            host: record.host,
            platform: record.platform_id,
            boot: BootId(format!("{}-1", self.name)),
        };
        let files = Files::open(&self.dir.join("files"))?;
        let shared = Shared::open(ours, &state, files, Arc::clone(&self.engine) as _, clock)?;
        shared.state().facts = HostFacts {
            cpu_millis: 4_000,
            memory_bytes: 8 << 30,
            disk_bytes: 100 << 30,
            disk_free_percent: 90,
            ..HostFacts::default()
        };
        let group = TaskGroup::new();
        let same = || Arc::clone(&shared);
        group.spawn("worker", OnError::Shutdown, worker::run(same(), group.clone()));
        group.spawn("network", OnError::Shutdown, keep_network(same(), Box::new(NoopNetwork), group.clone()));
        group.spawn("session", OnError::Shutdown, session::run(same(), link, group.clone()));
        group.token().cancelled().await;
        anyhow::bail!("a task of the agent on {} has stopped", self.name)
    }

    async fn join(&self, operator: &Operator) -> anyhow::Result<()> {
        let options = JoinOptions {
            coordinators: operator.context.endpoints.clone(),
            token: operator.token("host", 0).await?,
            name: Some(self.name.clone()),
            advertise: Some(self.address.to_string()),
            zone: None,
            labels: BTreeMap::new(),
            adopt: false,
        };
        enroll::join(&self.dir.join("state"), options).await.map(drop)
    }
}
