//! Reconciles the host's network in a task of its own, so that it and the worker never block each other.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join};
use muster_model::network::HostNetwork;
use muster_runtime::tasks::TaskGroup;

use crate::container::runtime::networks::NetworkEngine;
use crate::decide::egress;
use crate::decide::network_problem::{Problem, Stops};
use crate::network::{Network, reset};
use crate::shared::{Shared, pause};

/// Interval of the passes while something changes or is wrong: flushed rules are back well within 10 s.
const PERIOD: Duration = Duration::from_secs(5);
/// Interval of the passes while nothing is known to have changed.
const IDLE_PERIOD: Duration = Duration::from_secs(120);
/// Timeout of one pass.
const PASS_TIMEOUT: Duration = Duration::from_secs(60);

/// The condition of a rejected machine. Operators see it only if this machine later obtains the session.
const ISOLATED: &str = "another machine connected with this host's identity; this machine stays out of the mesh and starts \
     no member until its session has been stable for several seconds";

/// Applies a plan to the host's network.
pub trait NetworkKeeper: Send {
    /// Applies the plan and returns the remaining problems. `let_out` lists the addresses in closed networks that are
    /// allowed egress.
    fn ensure<'a>(
        &'a mut self,
        plan: &'a HostNetwork,
        let_out: &'a [Ipv4Addr],
    ) -> BoxFuture<'a, Vec<Problem>>;

    /// Loads only the filter. Returns whether it is in effect; if not, a full pass follows.
    fn load_filter<'a>(
        &'a mut self,
        _plan: &'a HostNetwork,
        _let_out: &'a [Ipv4Addr],
    ) -> BoxFuture<'a, bool> {
        Box::pin(async { false })
    }

    /// Closes the members' connections to addresses that the filter now refuses.
    fn close_connections<'a>(&self, _shared: &'a Shared, _addresses: &'a [Ipv4Addr]) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Waits until the host may have drifted from the applied plan. The default returns immediately.
    fn drift<'a>(&'a self, _plan: &'a HostNetwork) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }
}

impl<E: NetworkEngine> NetworkKeeper for Network<E> {
    fn ensure<'a>(
        &'a mut self,
        plan: &'a HostNetwork,
        let_out: &'a [Ipv4Addr],
    ) -> BoxFuture<'a, Vec<Problem>> {
        Box::pin(Self::ensure(self, plan, let_out))
    }

    fn load_filter<'a>(&'a mut self, plan: &'a HostNetwork, let_out: &'a [Ipv4Addr]) -> BoxFuture<'a, bool> {
        Box::pin(Self::load_filter(self, plan, let_out))
    }

    fn close_connections<'a>(&self, shared: &'a Shared, addresses: &'a [Ipv4Addr]) -> BoxFuture<'a, ()> {
        Box::pin(reset::close_connections(shared, addresses))
    }

    fn drift<'a>(&'a self, plan: &'a HostNetwork) -> BoxFuture<'a, ()> {
        Box::pin(Self::drift(self, plan))
    }
}

/// Reconciles the network until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn keep_network(
    shared: Arc<Shared>,
    mut keeper: Box<dyn NetworkKeeper>,
    group: TaskGroup,
) -> Result<(), Infallible> {
    let token = group.token();
    let mut is_duplicate = shared.is_duplicate.subscribe();
    let mut let_out_before = Vec::new();
    while !token.is_cancelled() {
        let plan = shared.state().host.plan().map(|plan| (plan.network.clone(), egress::let_out(plan)));
        let isolated = *is_duplicate.borrow_and_update();
        let round = async {
            let Some((plan, let_out)) = plan else { return pause(PERIOD, &shared.network_wake).await };
            let keeper = keeper.as_mut();
            let same_egress = std::mem::replace(&mut let_out_before, let_out.clone()) == let_out;
            let fenced = !isolated && fence(&shared, keeper, &plan, &let_out).await;
            if fenced && same_egress && record_fence(&shared, &plan) {
                // The full pass can wait: a failover needs the CPU now.
                return pause(PERIOD, &shared.network_wake).await;
            }
            if !ensure(&shared, keeper, plan.clone(), &let_out, isolated).await {
                return pause(PERIOD, &shared.network_wake).await;
            }
            let drift = tokio::time::timeout(IDLE_PERIOD, keeper.drift(&plan));
            tokio::select! {
                biased;
                () = shared.network_wake.notified() => {}
                _ = join(tokio::time::sleep(PERIOD), drift) => {}
            }
        };
        tokio::select! {
            biased;
            () = token.cancelled() => {}
            // This also interrupts a pass: otherwise the first pass of a cloned machine would join the mesh.
            _ = is_duplicate.changed() => {}
            () = round => {}
        }
    }
    Ok(())
}

