//! Enforces and renews leases (ADR 50). A grantor's datagram renews a set element in the kernel, so a lease ends on time
//! even if the agent of its host is stopped or waits for a disk.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use muster_model::ids::MemberId;
use muster_model::observed::Condition;
use muster_model::plan::{COPY_PORT, Lease};
use muster_runtime::tasks::TaskGroup;

use super::command::{CommandError, run as command};
use super::gateway_ports::set;
use super::names::DEVICE;
use super::sysctl;
use super::watch::Watch;
use crate::decide::leases::{Grantor, Holder};
use crate::shared::{Shared, next_plan};

const TABLE: &str = "inet muster_leases";
const RENEW_EVERY: Duration = Duration::from_millis(200);
const VERIFY_EVERY: Duration = Duration::from_secs(1);

type Leases = BTreeMap<MemberId, Lease>;

/// Runs until the group is cancelled. To be called before a new plan can arrive.
///
/// # Errors
/// Never.
pub fn run(shared: Arc<Shared>, group: TaskGroup) -> impl Future<Output = Result<(), Infallible>> {
    let holder = shared.state().host.plan().map(|plan| Holder::new(&plan.copies.leases)).unwrap_or_default();
    async move {
        group.token().run_until_cancelled(join(grant(&shared), enforce(&shared, holder))).await;
        Ok(())
    }
}

async fn grant(shared: &Shared) {
    let (mut plans, mut grantor) = (shared.plans.subscribe(), Grantor::new(shared.clock.now()));
    loop {
        let grants =
            plans.borrow_and_update().as_ref().map(|plan| plan.copies.grants.clone()).unwrap_or_default();
        for (member, grant) in &grants {
            if grantor.renews(grant, &shared.peers.silences.borrow(), shared.clock.now()) {
                // A lost datagram is followed by the next.
                let _ = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))
                    .and_then(|socket| socket.send_to(&member.0.to_be_bytes(), (grant.to, COPY_PORT)));
                grantor.renewed(*member, grant, shared.clock.now());
            }
        }
        shared.report_copies(|reports| reports.expired = grantor.expired(&grants, shared.clock.now()));
        next_plan(&mut plans, (!grants.is_empty()).then_some(RENEW_EVERY)).await;
    }
}

async fn enforce(shared: &Shared, mut holder: Holder) {
    let (mut plans, mut table) = (shared.plans.subscribe(), Table::default());
    loop {
        let leases =
            plans.borrow_and_update().as_ref().map(|plan| plan.copies.leases.clone()).unwrap_or_default();
        // Without this, the kernel would not apply the table to a gateway on the member's own bridge.
        let sees_bridges = leases.is_empty() || sysctl::bridged_packets_are_filtered().await;
        let problem = match table.ensure(&leases, &holder).await {
            Ok(()) => {
                holder.loaded(&leases, shared.clock.now());
                if std::mem::replace(&mut shared.state().leases, leases.clone()) != leases {
                    shared.wake.notify_one();
                }
                (!sees_bridges).then(|| "automatic failover needs the kernel module br_netfilter".to_owned())
            }
            Err(error) => Some(format!("cannot load the leases of members with automatic failover: {error}")),
        };
        let enforced = if problem.is_none() { holder.enforced(shared.clock.now()) } else { BTreeMap::new() };
        shared.report_copies(|reports| reports.enforced = enforced);
        let period = (!leases.is_empty() || problem.is_some()).then_some(VERIFY_EVERY);
        shared.say(
            "leases",
            problem.map(|text| Condition { code: "leases".to_owned(), text }).into_iter().collect(),
        );
        next_plan(&mut plans, period).await;
    }
}

#[derive(Default)]
struct Table {
    /// With nft's listing of them.
    loaded: Option<(Leases, String)>,
    watch: Watch,
}

impl Table {
    async fn ensure(&mut self, leases: &Leases, holder: &Holder) -> Result<(), CommandError> {
        let list = async || command("nft", &["-s", "--terse", "list", "table", TABLE], "").await;
        if let Some((_, listing)) = self.loaded.as_ref().filter(|(loaded, _)| loaded == leases) {
            if leases.is_empty() || !self.watch.has_changed() {
                return Ok(());
            }
            self.watch.reset_nftables();
            if list().await.is_ok_and(|now| now == *listing) {
                return Ok(());
            }
        }
        self.loaded = None;
        command("nft", &["-f", "-"], &script(leases, holder)).await?;
        self.loaded = Some((leases.clone(), if leases.is_empty() { String::new() } else { list().await? }));
        Ok(())
    }
}

/// Replaces the rules and keeps the sets, so that no lease lapses.
fn script(leases: &Leases, holder: &Holder) -> String {
    if leases.is_empty() {
        return format!("add table {TABLE}\ndelete table {TABLE}\n");
    }
    let mut lines = vec![format!("add table {TABLE}"), format!("flush table {TABLE}")];
    lines.extend(
        ["input", "prerouting", "forward", "postrouting"]
            .map(|hook| format!("add chain {TABLE} {hook} {{ type filter hook {hook} priority -20; }}")),
    );
    for (member, lease) in leases {
        let (name, term) = (format!("member_{member}"), lease.term.0);
        lines.push(format!("add set {TABLE} {name} {{ type nf_proto; size 4; flags dynamic,timeout; }}"));
        if holder.starts_valid(*member, lease) {
            lines.push(format!("add element {TABLE} {name} {{ ipv4 timeout {term}ms }}"));
        }
        if !lease.grantors.is_empty() {
            lines.push(format!(
                "add rule {TABLE} input iifname \"{DEVICE}\" ip saddr {} udp dport {COPY_PORT} @th,64,64 {member} \
                 update @{name} {{ meta nfproto timeout {term}ms }} drop",
                set(&lease.grantors)
            ));
        }
        let hooks = if lease.spares_host { ["forward"; 2] } else { ["prerouting", "postrouting"] };
        for (hook, side) in hooks.into_iter().zip(["saddr", "daddr"]) {
            lines.push(format!(
                "add rule {TABLE} {hook} ip {side} {} meta nfproto != @{name} drop",
                set(&lease.addresses)
            ));
        }
    }
    lines.join("\n") + "\n"
}
