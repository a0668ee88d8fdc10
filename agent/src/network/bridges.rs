//! Creates missing Docker networks and removes unused ones. A network is never changed while a container uses it.

use std::collections::BTreeSet;
use std::path::Path;

use muster_model::network::NetworkPlan;

use super::engine::wanted;
use super::names;
use super::routes::{Route, overlap};
use crate::container::runtime::networks::{EngineNetwork, NetworkEngine, engine_network};
use crate::decide::network_problem::Problem;

/// Whether the kernel has an interface of this name.
#[must_use]
pub fn interface_exists(name: &str) -> bool {
    Path::new("/sys/class/net").join(name).exists()
}

/// The index of the interface of this name. An interface that is created again gets a new one.
pub(super) fn interface_index(name: &str) -> Option<u32> {
    let file = Path::new("/sys/class/net").join(name).join("ifindex");
    std::fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// The host's state at the start of a pass.
pub struct Inventory<'a> {
    /// All Docker networks.
    pub networks: &'a [EngineNetwork],
    /// All routes of the host.
    pub routes: &'a [Route],
    /// Muster's interfaces.
    pub ours: &'a BTreeSet<String>,
}

/// Creates missing networks. One that differs from the plan is re-created only if no container is attached.
pub async fn ensure<E: NetworkEngine>(
    engine: &E,
    platform: &str,
    plans: &[NetworkPlan],
    seen: &Inventory<'_>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    for plan in plans {
        let made = match wanted(plan, platform) {
            Ok(wanted) => one(engine, plan, &wanted, seen).await,
            Err(text) => Err(Problem::network("net-plan", &plan.name, text)),
        };
        problems.extend(made.err());
    }
    for stale in leftovers(seen.networks, plans, platform) {
        // Docker refuses while a container is attached. The network then keeps its firewall rules until a later pass.
        if engine.remove_network(&stale.id).await.is_ok() {
            tracing::info!(network = stale.name, "unused network removed");
        }
    }
    problems
}

/// The platform's networks that are not in the plan.
pub fn leftovers<'a>(
    networks: &'a [EngineNetwork],
    plans: &[NetworkPlan],
    platform: &str,
) -> Vec<&'a EngineNetwork> {
    let planned: BTreeSet<String> = plans.iter().map(|plan| engine_network(&plan.name)).collect();
    let ours = |network: &&EngineNetwork| network.platform() == Some(platform);
    networks.iter().filter(ours).filter(|network| !planned.contains(&network.name)).collect()
}

async fn one<E: NetworkEngine>(
    engine: &E,
    plan: &NetworkPlan,
    wanted: &EngineNetwork,
    seen: &Inventory<'_>,
) -> Result<(), Problem> {
    let refused = |code, text: String| Err(Problem::network(code, &plan.name, text));
    let there = seen.networks.iter().find(|network| network.name == wanted.name);
    if let Some(there) = there {
        if there.platform() != wanted.platform() {
            return refused(
                "net-foreign",
                format!(
                    "Docker network {0} exists but was not created by this platform; remove or rename it \
                     (`docker network rm {0}`)",
                    there.name
                ),
            );
        }
        let mut wrong = there.differences(wanted);
        if !interface_exists(&names::bridge(&plan.name)) {
            wrong.push("its bridge is missing".to_owned());
        }
        if wrong.is_empty() {
            return Ok(());
        }
        if engine.remove_network(&there.id).await.is_err() {
            return refused(
                "net-options",
                format!(
                    "Docker network {} is misconfigured ({}) and in use; stop the containers attached to \
                     it, and it is re-created within 10 s",
                    there.name,
                    wrong.join("; ")
                ),
            );
        }
        tracing::warn!(
            network = there.name,
            wrong = wrong.join("; "),
            "misconfigured network removed; re-creating it"
        );
    }
    if let Some(text) = conflict(plan, wanted, seen) {
        return refused("net-overlap", text);
    }
    engine.create_network(wanted).await.or_else(|error| {
        refused("net-create", format!("cannot create Docker network {}: {error}", wanted.name))
    })?;
    tracing::info!(network = wanted.name, subnet = %plan.subnet, gateway = %plan.gateway, "network created");
    Ok(())
}

/// Describes a Docker network or route that overlaps the network to be created.
fn conflict(plan: &NetworkPlan, wanted: &EngineNetwork, seen: &Inventory<'_>) -> Option<String> {
    let remedy =
        "set another subnet for the network under `networks:` in the spec, or remove the conflicting network";
    let name = &plan.name;
    let clashes = |network: &&EngineNetwork| {
        let inside = |net: &ipnet::Ipv4Net| net.contains(&plan.subnet) || plan.subnet.contains(net);
        network.name != wanted.name && network.subnets.iter().any(inside)
    };
    if let Some(other) = seen.networks.iter().find(clashes) {
        return Some(format!(
            "network {name} ({}) overlaps Docker network {} {:?}: {remedy}",
            plan.subnet, other.name, other.subnets
        ));
    }
    let (net, device) = overlap(seen.routes, plan.subnet, seen.ours)?;
    Some(format!("network {name} ({}) overlaps the route to {net} through {device}: {remedy}", plan.subnet))
}
