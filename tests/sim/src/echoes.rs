//! The agents' echo requests through the mesh, from which they report silent peers.

use std::collections::BTreeMap;

use muster_model::ids::HostId;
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
