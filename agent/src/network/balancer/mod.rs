//! Leads each member's connections to a virtual address to a healthy proxy or member of the service (ADR 30).
//!
//! The kernel does the translation, so connections need neither this agent nor a coordinator.
//!
//! | what | where |
//! |---|---|
//! | the nftables table | `table.rs` |
//! | which targets get connections | `health.rs`, `probe.rs` |
//! | connections to a failed target | `conntrack.rs`, `connections.rs` |

pub(super) mod connections;
mod conntrack;
mod health;
mod probe;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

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
pub struct Results(Vec<(SocketAddrV4, Option<Answer>)>);

/// Checks each target that has an alternative.
pub async fn check(clients: &Clients) -> Results {
    let links = clients.values().flat_map(|client| &client.links);
    let targets: BTreeSet<SocketAddrV4> = links.flat_map(checked).collect();
    let probes = targets.into_iter().map(|target| async move { (target, probe::probe(target).await) });
    Results(futures::future::join_all(probes).await)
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
    /// Takes in the results of [`check`]. Returns the targets that have now been silent for so long that their
    /// connections are to be closed.
    pub fn record(&mut self, clients: &Clients, results: Results) -> BTreeSet<Ipv4Addr> {
        self.health.record(results.0, Instant::now());
        self.health.newly_lost(clients.values().flat_map(|client| &client.links), Instant::now())
    }

    /// Brings the table up to date, and sends unanswered connection attempts to a target that is still selected.
    ///
    /// # Errors
    /// The table cannot be loaded; the previous one stays.
    pub async fn apply(&mut self, clients: &Clients) -> Result<(), CommandError> {
        self.table.ensure(table::text(clients, &self.health)).await?;
        let links = clients.values().flat_map(|client| &client.links);
        let pairs = |link: &VirtualAddress| {
            let address = link.address;
            self.health.select(link).into_iter().map(move |target| (address, target))
        };
        let selected: BTreeSet<_> = links.flat_map(pairs).collect();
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
        let checked = known.clone();
        let mut round = pin!(async {
            ticks.tick().await;
            check(&checked).await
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
        let lost = balancer.record(&known, results);
        apply(shared, &mut balancer, &known).await;
        if !lost.is_empty() {
            tracing::warn!(?lost, "targets do not respond; closing the connections to them");
            connections::close_in_members(shared, &lost).await;
        }
        // Only a new plan brings clients. The timeout retries a removal of the table that failed.
        if known.is_empty() && timeout(RETRY, plans.changed()).await.is_ok() {
            known = clients(shared, &known);
            apply(shared, &mut balancer, &known).await;
        }
    }
}

async fn apply(shared: &Shared, balancer: &mut Balancer, clients: &Clients) {
    let Err(error) = balancer.apply(clients).await else { return shared.say("balancer", Vec::new()) };
    let text = format!("cannot update the addresses of services, so apps may not reach them: {error}");
    shared.say("balancer", vec![Condition { code: "net-service-addresses".to_owned(), text }]);
    tokio::time::sleep(RETRY).await;
}

/// The plan's clients, and those of `before` that have left it and are still shutting down.
fn clients(shared: &Shared, before: &Clients) -> Clients {
    let state = shared.state();
    let planned = state.host.plan().map_or(&[][..], |plan| &plan.members);
    let mut clients = Clients::new();
    for member in planned.iter().filter(|member| !member.links.addresses.is_empty()) {
        let client = Client { attachments: member.addresses.clone(), links: member.links.addresses.clone() };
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
