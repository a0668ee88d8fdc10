//! Ends or redirects connections through a virtual address whose target has failed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;

use muster_runtime::simulated;

use super::conntrack::{self, Flow};
use crate::network::command::run;
use crate::shared::Shared;

/// Connections named in one call of `ss`.
const BATCH: usize = 100;

/// Lets attempts that went unanswered from these pairs of virtual address and target try another target.
pub(super) async fn redirect(dropped: BTreeSet<(Ipv4Addr, Ipv4Addr)>) {
    let redirected = blocking(move || {
        let mut flows = conntrack::list()?;
        flows.retain(|flow| !flow.answered && dropped.contains(&(*flow.server.ip(), flow.target)));
        conntrack::delete(&flows)
    });
    if let Err(error) = redirected.await {
        tracing::warn!(%error, "cannot redirect connection attempts; they wait for their own timeout");
    }
}

/// Closes the connections of this host's members that lead to these targets through a virtual address.
pub async fn close_in_members(shared: &Shared, targets: &BTreeSet<Ipv4Addr>) {
    let containers: Vec<_> = {
        let state = shared.state();
        let running = state.seen.iter().filter(|seen| seen.running());
        let linked = |member| state.host.member(member).is_some_and(|plan| !plan.links.addresses.is_empty());
        running.filter(|seen| linked(seen.member)).cloned().collect()
    };
    if containers.is_empty() {
        return;
    }
    let lookups = containers.iter().map(|container| shared.first_process(container));
    let mut processes = BTreeMap::new();
    for (container, process) in containers.iter().zip(futures::future::join_all(lookups).await) {
        if let Ok(process) = process {
            processes.extend(container.addresses.values().map(|address| (*address, process)));
        }
    }
    if let Err(error) = close(targets, &processes).await {
        tracing::warn!(%error, "cannot close connections to failed targets; they stay open until they are used");
    }
}

/// Destroys the sockets of established connections to these targets, and forgets their translation. `processes` holds, for
/// each address of a member, a process in its network namespace.
///
/// # Errors
/// The kernel's connection records cannot be read or deleted.
pub async fn close(targets: &BTreeSet<Ipv4Addr>, processes: &BTreeMap<Ipv4Addr, u32>) -> io::Result<()> {
    let mut flows = blocking(conntrack::list).await?;
    flows.retain(|flow| targets.contains(&flow.target));
    let mut by_process: BTreeMap<u32, Vec<&Flow>> = BTreeMap::new();
    for flow in flows.iter().filter(|flow| flow.answered) {
        if let Some(process) = processes.get(flow.client.ip()) {
            by_process.entry(*process).or_default().push(flow);
        }
    }
    for (process, flows) in &by_process {
        for batch in flows.chunks(BATCH) {
            destroy(*process, batch).await;
        }
    }
    // A socket that survived is reset by the other target, which does not know it, when it sends next.
    blocking(move || conntrack::delete(&flows)).await
}

async fn destroy(process: u32, flows: &[&Flow]) {
    let one = |flow: &&Flow| format!("( src {} and dst {} )", flow.client, flow.server);
    let (process, filter) = (process.to_string(), flows.iter().map(one).collect::<Vec<_>>().join(" or "));
    let mut args = vec!["-t", &process, "-n", "ss", "-K", "-tnH", "state", "all"];
    args.extend(filter.split(' '));
    if let Err(error) = run("nsenter", &args, "").await {
        tracing::warn!(%error, "cannot close a member's connections to a failed target");
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    simulated::blocking(work).await.map_err(io::Error::other)?
}
