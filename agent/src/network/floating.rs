//! Configures the floating addresses of the host plan, and announces them by ARP (ADR 51).
//!
//! A holder that may have been replaced, after a reboot or in a partition, keeps the address only while no other host
//! answers for it. So the address needs no coordinator to stay, and never stays on two hosts that can see each other.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use muster_model::observed::Condition;
use muster_model::plan::{FLOATING_ADDRESS_FAILED, FloatingAddress, FloatingRole, HostPlan};
use muster_runtime::tasks::TaskGroup;
use serde::Deserialize;
use tokio::time::Instant;

use super::command::{CommandError, run as command};
use super::watch::Watch;
use crate::shared::Shared;

/// Marks an address as Muster's.
const METRIC: u32 = 7_447;
const AT_REST: Duration = Duration::from_secs(5);
/// The interval after a takeover, and while another host is silent.
const UNSETTLED: Duration = Duration::from_millis(500);
const TAKEOVER: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct Interface {
    ifname: String,
    addr_info: Vec<Address>,
}

#[derive(Deserialize)]
struct Address {
    local: Ipv4Addr,
    prefixlen: u8,
    metric: Option<u32>,
}

/// Runs until the group is cancelled. Addresses stay when the agent stops.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    group.token().run_until_cancelled(Box::pin(keep(&shared))).await;
    Ok(())
}

async fn keep(shared: &Shared) {
    let mut plans = shared.plans.subscribe();
    let mut before: Option<Vec<FloatingAddress>> = None;
    let mut taken: BTreeMap<Ipv4Addr, Instant> = BTreeMap::new();
    // The first pass can take seconds, and the addresses of an earlier agent still serve.
    let kept = held().await.unwrap_or_default();
    shared.state().facts.floating = kept;
    let mut addresses = Watch::default();
    loop {
        addresses.reset_addresses();
        let earliest = Instant::now() + UNSETTLED;
        let plan = plans.borrow_and_update().clone();
        let wanted = plan.as_ref().map(|plan| plan.floating.clone()).unwrap_or_default();
        let new = wanted.iter().filter(|it| {
            it.role == FloatingRole::Holder && before.as_ref().is_some_and(|old| !old.contains(it))
        });
        taken.extend(new.map(|it| (it.address, Instant::now())));
        taken.retain(|_, at| at.elapsed() < TAKEOVER);
        let mut problems = Vec::new();
        if let Err(error) = pass(shared, plan.as_deref(), &taken, &mut problems).await {
            problems.push(error);
        }
        let is_idle = wanted.is_empty() && problems.is_empty();
        let condition = |text| Condition { code: FLOATING_ADDRESS_FAILED.to_owned(), text };
        shared.say("floating", problems.into_iter().map(condition).collect());
        let is_unsettled =
            !taken.is_empty() || !shared.is_connected() || !shared.peers.silences.borrow().is_empty();
        let holds = wanted.iter().any(|it| it.role == FloatingRole::Holder);
        let changed = plans.wait_for(|plan| plan.as_ref().is_some_and(|plan| plan.floating != wanted));
        let period = if is_idle {
            Duration::MAX
        } else if holds && is_unsettled {
            UNSETTLED
        } else {
            AT_REST
        };
        tokio::select! {
            _ = tokio::time::timeout(period, async { drop(changed.await) }) => {}
            // When systemd-networkd restarts, it removes the addresses that it has not configured.
            _ = futures::future::join(addresses.changed(), tokio::time::sleep_until(earliest)), if !is_idle => {}
        }
        before = Some(wanted);
    }
}

