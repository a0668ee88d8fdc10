//! Reconciles the host's network and disk in a task of its own, so that it and the worker never block each other.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use muster_model::network::HostNetwork;
use muster_runtime::tasks::TaskGroup;

use crate::network::engine::NetworkEngine;
use crate::network::{Network, Problem, Stops, egress};
use crate::state::shared::{Shared, pause};
use crate::storage::disk::Disk;

/// Between two looks: flushed rules are back well within 10 s.
const PERIOD: Duration = Duration::from_secs(5);
/// Longest time that one look may take.
const LIMIT: Duration = Duration::from_secs(60);

/// Operators see it only if this machine gets the session after all.
const APART: &str = "another machine connected with this host's identity; this machine stays out of the mesh and starts \
     no member until its session has been stable for several seconds";

/// Whatever brings the host's network to the plan.
pub trait NetworkKeeper: Send {
    /// Brings it there, with these addresses of closed networks let out; what is wrong afterwards.
    fn ensure<'a>(
        &'a mut self,
        plan: &'a HostNetwork,
        let_out: &'a [Ipv4Addr],
    ) -> BoxFuture<'a, Vec<Problem>>;
}

impl<E: NetworkEngine> NetworkKeeper for Network<E> {
    fn ensure<'a>(
        &'a mut self,
        plan: &'a HostNetwork,
        let_out: &'a [Ipv4Addr],
    ) -> BoxFuture<'a, Vec<Problem>> {
        Box::pin(Self::ensure(self, plan, let_out))
    }
}

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn keep_network(
    shared: Arc<Shared>,
    mut keeper: Box<dyn NetworkKeeper>,
    group: TaskGroup,
) -> Result<(), Infallible> {
    let token = group.token();
    let mut turned_away = shared.turned_away.subscribe();
    while !token.is_cancelled() {
        let plan = shared.state().host.plan().map(|plan| (plan.network.clone(), egress::let_out(plan)));
        let apart = *turned_away.borrow_and_update();
        let round = async {
            if let Some((plan, let_out)) = plan {
                ensure(&shared, keeper.as_mut(), plan, &let_out, apart).await;
            }
            pause(PERIOD, &shared.network_wake).await;
        };
        tokio::select! {
            biased;
            () = token.cancelled() => {}
            // Also in the middle of a look: a clone's first one would end in the mesh.
            _ = turned_away.changed() => {}
            () = round => {}
        }
    }
    Ok(())
}

/// A machine that is turned away stays `apart`. With the host's key it would draw the host's packets to itself, and its
/// members would speak to the others under the names of the host's own.
async fn ensure(
    shared: &Shared,
    keeper: &mut dyn NetworkKeeper,
    plan: HostNetwork,
    let_out: &[Ipv4Addr],
    apart: bool,
) {
    let alone = apart.then(|| HostNetwork { mesh: None, ..plan.clone() });
    let look = keeper.ensure(alone.as_ref().unwrap_or(&plan), let_out);
    let Ok(mut problems) = tokio::time::timeout(LIMIT, look).await else {
        tracing::warn!("network check timed out");
        return;
    };
    if apart {
        problems.push(Problem { code: "turned-away", text: APART.to_owned(), stops: Stops::Everything });
    }
    let conditions = problems.iter().map(Problem::condition).collect();
    let news = {
        let mut state = shared.state();
        state.facts.shut_out = refused(&plan, &problems);
        let now = Some((plan, problems));
        let news = state.network != now;
        state.network = now;
        news
    };
    shared.say("network", conditions);
    if news {
        shared.wake.notify_one();
        shared.changed.notify_one();
    }
}

/// Addresses that the filter refuses now. Said only once it is so: others rely on it.
fn refused(plan: &HostNetwork, problems: &[Problem]) -> Vec<Ipv4Addr> {
    let filtered = !problems.iter().any(|problem| problem.stops == Stops::Everything);
    if filtered { plan.shut_out.clone() } else { Vec::new() }
}

/// Watches the disk, runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn keep_disk(shared: Arc<Shared>, disk: Disk, group: TaskGroup) -> Result<(), Infallible> {
    let token = group.token();
    while !token.is_cancelled() {
        match tokio::task::block_in_place(|| disk.look()) {
            Ok(fill) => {
                let (condition, encryption) = (disk.condition(fill), disk.encryption());
                let mut state = shared.state();
                state.facts.encryption = encryption;
                let changed = state.gates.disk_full != fill.full();
                state.gates.disk_full = fill.full();
                state.facts.disk_bytes = fill.bytes;
                state.facts.disk_free_percent = fill.free_percent();
                drop(state);
                shared.say("disk", condition.into_iter().collect());
                if changed {
                    shared.wake.notify_one();
                }
            }
            Err(error) => tracing::warn!(error, "cannot check disk usage"),
        }
        token.run_until_cancelled(tokio::time::sleep(PERIOD)).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_said_to_be_refused_while_the_filter_is_not_loaded() {
        let plan = HostNetwork { shut_out: vec![Ipv4Addr::new(172, 31, 30, 18)], ..HostNetwork::default() };
        let problem = |stops| Problem { code: "x", text: String::new(), stops };
        assert_eq!(refused(&plan, &[problem(Stops::Nothing)]), plan.shut_out);
        assert!(refused(&plan, &[problem(Stops::Everything)]).is_empty());
    }
}
