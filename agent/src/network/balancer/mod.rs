//! Leads each member's connections to a virtual address to a healthy proxy or member of the service (ADR 30).
//!
//! The kernel does the translation, so connections need neither this agent nor a coordinator.
//!
//! | what | where |
//! |---|---|
//! | the nftables table | `table.rs` |
//! | which targets get connections | `health.rs`, `probe.rs` |
//! | the primary that gets connections without a proxy | `election.rs` |
//! | connections to a failed target | `conntrack.rs`, `connections.rs` |

pub(super) mod connections;
mod conntrack;
mod election;
mod health;
mod probe;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use muster_model::ids::MemberId;
use muster_model::observed::Condition;
use muster_model::plan::{Attachment, VirtualAddress};
use muster_runtime::tasks::TaskGroup;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

pub use self::connections::close;

use self::health::{Health, checked};
use self::probe::Answer;
use self::table::Table;
use super::command::CommandError;
use crate::shared::Shared;

/// Shortest time between two rounds of health checks.
const PERIOD: Duration = Duration::from_millis(250);
/// Wait after the table could not be loaded.
const RETRY: Duration = Duration::from_secs(2);

/// A member of this host that has virtual addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Client {
    /// Its own addresses.
    pub attachments: Vec<Attachment>,
    /// The addresses that are translated for it.
    pub links: Vec<VirtualAddress>,
}

/// The clients of this host.
pub type Clients = BTreeMap<MemberId, Client>;

/// The results of one round of health checks.
pub struct Results {
    ports: Vec<(SocketAddrV4, Option<Answer>)>,
    votes: Vec<(SocketAddrV4, election::Vote)>,
}

fn links(clients: &Clients) -> impl Iterator<Item = &VirtualAddress> {
    clients.values().flat_map(|client| &client.links)
}

/// The health of the targets, and the table that follows it.
#[derive(Default)]
pub struct Balancer {
    health: Health,
    table: Table,
    /// Each virtual address with each target that the loaded table selects for it.
    selected: BTreeSet<(Ipv4Addr, Ipv4Addr)>,
}

impl Balancer {
    /// Checks each target that has an alternative, and asks proxies for their primary.
    pub fn check(&self, clients: &Clients) -> impl Future<Output = Results> + use<> {
        let ports = links(clients).flat_map(|link| checked(link).chain(self.health.elections.last(link)));
        let (ports, voters): (BTreeSet<_>, BTreeSet<_>) =
            (ports.collect(), links(clients).flat_map(election::voters).collect());
        async move {
            let ports =
                join_all(ports.into_iter().map(|target| async move { (target, probe::probe(target).await) }));
            let votes =
                join_all(voters.into_iter().map(|proxy| async move { (proxy, election::ask(proxy).await) }));
            let (ports, votes) = tokio::join!(ports, votes);
            Results { ports, votes }
        }
    }

    /// Takes in the results of [`Self::check`]. Returns the addresses whose connections are to be closed: former primaries,
    /// and silent targets other than those whose host `responds` to ping.
    pub fn record(
        &mut self,
        clients: &Clients,
        results: Results,
        responds: impl Fn(Ipv4Addr) -> bool,
    ) -> BTreeSet<Ipv4Addr> {
        self.health.record(results.ports, Instant::now());
        let deposed = self.health.elections.record(links(clients), results.votes);
        &deposed | &self.health.newly_lost(links(clients), responds, Instant::now())
    }

    /// Brings the table up to date, and sends unanswered connection attempts to a target that is still selected.
    ///
    /// # Errors
    /// The table cannot be loaded; the previous one stays.
    pub async fn apply(&mut self, clients: &Clients) -> Result<(), CommandError> {
        self.table.ensure(table::text(clients, &self.health)).await?;
        table::renew(links(clients).filter_map(|link| self.health.direct(link)));
        let pairs = |link: &VirtualAddress| {
            let address = link.address;
            let direct = self.health.direct(link).map(|server| *server.ip());
            self.health.select(link).into_iter().chain(direct).map(move |target| (address, target))
        };
        let selected: BTreeSet<_> = links(clients).flat_map(pairs).collect();
        let dropped: BTreeSet<_> = self.selected.difference(&selected).copied().collect();
        self.selected = selected;
        if !dropped.is_empty() {
            tracing::info!(?dropped, "targets of virtual addresses get no new connections");
            connections::redirect(dropped).await;
        }
        Ok(())
    }
}

/// Runs until the group is cancelled. The table stays in the kernel.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    group.token().run_until_cancelled(keep(&shared)).await;
    Ok(())
}