async fn pass(
    shared: &Shared,
    plan: Option<&HostPlan>,
    taken: &BTreeMap<Ipv4Addr, Instant>,
    problems: &mut Vec<String>,
) -> Result<(), String> {
    let (interfaces, mut held) = (interfaces().await?, Vec::new());
    let peers = plan.and_then(|plan| plan.network.mesh.as_ref()).map_or(0, |mesh| mesh.peers.len());
    let is_doubtful = {
        let is_minority = shared.peers.silences.borrow().len() * 2 > peers;
        let state = shared.state();
        // With a stalled disk, a new plan cannot be stored.
        is_minority || state.host.ledger.unconfirmed || state.disk.fault().is_some()
    };
    for floating in plan.iter().flat_map(|plan| &plan.floating) {
        let (address, text) = (floating.address, floating.address.to_string());
        let Some(interface) = interface_for(floating, &interfaces) else {
            problems
                .push(format!("no interface is in the network of {address}; set `entry.floating.interface`"));
            continue;
        };
        let (name, has) =
            (interface.ifname.as_str(), interface.addr_info.iter().any(|it| it.local == address));
        let arping = async |options: &[&str]| {
            command("arping", &[options, &["-q", "-I", name, &text]].concat(), "").await
        };
        if floating.role != FloatingRole::Routed
            && matches!(arping(&["-V"]).await, Err(CommandError::Start { .. }))
        {
            problems.push(format!("announcing {address} needs the package iputils-arping"));
            continue;
        }
        let must_probe =
            floating.role == FloatingRole::Holder && (is_doubtful || !has && !taken.contains_key(&address));
        if floating.role == FloatingRole::Candidate || must_probe && arping(&["-D", "-c", "1"]).await.is_err()
        {
            continue;
        }
        if !has {
            let (network, metric) = (format!("{address}/32"), METRIC.to_string());
            command("ip", &["address", "add", &network, "dev", name, "metric", &metric], "")
                .await
                .map_err(|it| it.to_string())?;
        }
        held.push((name, address));
        if floating.role == FloatingRole::Holder && (!is_doubtful || !has) {
            // The next pass repeats it.
            arping(&["-U", "-c", "1"]).await.ok();
        }
    }
    release(&interfaces, &held).await?;
    let held: Vec<Ipv4Addr> = held.into_iter().map(|(_, address)| address).collect();
    if std::mem::replace(&mut shared.state().facts.floating, held.clone()) != held {
        shared.changed.notify_one();
    }
    Ok(())
}

fn interface_for<'a>(floating: &FloatingAddress, interfaces: &'a [Interface]) -> Option<&'a Interface> {
    let named =
        if floating.role == FloatingRole::Routed { Some("lo") } else { floating.interface.as_deref() };
    let is_near = |own: &Address| {
        Ipv4Net::new(own.local, own.prefixlen).is_ok_and(|net| net.contains(&floating.address))
    };
    interfaces.iter().find(|it| {
        named.map_or_else(|| it.ifname != "lo" && it.addr_info.iter().any(is_near), |name| it.ifname == name)
    })
}

async fn interfaces() -> Result<Vec<Interface>, String> {
    let json = command("ip", &["-4", "-json", "address"], "").await.map_err(|error| error.to_string())?;
    serde_json::from_str(&json).map_err(|error| format!("cannot read the host's addresses: {error}"))
}

/// Removes Muster's addresses, except these.
async fn release(interfaces: &[Interface], kept: &[(&str, Ipv4Addr)]) -> Result<(), String> {
    for Interface { ifname, addr_info } in interfaces {
        for own in addr_info {
            if own.metric == Some(METRIC) && !kept.contains(&(ifname, own.local)) {
                let network = format!("{}/32", own.local);
                command("ip", &["address", "del", &network, "dev", ifname], "")
                    .await
                    .map_err(|it| it.to_string())?;
            }
        }
    }
    Ok(())
}

/// Removes all of Muster's addresses.
///
/// # Errors
/// `ip` failed.
pub async fn release_all() -> Result<(), String> {
    release(&interfaces().await?, &[]).await
}

/// Muster's addresses on this host.
///
/// # Errors
/// `ip` failed.
pub async fn held() -> Result<Vec<Ipv4Addr>, String> {
    let all = interfaces().await?.into_iter().flat_map(|interface| interface.addr_info);
    Ok(all.filter(|it| it.metric == Some(METRIC)).map(|it| it.local).collect())
}
