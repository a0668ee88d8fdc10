//! Reconciles the host's private network with the plan. It changes only Muster's own resources, and reports what it cannot
//! apply.
//!
//! | Topic | Files |
//! |---|---|
//! | who may reach which port | `filter.rs` and `allow_lists.rs` (text), `filter_load.rs` |
//! | virtual addresses of services | `balancer/` |
//! | the agent's servers inside containers | `inside/`, `dns/` |
//! | the entry point | `floating.rs`, `gateway_ports.rs`, `ipv6/` |
//! | published ports while Docker's rules are missing | `published.rs` |
//! | fencing of apps with a standby | `leases.rs` |
//! | Docker networks | `engine.rs`, `bridges.rs` |
//! | network faults of drills | `drill.rs` |
//! | rejecting connections to unreachable hosts | `dead.rs` |
//! | mesh device, peers, routes | `device.rs`, `device_watch.rs`, `mesh.rs`, `routes.rs` |
//! | notifications of changes | `watch.rs` |
//! | kernel settings, Docker's own chains | `sysctl.rs`, `chain.rs`, `raw.rs` |

mod allow_lists;
pub mod balancer;
pub(crate) mod bridges;
mod chain;
pub(crate) mod command;
pub(crate) mod dead;
pub mod device;
pub mod device_watch;
pub mod dns;
pub(crate) mod drill;
pub mod engine;
pub(crate) mod filter;
mod filter_load;
pub mod floating;
mod gateway_ports;
pub mod gone;
pub(crate) mod inside;
pub mod ipv6;
pub(crate) mod key;
pub mod leases;
pub mod links;
mod mesh;
pub mod names;
pub mod published;
mod raw;
pub mod reset;
pub(crate) mod routes;
mod scrape_port;
mod sysctl;
mod watch;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use muster_model::network::{HostNetwork, Mesh, NetworkPlan};
use muster_model::spec::Egress;

pub(crate) use self::chain::forget as forget_chain;
pub(crate) use self::raw::{exists as raw_chain_exists, forget as forget_raw_chain};

use self::bridges::{Inventory, interface_exists};
use self::filter::{Ruleset, Segment};
use self::filter_load::Filter;
use self::names::DEVICE;
use self::routes::Route;
use self::watch::Watch;
use crate::container::runtime::networks::{EngineNetwork, NetworkEngine};
use crate::decide::network_problem::Problem;

/// Interval of the checks for what the kernel sends no notification about.
const POLL: Duration = Duration::from_secs(5);
/// Delay after a notification. Changes come in bursts, and a member that has just died needs the CPU for its restart.
const SETTLE: Duration = Duration::from_secs(1);

/// The network of this host.
pub struct Network<E> {
    engine: E,
    platform: String,
    key_file: PathBuf,
    filter: Filter,
    endpoints: mesh::Endpoints,
    /// Networks that still exist but have left the plan. The firewall blocks all access to them.
    leftovers: Vec<Segment>,
    /// The host's routes at the last pass.
    routes: Option<Vec<Route>>,
    /// The public key that the last pass left on the mesh device.
    mesh_key: String,
    /// The rules of the last pass, if iptables keeps them outside nftables and so changes them unannounced.
    polled_segments: Option<Vec<Segment>>,
    routing: Watch,
    nftables: Watch,
}

impl<E: NetworkEngine> Network<E> {
    /// `platform` is the platform's id, `key_file` the host's WireGuard key as `wg genkey` prints it.
    pub fn new(engine: E, platform: String, key_file: PathBuf) -> Self {
        Self {
            engine,
            platform,
            key_file,
            filter: Filter::default(),
            endpoints: mesh::Endpoints::default(),
            leftovers: Vec::new(),
            routes: None,
            mesh_key: String::new(),
            polled_segments: None,
            routing: Watch::default(),
            nftables: Watch::default(),
        }
    }