/// The first round checks before it loads, so that a restart of the agent does not bring a failed target back.
async fn keep(shared: &Shared) {
    let mut balancer = Balancer::default();
    let mut plans = shared.plans.subscribe();
    let mut known = clients(shared, &Clients::new());
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let check = balancer.check(&known);
        let mut round = pin!(async {
            ticks.tick().await;
            check.await
        });
        // A new member's addresses must be there before its program, so they do not wait for a silent target.
        let results = loop {
            tokio::select! {
                results = &mut round => break results,
                Ok(()) = plans.changed() => {
                    known = clients(shared, &known);
                    apply(shared, &mut balancer, &known).await;
                }
            }
        };
        known = clients(shared, &known);
        let lost = balancer.record(&known, results, |target| responds(shared, target));
        apply(shared, &mut balancer, &known).await;
        if !lost.is_empty() {
            tracing::info!(
                ?lost,
                "closing connections to targets that do not respond or are not the primary"
            );
            connections::close_in_members(shared, &lost).await;
        }
        // Only a new plan brings clients. The timeout retries a removal of the table that failed.
        if known.is_empty() && timeout(RETRY, plans.changed()).await.is_ok() {
            known = clients(shared, &known);
            apply(shared, &mut balancer, &known).await;
        }
    }
}

/// Whether the address is on another host, and that host responds to ping.
fn responds(shared: &Shared, address: Ipv4Addr) -> bool {
    let plan = shared.plans.borrow().clone();
    let mut peers = plan.iter().filter_map(|plan| plan.network.mesh.as_ref()).flat_map(|mesh| &mesh.peers);
    let peer = peers.find(|peer| peer.blocks.iter().any(|block| block.contains(&address)));
    peer.is_some_and(|peer| !shared.peers.silences.borrow().contains_key(&peer.host))
}

async fn apply(shared: &Shared, balancer: &mut Balancer, clients: &Clients) {
    let Err(error) = balancer.apply(clients).await else { return shared.say("balancer", Vec::new()) };
    let text = format!("cannot update the addresses of services, so apps may not reach them: {error}");
    shared.say("balancer", vec![Condition { code: "net-service-addresses".to_owned(), text }]);
    tokio::time::sleep(RETRY).await;
}

/// The plan's clients, and those of `before` that have left it and are still shutting down.
fn clients(shared: &Shared, before: &Clients) -> Clients {
    let refused = shared.resets().reset(shared.clock.now());
    let state = shared.state();
    let planned = state.host.plan().map_or(&[][..], |plan| &plan.members);
    let mut clients = Clients::new();
    for member in planned.iter().filter(|member| !member.links.addresses.is_empty()) {
        let mut client =
            Client { attachments: member.addresses.clone(), links: member.links.addresses.clone() };
        // The agent's own checks still reach a fenced target, and a host with a stalled disk gets no new plan.
        client.links.iter_mut().for_each(|link| link.targets.retain(|target| !refused.contains(target)));
        clients.insert(member.member, client);
    }
    for (id, client) in before {
        let runs = state.seen.iter().any(|seen| seen.member == *id && seen.running());
        let taken = |attachments: &[Attachment]| attachments.iter().any(|a| client.attachments.contains(a));
        if runs && !planned.iter().any(|member| member.member == *id || taken(&member.addresses)) {
            clients.insert(*id, client.clone());
        }
    }
    clients
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::status::ContainerPhase;
    use crate::fixtures::{agent, member, name, plan};

    pub(super) const FIRST: Ipv4Addr = Ipv4Addr::new(172, 31, 10, 34);
    pub(super) const SECOND: Ipv4Addr = Ipv4Addr::new(172, 31, 10, 50);

    pub(super) fn link() -> VirtualAddress {
        VirtualAddress {
            name: "orders".to_owned(),
            address: [169, 254, 64, 1].into(),
            network: name("dbnet"),
            ports: vec![(5432, 5000)],
            targets: vec![FIRST, SECOND],
            unready: Vec::new(),
            election: None,
        }
    }

    #[test]
    fn a_member_that_left_the_plan_keeps_its_addresses_until_it_stops() {
        let dir = tempfile::tempdir().unwrap();
        let shared = agent(dir.path());
        let set = |members| shared.state().host.ledger.plan = Some(Arc::new(plan(1, members)));
        let mut user = member(1);
        user.links.addresses.push(link());
        set(vec![user]);
        shared.state().seen[0].state = ContainerPhase::Running { since: shared.clock.now() };
        let before = clients(&shared, &Clients::new());
        assert_eq!(before.len(), 1);
        set(Vec::new());
        assert_eq!(clients(&shared, &before), before);
        set(vec![member(2)]);
        assert!(clients(&shared, &before).is_empty(), "another member has its address");
        set(Vec::new());
        shared.state().seen[0].state = ContainerPhase::Stopped { code: 0 };
        assert!(clients(&shared, &before).is_empty());
    }
}
