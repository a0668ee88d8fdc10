//! Tests a gateway's IPv6 addresses before they get AAAA records. Clients and Let's Encrypt prefer those.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use futures::future::join_all;
use muster_runtime::net;

const TIMEOUT: Duration = Duration::from_secs(2);
const ATTEMPTS: u32 = 3;

/// Whether each address accepts connections. Empty if this host cannot tell.
pub async fn reach(addresses: &BTreeSet<Ipv6Addr>, port: u16) -> BTreeMap<Ipv6Addr, bool> {
    let probes = addresses.iter().map(|address| probe(*address, port));
    evaluate(&Vec::from_iter(join_all(probes).await.into_iter().flatten()))
}

struct Probe {
    address: Ipv6Addr,
    is_local: bool,
    is_open: bool,
}

async fn probe(address: Ipv6Addr, port: u16) -> Option<Probe> {
    // This selects a route, and sends nothing.
    let (target, socket) = (SocketAddr::from((address, port)), UdpSocket::bind("[::]:0").ok()?);
    let is_local = socket.connect(target).and_then(|()| socket.local_addr()).ok()?.ip() == address;
    for _ in 0..ATTEMPTS {
        if net::connect(&target.to_string(), TIMEOUT).await.is_ok() {
            return Some(Probe { address, is_local, is_open: true });
        }
        tokio::time::sleep(TIMEOUT / 2).await;
    }
    Some(Probe { address, is_local, is_open: false })
}

/// A connection to the leader's own host passes no network. If no other host is reached, the fault may be at this end.
fn evaluate(probes: &[Probe]) -> BTreeMap<Ipv6Addr, bool> {
    let is_credible =
        probes.iter().all(|it| it.is_local) || probes.iter().any(|it| it.is_open && !it.is_local);
    probes.iter().filter(|_| is_credible).map(|it| (it.address, it.is_open)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_reaches_no_other_host_has_no_result() {
        let results = |open: &[bool]| {
            let probe = |(at, is_open): (u128, &bool)| Probe {
                address: at.into(),
                is_local: at == 0,
                is_open: *is_open,
            };
            Vec::from_iter(evaluate(&Vec::from_iter((0..).zip(open).map(probe))).into_values())
        };
        assert_eq!([results(&[true]), results(&[true, true, false])], [vec![true], vec![true, true, false]]);
        assert!(results(&[true, false, false]).is_empty());
    }
}
