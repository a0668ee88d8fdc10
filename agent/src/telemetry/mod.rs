//! The agent as the bridge to the monitoring services: one task each for metrics, logs and traces.
//! Each task is idle until the host plan has its part, and its failure affects nothing else.

mod coordinators;
mod counters;
mod inbox;
pub mod logs;
mod metrics;
pub mod traces;

pub use counters::Counters;
pub use inbox::{Batch, Inbox};
pub(crate) use metrics::Cgroups;

use std::convert::Infallible;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;

use muster_model::plan::{HostPlan, Telemetry};
use muster_runtime::metrics::ListenAddress;
use muster_runtime::tasks::{OnError, TaskGroup};
use tokio::sync::watch;

use self::coordinators::Coordinators;
use crate::shared::Shared;
use crate::state::identity_dir::Link;

/// What every part works with.
#[derive(Clone)]
pub struct Context {
    /// The agent's state.
    pub shared: Arc<Shared>,
    /// The agent's tasks.
    pub group: TaskGroup,
    /// The platform's name.
    pub platform: String,
    /// The host's name.
    pub host: String,
    /// The agent's state directory.
    pub state: PathBuf,
    /// The counters on the agent's page of metrics.
    pub counters: Counters,
}

impl Context {
    /// The host plan, and every later one.
    #[must_use]
    pub fn plans(&self) -> watch::Receiver<Option<Arc<HostPlan>>> {
        self.shared.plans.subscribe()
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = Result<(), Infallible>> + Send + 'static) {
        let stop = self.group.token();
        self.group
            .spawn(name, OnError::Log, async move { stop.run_until_cancelled(task).await.unwrap_or(Ok(())) });
    }

    /// One part of the plan; it changes only when that part does.
    fn part<T>(&self, pick: fn(&Telemetry) -> &Option<T>) -> watch::Receiver<Option<T>>
    where
        T: Clone + PartialEq + Send + Sync + 'static,
    {
        let mut plans = self.plans();
        let of =
            move |plan: &Option<Arc<HostPlan>>| plan.as_ref().and_then(|plan| pick(&plan.telemetry).clone());
        let (sender, part) = watch::channel(of(&plans.borrow_and_update()));
        self.spawn("telemetry plan", async move {
            while plans.changed().await.is_ok() {
                let new = of(&plans.borrow_and_update());
                if *sender.borrow() != new {
                    sender.send_replace(new);
                }
            }
            Ok(())
        });
        part
    }
}

/// Starts the tasks.
pub fn start(context: &Context, link: Arc<Link>, listen: ListenAddress) {
    let coordinators = Arc::new(Coordinators::new(link));
    let plan = context.part(|telemetry| &telemetry.metrics);
    context.spawn("metrics", metrics::run(context.clone(), plan, Arc::clone(&coordinators), listen));

    let plan = context.part(|telemetry| &telemetry.logs);
    let inbox = inbox::open(context, &coordinators, "logs", plan.clone());
    context.spawn("log shipper", logs::run(context.clone(), plan, inbox));

    let plan = context.part(|telemetry| &telemetry.traces);
    let inbox = inbox::open(context, &coordinators, "traces", plan.clone());
    context.spawn("traces", traces::run(context.clone(), plan, inbox));
}