    /// Brings the host to `plan` and returns what is wrong afterwards. To be called before members are started, when
    /// the plan's network changes, and after [`Self::drift`]: what somebody flushed, edited or removed is restored.
    ///
    /// An empty plan removes everything, except that a network in use remains, blocked. `let_out` lists the addresses in
    /// closed networks that are allowed egress.
    // The firewall rules are loaded first, so that no bridge ever exists without them.
    pub async fn ensure(&mut self, plan: &HostNetwork, let_out: &[Ipv4Addr]) -> Vec<Problem> {
        self.routing.reset_routing();
        self.nftables.reset_nftables();
        let mut problems = Vec::new();
        let routes = match routes::read().await {
            Ok(routes) => routes,
            // Rules built without the routes could make this host unreachable, so the loaded ones are kept.
            Err(error) => {
                let text = format!("cannot read the host's routes, so no member starts: {error}");
                return vec![Problem::everything("net-routes", text)];
            }
        };
        let networks = match self.engine.networks().await {
            Ok(networks) => {
                self.leftovers = segments_left(&networks, plan, &self.platform);
                Some(networks)
            }
            Err(error) => {
                problems.push(Problem::note("net-engine", format!("cannot list Docker networks: {error}")));
                None
            }
        };
        let segments = self.segments(plan);
        let ours = interfaces(&segments);
        let ruleset = ruleset(plan, let_out, segments, &routes, &ours);
        // An empty plan removes the rules only after Docker has confirmed that no network remains.
        if networks.is_some() || !ruleset.is_empty() {
            problems.extend(self.filter.ensure(&ruleset).await);
        }
        if let Some(networks) = &networks {
            let seen = Inventory { networks, routes: &routes, ours: &ours };
            problems.extend(bridges::ensure(&self.engine, &self.platform, &plan.networks, &seen).await);
        }
        let ready: Vec<&NetworkPlan> =
            plan.networks.iter().filter(|net| interface_exists(&names::bridge(&net.name))).collect();
        let bridges: Vec<String> = ready.iter().map(|net| names::bridge(&net.name)).collect();
        if !bridges.is_empty() {
            problems.extend(sysctl::ensure(&bridges));
        }
        // These are independent and members wait for both, so they run concurrently.
        let mesh = self.ensure_mesh(plan, &ready, &routes, &ours);
        let input = scrape_port::wanted(plan);
        let chains =
            async { (chain::ensure(&ruleset.segments, &input).await, raw::ensure(&ruleset.segments).await) };
        let (mesh, (chain, raw)) = tokio::join!(mesh, chains);
        problems.extend(mesh);
        problems.extend(chain);
        problems.extend(raw);
        self.routes = Some(routes);
        self.polled_segments = (!chain::uses_nftables().await).then_some(ruleset.segments);
        problems
    }

    /// Loads only the filter, with the routes and networks of the last pass. Returns whether it is in effect.
    pub async fn load_filter(&mut self, plan: &HostNetwork, let_out: &[Ipv4Addr]) -> bool {
        let Some(routes) = &self.routes else { return false };
        let segments = self.segments(plan);
        let ours = interfaces(&segments);
        let ruleset = ruleset(plan, let_out, segments, routes, &ours);
        !ruleset.is_empty() && self.filter.load_now(&ruleset).await
    }

    /// Waits until the host may differ from `plan`, which the last pass reached without a problem.
    pub async fn drift(&self, plan: &HostNetwork) {
        // Docker sends no event when a network becomes removable.
        while self.leftovers.is_empty() {
            tokio::select! {
                () = self.routing.changed() => return tokio::time::sleep(SETTLE).await,
                () = self.nftables.changed() => return tokio::time::sleep(SETTLE).await,
                () = tokio::time::sleep(POLL) => {}
            }
            if !self.poll(plan).await {
                return;
            }
        }
    }

    /// Checks what changes without a notification: sysctls, WireGuard and iptables-legacy. False if a pass is needed.
    async fn poll(&self, plan: &HostNetwork) -> bool {
        let bridges: Vec<String> = plan.networks.iter().map(|net| names::bridge(&net.name)).collect();
        if !bridges.is_empty() && !sysctl::ensure(&bridges).is_empty() {
            return false;
        }
        if let Some(segments) = &self.polled_segments {
            let problems = chain::ensure(segments, &scrape_port::wanted(plan)).await;
            if !problems.is_empty() || raw::ensure(segments).await.is_some() {
                return false;
            }
        }
        let mesh_is_intact = match &plan.mesh {
            Some(mesh) => mesh::is_intact(mesh, &self.mesh_key, &self.endpoints).await,
            None => true,
        };
        mesh_is_intact && self.filter.frames_unfiltered().await.is_none()
    }

