//! Closes the connections that still wait for a retransmission when a long outage has ended.
//!
//! TCP doubles that wait each time, so after an outage of 15 s, a connection would be stalled for another 11 s.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};

use muster_model::time::Millis;
use tokio::sync::Notify;

use crate::container::status::ContainerStatus;
use crate::network::command::run;
use crate::shared::Shared;

/// The outage in which a connection reaches [`RETRANSMISSIONS`].
pub const OUTAGE: Millis = Millis::seconds(6);
/// After this many, the next one is over 6 s later. A connection attempt is closed after its first, because it has no state.
const RETRANSMISSIONS: u32 = 5;
/// Connections named in one call of `ss`.
const BATCH: usize = 100;

/// Acts whenever `returned` is notified.
pub async fn close_after(shared: &Shared, returned: &Notify) -> Infallible {
    loop {
        returned.notified().await;
        let (containers, peers) = {
            let state = shared.state();
            let mesh = state.host.plan().and_then(|plan| plan.network.mesh.as_ref());
            let blocks = mesh.into_iter().flat_map(|mesh| &mesh.peers).flat_map(|peer| &peer.blocks);
            let running = state.seen.iter().filter(|seen| seen.running());
            (Vec::from_iter(running.cloned()), Vec::from_iter(blocks.copied()))
        };
        let is_peer = |remote: SocketAddr| match remote.ip().to_canonical() {
            IpAddr::V4(address) => peers.iter().any(|block| block.contains(&address)),
            IpAddr::V6(_) => false,
        };
        let all = containers.iter().map(|container| close(shared, container, &is_peer));
        for (container, result) in containers.iter().zip(futures::future::join_all(all).await) {
            match result {
                Ok(0) => {}
                Ok(count) => tracing::info!(slot = %container.slot, count, "closed stalled connections"),
                Err(error) => {
                    tracing::warn!(slot = %container.slot, error, "cannot close stalled connections");
                }
            }
        }
    }
}

async fn close(
    shared: &Shared,
    container: &ContainerStatus,
    is_peer: &(impl Fn(SocketAddr) -> bool + Sync),
) -> Result<usize, String> {
    let process = shared.first_process(container).await.map_err(|error| error.to_string())?.to_string();
    let ss = async |words: &str| {
        let words = Vec::from_iter(["-t", &process, "-n", "ss"].into_iter().chain(words.split(' ')));
        run("nsenter", &words, "").await.map_err(|error| error.to_string())
    };
    let listing = ss("-tnoH state connected").await?;
    let found: Vec<_> = listing.lines().filter_map(stalled).filter(|(_, remote)| is_peer(*remote)).collect();
    for batch in found.chunks(BATCH) {
        let filter = batch.iter().map(|(local, remote)| format!("( src {local} and dst {remote} )"));
        ss(&format!("-K -tnH state connected {}", Vec::from_iter(filter).join(" or "))).await?;
    }
    Ok(found.len())
}

/// The two ends of a stalled connection, from a line of `ss`.
fn stalled(line: &str) -> Option<(SocketAddr, SocketAddr)> {
    let [state, _, _, local, remote, timer] = Vec::from_iter(line.split_whitespace()).try_into().ok()?;
    let count: u32 = timer.strip_prefix("timer:(on,")?.strip_suffix(')')?.rsplit(',').next()?.parse().ok()?;
    let is_stalled = count >= if state == "SYN-SENT" { 1 } else { RETRANSMISSIONS };
    is_stalled.then_some((local.parse().ok()?, remote.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_wait_for_a_retransmission_is_a_stall() {
        for (line, is_stalled) in [
            ("ESTAB 0 45 172.31.10.4:41022 172.31.10.19:2380 timer:(on,5.824ms,5)", true),
            ("ESTAB 0 9 [::ffff:172.31.10.4]:2380 [::ffff:172.31.10.19]:5001 timer:(on,1min2sec,9)", true),
            ("SYN-SENT 0 1 172.31.10.4:41024 172.31.10.19:5432 timer:(on,3.100ms,3)", true),
            ("SYN-SENT 0 1 172.31.10.4:41024 172.31.10.19:5432 timer:(on,990ms,0)", false),
            ("ESTAB 0 45 172.31.10.4:41022 172.31.10.19:2380 timer:(on,1.200ms,4)", false),
            ("ESTAB 0 0 172.31.10.4:41022 172.31.10.19:2380 timer:(keepalive,1sec,7)", false),
            ("ESTAB 0 0 172.31.10.4:41022 172.31.10.19:2380", false),
        ] {
            assert_eq!(stalled(line).is_some(), is_stalled, "{line}");
        }
    }
}
