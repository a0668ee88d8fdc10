//! Tracks the requests and replies of one round of measurements, without I/O or a clock.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use muster_model::link::Link;
use muster_model::network::Mesh;
use tokio::time::Instant;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ping {
    /// A ping of minimal size.
    Small,
    /// A ping of this many bytes that must not be fragmented.
    Unfragmented(u16),
}

#[derive(Debug, Default)]
struct Peer {
    asked: u32,
    times: Vec<Duration>,
    packet: Option<u16>,
}

#[derive(Debug, Default)]
pub struct Round {
    open: BTreeMap<(Ipv4Addr, u16), (Ping, Instant)>,
    peers: BTreeMap<Ipv4Addr, Peer>,
}

impl Round {
    pub fn new(addresses: impl Iterator<Item = Ipv4Addr>) -> Self {
        Self { open: BTreeMap::new(), peers: addresses.map(|address| (address, Peer::default())).collect() }
    }

    /// Records a sent request.
    pub fn asked(&mut self, address: Ipv4Addr, sequence: u16, question: Ping, now: Instant) {
        if question == Ping::Small
            && let Some(peer) = self.peers.get_mut(&address)
        {
            peer.asked += 1;
        }
        self.open.insert((address, sequence), (question, now));
    }

    /// Records a reply. Duplicates and replies to other rounds are ignored.
    pub fn answered(&mut self, address: Ipv4Addr, sequence: u16, now: Instant) {
        let Some((question, asked)) = self.open.remove(&(address, sequence)) else { return };
        let Some(peer) = self.peers.get_mut(&address) else { return };
        match question {
            Ping::Small => peer.times.push(now - asked),
            Ping::Unfragmented(size) => peer.packet = peer.packet.max(Some(size)),
        }
    }

    /// Whether every host has replied to all small pings and to a full-size one.
    #[must_use]
    pub fn is_complete(&self, small: u32, mtu: u16) -> bool {
        let complete = |peer: &Peer| peer.times.len() >= small as usize && peer.packet == Some(mtu);
        self.peers.values().all(complete)
    }

    /// Hosts that reply to small pings but not to full-size ones.
    #[must_use]
    pub fn narrow(&self, mtu: u16) -> Vec<Ipv4Addr> {
        let narrow = |peer: &Peer| !peer.times.is_empty() && peer.packet != Some(mtu);
        self.peers.iter().filter(|(_, peer)| narrow(peer)).map(|(address, _)| *address).collect()
    }

    /// The results to report. `handshakes` is the output of `wg show ... latest-handshakes`; `now_s` is Unix time.
    #[must_use]
    pub fn links(&self, mesh: &Mesh, handshakes: &str, now_s: u64) -> Vec<Link> {
        let handshakes: BTreeMap<&str, u64> = handshakes
            .lines()
            .filter_map(|line| line.split_once('\t'))
            .filter_map(|(key, at)| Some((key, at.trim().parse().ok()?)))
            .filter(|(_, at)| *at > 0)
            .collect();
        let nothing = Peer::default();
        let link = |peer: &muster_model::network::MeshPeer| {
            let seen = self.peers.get(&peer.address).unwrap_or(&nothing);
            Link {
                to: peer.host.clone(),
                address: peer.address,
                asked: seen.asked,
                answered: u32::try_from(seen.times.len()).unwrap_or(u32::MAX),
                round_trip_us: median(&seen.times),
                packet: seen.packet,
                handshake_s: handshakes.get(peer.public_key.as_str()).map(|at| now_s.saturating_sub(*at)),
            }
        };
        mesh.peers.iter().map(link).collect()
    }
}

/// The median in microseconds.
fn median(times: &[Duration]) -> Option<u64> {
    let mut times = times.to_vec();
    times.sort_unstable();
    let middle = times.get(times.len() / 2)?;
    u64::try_from(middle.as_micros()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const H2: Ipv4Addr = Ipv4Addr::new(10, 210, 0, 2);

    #[test]
    fn a_reply_counts_once_and_only_for_its_request() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let mut round = Round::new([H2].into_iter());
        for (sequence, took) in [(1, 9), (2, 3), (3, 5)] {
            round.asked(H2, sequence, Ping::Small, start);
            round.answered(H2, sequence, at(took));
            round.answered(H2, sequence, at(100));
        }
        round.answered(H2, 77, at(1));
        assert_eq!(median(&round.peers[&H2].times), Some(5_000));
        assert_eq!(round.peers[&H2].times.len(), 3);
        assert!(!round.is_complete(3, 1_370));
        assert_eq!(round.narrow(1_370), [H2], "answers, but no full packet did yet");
        round.asked(H2, 4, Ping::Unfragmented(1_280), start);
        round.asked(H2, 5, Ping::Unfragmented(576), start);
        round.answered(H2, 4, at(2));
        round.answered(H2, 5, at(3));
        assert_eq!(round.peers[&H2].packet, Some(1_280), "the largest counts, whichever came last");
        round.asked(H2, 6, Ping::Unfragmented(1_370), start);
        round.answered(H2, 6, at(4));
        assert!(round.is_complete(3, 1_370) && round.narrow(1_370).is_empty());
    }
}