/// Fences off new addresses ahead of the rest of the plan, because a failover waits for that. Returns true if there
/// were any and they are now confirmed.
async fn fence(
    shared: &Shared,
    keeper: &mut dyn NetworkKeeper,
    plan: &HostNetwork,
    let_out: &[Ipv4Addr],
) -> bool {
    // After a pass that failed, the next one would withdraw the confirmation again.
    let works = shared.state().network.as_ref().is_some_and(|(_, problems)| is_filtered(problems));
    if !works || unconfirmed(shared, &plan.shut_out).is_empty() || !keeper.load_filter(plan, let_out).await {
        return false;
    }
    confirm(shared, keeper, plan.shut_out.clone()).await;
    true
}

/// Records the plan as applied if it differs only in `shut_out` from one that was applied without a problem.
fn record_fence(shared: &Shared, plan: &HostNetwork) -> bool {
    let mut state = shared.state();
    let Some((done, problems)) = &mut state.network else { return false };
    if !problems.is_empty() || *plan != (HostNetwork { shut_out: plan.shut_out.clone(), ..done.clone() }) {
        return false;
    }
    done.shut_out.clone_from(&plan.shut_out);
    drop(state);
    shared.wake.notify_one();
    true
}

fn unconfirmed(shared: &Shared, addresses: &[Ipv4Addr]) -> Vec<Ipv4Addr> {
    let state = shared.state();
    addresses.iter().filter(|address| !state.facts.shut_out.contains(address)).copied().collect()
}

/// Reports the addresses that the filter refuses, after closing the connections to the new ones.
async fn confirm(shared: &Shared, keeper: &mut dyn NetworkKeeper, refused: Vec<Ipv4Addr>) {
    let new = unconfirmed(shared, &refused);
    if !new.is_empty() {
        keeper.close_connections(shared, &new).await;
    }
    let before = std::mem::replace(&mut shared.state().facts.shut_out, refused.clone());
    if before != refused {
        shared.changed.notify_one();
    }
}

/// Runs one full pass. Returns true if it found no problem.
///
/// A machine whose session the leader rejects as a duplicate stays `isolated` from the mesh. With the host's key it
/// would attract the host's traffic, and its members would impersonate those of the host.
async fn ensure(
    shared: &Shared,
    keeper: &mut dyn NetworkKeeper,
    plan: HostNetwork,
    let_out: &[Ipv4Addr],
    isolated: bool,
) -> bool {
    let without_mesh = isolated.then(|| HostNetwork { mesh: None, ..plan.clone() });
    let pass = keeper.ensure(without_mesh.as_ref().unwrap_or(&plan), let_out);
    let Ok(mut problems) = tokio::time::timeout(PASS_TIMEOUT, pass).await else {
        tracing::warn!("network check timed out");
        return false;
    };
    if isolated {
        problems.push(Problem { code: "turned-away", text: ISOLATED.to_owned(), stops: Stops::Everything });
    }
    confirm(shared, keeper, refused(&plan, &problems)).await;
    let (intact, conditions) = (problems.is_empty(), problems.iter().map(Problem::condition).collect());
    let changed = {
        let mut state = shared.state();
        let now = Some((plan, problems));
        let changed = state.network != now;
        state.network = now;
        changed
    };
    shared.say("network", conditions);
    if changed {
        shared.wake.notify_one();
        shared.changed.notify_one();
    }
    intact
}