    async fn ensure_mesh(
        &mut self,
        plan: &HostNetwork,
        ready: &[&NetworkPlan],
        routes: &[Route],
        ours: &BTreeSet<String>,
    ) -> Option<Problem> {
        let failed = |error: command::CommandError| Problem::mesh("mesh-device", error.to_string());
        let Some(mesh) = &plan.mesh else {
            let cleared =
                if interface_exists(DEVICE) { mesh::clear(&mut self.endpoints).await } else { Ok(()) };
            return cleared.and(routes::ensure(plan, ready).await).err().map(failed);
        };
        if let Some(problem) = mesh_impossible(mesh, routes, ours) {
            return Some(problem);
        }
        match mesh::ensure(mesh, &self.key_file, &mut self.endpoints).await {
            Ok(key) => self.mesh_key = key,
            Err(error) => return Some(failed(error)),
        }
        routes::ensure(plan, ready).await.err().map(failed)
    }

    fn segments(&self, plan: &HostNetwork) -> Vec<Segment> {
        let planned = plan.networks.iter().map(|net| Segment {
            bridge: names::bridge(&net.name),
            subnet: net.subnet,
            egress: net.egress,
        });
        planned.chain(self.leftovers.iter().cloned()).collect()
    }
}

/// The interfaces that are ours.
fn interfaces(segments: &[Segment]) -> BTreeSet<String> {
    segments.iter().map(|segment| segment.bridge.clone()).chain([DEVICE.to_owned()]).collect()
}

/// Builds the ruleset. A subnet that overlaps a foreign route and is not in use yet is omitted: its traffic is not Muster's,
/// and may include the operator's connection.
fn ruleset(
    plan: &HostNetwork,
    let_out: &[Ipv4Addr],
    mut segments: Vec<Segment>,
    routes: &[Route],
    ours: &BTreeSet<String>,
) -> Ruleset {
    let foreign = |subnet| routes::overlap(routes, subnet, ours).is_some();
    segments.retain(|segment| interface_exists(&segment.bridge) || !foreign(segment.subnet));
    let mesh = plan.mesh.as_ref().map(|mesh| mesh.subnet);
    Ruleset {
        own: routes::own_addresses(routes, ours),
        mesh: mesh.filter(|subnet| routes::is_ours(routes, *subnet) || !foreign(*subnet)),
        segments,
        rules: plan.rules.clone(),
        gateways: plan.gateways.clone(),
        shut_out: plan.shut_out.clone(),
        let_out: let_out.to_vec(),
    }
}

fn mesh_impossible(mesh: &Mesh, routes: &[Route], ours: &BTreeSet<String>) -> Option<Problem> {
    if let Some((net, device)) = routes::overlap(routes, mesh.subnet, ours) {
        return Some(Problem::mesh(
            "net-overlap",
            format!(
                "the mesh ({}) overlaps the route to {net} through {device}, so other hosts cannot be reached: remove \
                 the route or use another host; `mesh.subnet` cannot be changed after the first host has joined",
                mesh.subnet
            ),
        ));
    }
    (!interface_exists(DEVICE)).then(|| {
        Problem::mesh(
            "mesh-device",
            format!(
                "device {DEVICE} is missing, so members on other hosts are unreachable; run `systemctl \
                 restart muster-mesh`"
            ),
        )
    })
}

fn segments_left(networks: &[EngineNetwork], plan: &HostNetwork, platform: &str) -> Vec<Segment> {
    let segment = |network: &EngineNetwork| {
        let (bridge, subnet) = (network.bridge()?.to_owned(), *network.subnets.first()?);
        Some(Segment { bridge, subnet, egress: Egress::Deny })
    };
    bridges::leftovers(networks, &plan.networks, platform).into_iter().filter_map(segment).collect()
}
