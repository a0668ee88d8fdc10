//! A host with the real agent, whose container engine is one in memory and whose network is always as it should be.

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

/// The one image that there is.
pub const IMAGE: &str = "web:1";
/// Between two tries to join.
const AGAIN: Duration = Duration::from_millis(300);

/// The host.
pub struct Host {
    name: String,
    address: IpAddr,
    dir: PathBuf,
    /// Its containers.
    pub engine: Arc<Fake>,
}

struct Fine;

impl NetworkKeeper for Fine {
    fn ensure<'a>(&'a mut self, _: &'a HostNetwork, _: &'a [Ipv4Addr]) -> BoxFuture<'a, Vec<Problem>> {
        async { Vec::new() }.boxed()
    }
}

impl Host {
    /// Without a platform yet. `folder` is on a memory file system. The key is the host's identity: the platform looks at
    /// hosts in its order.
    ///
    /// # Panics
    /// There are no files to be had.
    #[must_use]
    pub fn new(name: &str, address: IpAddr, folder: &Path, key: &NodeKey) -> Self {
        let (engine, dir) = (Arc::new(Fake::with_image(IMAGE)), folder.join(name));
        create_private_dir(&dir.join("state")).expect("a new directory can be made");
        key.store(&dir.join("state").join(enroll::KEY)).expect("a new key can be written");
        Self { name: name.to_owned(), address, dir, engine }
    }

    /// Joins through one of these coordinators, then lives for ever.
    ///
    /// # Errors
    /// It cannot live.
    pub async fn live(&self, operators: &[Operator]) -> anyhow::Result<()> {
        for operator in operators.iter().cycle() {
            match self.join(operator).await {
                Ok(()) => break,
                Err(error) => tracing::warn!(error = format!("{error:#}"), "not joined yet"),
            }
            sleep(AGAIN).await;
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
        group.spawn("network", OnError::Shutdown, keep_network(same(), Box::new(Fine), group.clone()));
        group.spawn("session", OnError::Shutdown, session::run(same(), link, group.clone()));
        group.token().cancelled().await;
        anyhow::bail!("a task of the agent on {} has stopped", self.name)
    }

    async fn join(&self, operator: &Operator) -> anyhow::Result<()> {
        let wish = JoinOptions {
            coordinators: operator.context.endpoints.clone(),
            token: operator.token("host", 0).await?,
            name: Some(self.name.clone()),
            advertise: Some(self.address.to_string()),
            zone: None,
            labels: BTreeMap::new(),
            adopt: false,
        };
        enroll::join(&self.dir.join("state"), wish).await.map(drop)
    }
}