/// The addresses that are fenced off. They are reported only while the firewall rules are loaded, because failovers rely on it.
fn refused(plan: &HostNetwork, problems: &[Problem]) -> Vec<Ipv4Addr> {
    if is_filtered(problems) { plan.shut_out.clone() } else { Vec::new() }
}

fn is_filtered(problems: &[Problem]) -> bool {
    !problems.iter().any(|problem| problem.stops == Stops::Everything)
}

#[cfg(test)]
mod tests {
    use muster_runtime::tasks::OnError;
    use tokio::sync::mpsc;

    use super::*;
    use crate::fixtures;

    /// Sends the name of each call, and whether an address was confirmed by then.
    struct Calls(mpsc::UnboundedSender<(&'static str, bool)>, Arc<Shared>);

    impl Calls {
        fn note<'a, T: Send + 'a>(&self, name: &'static str, result: T) -> BoxFuture<'a, T> {
            self.0.send((name, !self.1.state().facts.shut_out.is_empty())).unwrap();
            Box::pin(async { result })
        }
    }

    impl NetworkKeeper for Calls {
        fn ensure<'a>(&'a mut self, _: &'a HostNetwork, _: &'a [Ipv4Addr]) -> BoxFuture<'a, Vec<Problem>> {
            self.note("ensure", Vec::new())
        }

        fn load_filter<'a>(&'a mut self, _: &'a HostNetwork, _: &'a [Ipv4Addr]) -> BoxFuture<'a, bool> {
            self.note("filter", true)
        }

        fn close_connections<'a>(&self, _: &'a Shared, _: &'a [Ipv4Addr]) -> BoxFuture<'a, ()> {
            self.note("close", ())
        }

        fn drift<'a>(&'a self, _: &'a HostNetwork) -> BoxFuture<'a, ()> {
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test]
    async fn an_address_is_confirmed_after_filter_and_sockets_and_before_the_full_pass() {
        let dir = tempfile::tempdir().unwrap();
        let (shared, group) = (fixtures::agent(dir.path()), TaskGroup::new());
        let mut plan = fixtures::plan(1, Vec::new());
        shared.state().host.ledger.plan = Some(Arc::new(plan.clone()));
        let (to, mut calls) = mpsc::unbounded_channel();
        let keeper = Box::new(Calls(to, Arc::clone(&shared)));
        group.spawn("network", OnError::Log, keep_network(Arc::clone(&shared), keeper, group.clone()));
        assert_eq!(calls.recv().await, Some(("ensure", false)));
        plan.network.shut_out.push(Ipv4Addr::new(172, 31, 30, 18));
        shared.state().host.ledger.plan = Some(Arc::new(plan.clone()));
        shared.network_wake.notify_one();
        assert_eq!(calls.recv().await, Some(("filter", false)));
        assert_eq!(calls.recv().await, Some(("close", false)));
        assert_eq!(shared.state().network, Some((plan.network, Vec::new())), "members need not wait");
        shared.network_wake.notify_one();
        assert_eq!(calls.recv().await, Some(("ensure", true)));
        group.token().cancel();
    }

    #[test]
    fn no_address_is_reported_as_fenced_while_the_filter_is_not_loaded() {
        let plan = HostNetwork { shut_out: vec![Ipv4Addr::new(172, 31, 30, 18)], ..HostNetwork::default() };
        let problem = |stops| Problem { code: "x", text: String::new(), stops };
        assert_eq!(refused(&plan, &[problem(Stops::Nothing)]), plan.shut_out);
        assert!(refused(&plan, &[problem(Stops::Everything)]).is_empty());
    }
}
