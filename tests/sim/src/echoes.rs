//! The agents' echo requests through the mesh, from which they report silent peers.

use std::collections::BTreeMap;

use muster_core::observe::impairment::Vitals;
use muster_model::ids::HostId;
use muster_model::observed::Impairment;
use muster_model::time::Millis;

use crate::engines::reach;
use crate::host::FakeHost;

/// One round of echoes from a host. Returns the time since the first unanswered one, for each silent peer.
pub fn silent_peers(hosts: &mut [FakeHost], at: usize, now: u64) -> BTreeMap<HostId, Millis> {
    let host = &hosts[at];
    let silent = hosts.iter().filter(|peer| !reach(host, peer, now));
    let since = |peer: &FakeHost| (peer.id.clone(), host.unanswered.get(&peer.id).copied().unwrap_or(now));
    let unanswered: BTreeMap<HostId, u64> = silent.map(since).collect();
    let spans = unanswered.iter().map(|(id, since)| (id.clone(), host.rate.counted(now - since))).collect();
    hosts[at].unanswered = unanswered;
    spans
}

/// What a host's heartbeat reports about its disk and links.
pub fn vitals(hosts: &[FakeHost], host: &FakeHost, now: u64) -> Vitals {
    let lossy =
        hosts.iter().filter(|peer| peer.id != host.id && peer.lossy_until.max(host.lossy_until) > now);
    Vitals {
        disk: host
            .disk_stall
            .contains(&now)
            .then(|| (Impairment::DiskStalled, Millis(now - host.disk_stall.start))),
        loss_percent: lossy.map(|peer| (peer.id.clone(), 30)).collect(),
    }
}
