//! The agents' echo requests through the mesh, from which they report silent peers.

use std::collections::{BTreeMap, BTreeSet};

use muster_agent::decide::outage::Outage;
use muster_agent::decide::packet_loss::PacketLoss;
use muster_core::observe::symptom::Vitals;
use muster_model::ids::HostId;
use muster_model::observed::Impairment;
use muster_model::time::{Millis, Timestamp};

use crate::engines::reach;
use crate::host::FakeHost;
use crate::rng::Rng;

/// The requests to each peer in one step.
const REQUESTS: u32 = 2;
/// An agent reports a stalled disk after this many milliseconds.
const STALL_REPORTED: u64 = 1_000;

/// What one run of an agent has measured with the agent's own code.
#[derive(Debug)]
pub struct Pings {
    /// Its own generator, so that the losses change nothing else in a seed.
    rng: Rng,
    loss: PacketLoss,
    loss_percent: BTreeMap<HostId, u32>,
    outage: Outage,
}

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

/// One step of a host's measurements. Returns what its heartbeat reports about its disk and links.
pub fn vitals(hosts: &mut [FakeHost], at: usize, now: u64) -> Vitals {
    let clock: Timestamp = hosts[at].stamp(now);
    let mut pings = hosts[at].pings.take().unwrap_or_else(|| Pings {
        rng: Rng::new(now * 8 + at as u64),
        loss: PacketLoss::default(),
        loss_percent: BTreeMap::new(),
        outage: Outage::new(clock),
    });
    let host = &hosts[at];
    let others = || hosts.iter().filter(|peer| peer.id != host.id && !peer.removed);
    let peers: BTreeSet<HostId> = others().map(|peer| peer.id.clone()).collect();
    if let Some(measured) = pings.loss.evaluate(&peers, clock) {
        pings.loss_percent = measured;
    }
    for peer in others() {
        let ends = [host.lossy, peer.lossy].into_iter().filter(|(until, _)| *until > now);
        let permille = ends.map(|(_, permille)| permille).max().unwrap_or_default();
        for _ in 0..REQUESTS {
            pings.loss.sent(&peer.id);
            if reach(host, peer, now) && !pings.rng.chance(permille) {
                pings.loss.answered(&peer.id);
                pings.outage.answered(&peer.id, clock);
            }
        }
    }
    let stalled = host.disk_stall.contains(&now).then(|| now - host.disk_stall.start);
    let failing = host.full_disk.as_ref().map(|it| &it.failing).filter(|it| it.contains(&now));
    let fault = stalled.map(|span| (Impairment::DiskStalled, span));
    let fault = fault.or_else(|| Some((Impairment::DiskFailing, now - failing?.start)));
    let vitals = Vitals {
        disk: fault.filter(|(_, span)| *span >= STALL_REPORTED).map(|(cause, span)| (cause, Millis(span))),
        loss_percent: pings.loss_percent.clone(),
        awaited: pings.outage.awaited(&peers, clock),
    };
    hosts[at].pings = Some(pings);
    vitals
}
