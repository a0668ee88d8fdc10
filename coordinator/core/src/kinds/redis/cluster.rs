//! A cluster as its members report it: primaries, their replicas, and where the primaries should run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;

use muster_model::ids::HostId;
use muster_model::view::Scheduling;

use super::observe::{AT, FOLLOWS, KNOWS, MASTER, OPEN, SLOT_COUNT, STATE, YOUNG};
use super::replicas;
use super::settings::Settings;
use crate::kind::{Apart, MemberFacts, ServiceFacts, parts};

/// Hash slots of every cluster.
pub const HASH_SLOTS: u32 = 16_384;
/// A slot's index is its shard times this, plus its place in the shard: neither more shards nor more replicas change it.
const PER_SHARD: u32 = 10;

/// The shard of a slot.
pub const fn shard_of(slot: u32) -> u32 {
    slot / PER_SHARD
}

/// The slot of a shard whose member is its master unless something happened.
pub const fn home(shard: u32) -> u32 {
    shard * PER_SHARD + 1
}

/// Indexes of all slots.
pub fn numbers(settings: &Settings) -> Vec<u32> {
    let copies = |shard: u32| (0..=settings.replicas).map(move |copy| home(shard) + copy);
    (1..=settings.shards).flat_map(copies).collect()
}

/// Members of a shard never share a host. Neither do those that are its masters at first; later any member may be that.
pub fn apart(settings: &Settings) -> Vec<Apart> {
    let all = numbers(settings);
    let shard = |shard: u32| all.iter().copied().filter(|slot| shard_of(*slot) == shard).collect();
    let masters = Apart { slots: (1..=settings.shards).map(home).collect(), always: false };
    let shards = (1..=settings.shards).map(|number| Apart { slots: shard(number), always: true });
    shards.chain([masters]).collect()
}

/// A hash slot on its way between a node and another one.
pub struct OpenSlot<'a> {
    pub slot: u32,
    /// The node takes it in; otherwise it gives it away.
    pub taken_in: bool,
    /// The other node.
    pub with: &'a str,
}

impl<'a> OpenSlot<'a> {
    /// From `SLOT-<-ID` or `SLOT->-ID`.
    fn read(text: &'a str) -> Option<Self> {
        let taken = text.split_once("-<-").map(|(slot, with)| (slot, true, with));
        let given = || text.split_once("->-").map(|(slot, with)| (slot, false, with));
        let (slot, taken_in, with) = taken.or_else(given)?;
        Some(Self { slot: slot.parse().ok()?, taken_in, with })
    }
}

/// A member that was seen, with what it says of itself and of the others.
pub struct Node<'a> {
    pub fact: &'a MemberFacts,
    pub id: &'a str,
    pub at: Ipv4Addr,
    /// Number of hash slots that it owns.
    pub slots: u32,
    pub master: bool,
    pub follows: Option<&'a str>,
    pub knows: Vec<&'a str>,
    /// Hash slots on their way.
    pub open: Vec<OpenSlot<'a>>,
    /// Sees the cluster as complete.
    pub ok: bool,
    /// Its master does not list it as in sync.
    pub denied: bool,
}

impl Node<'_> {
    /// Takes writes for hash slots.
    pub const fn leads(&self) -> bool {
        self.master && self.slots > 0
    }

    /// Started so lately that the election of its present master may not be over and done with.
    pub fn young(&self) -> bool {
        self.fact.seen.as_ref().is_none_or(|seen| seen.facts.contains_key(YOUNG))
    }

    /// Its shard.
    pub const fn shard(&self) -> u32 {
        shard_of(self.fact.slot)
    }

    /// Could take its master's place without a loss.
    pub fn in_sync(&self) -> bool {
        !self.master
            && !self.denied
            && self.fact.seen.as_ref().is_some_and(|seen| seen.ready && seen.caught_up)
    }
}

/// Everybody who was seen, by slot. A fenced primary is left out: it cannot learn of its successor, and still claims its hash slots.
pub fn nodes<'a>(service: &'a ServiceFacts<'_>) -> Vec<Node<'a>> {
    let node = |fact: &'a MemberFacts| {
        let seen = fact.seen.as_ref().filter(|seen| seen.running && !fact.fenced)?;
        let text = |key: &str| seen.facts.get(key).map(String::as_str);
        let at = text(AT)?.parse().ok()?;
        let is_followed = |other: &&MemberFacts| {
            let id = other.seen.as_ref().and_then(|seen| seen.system_id.as_deref());
            id.is_some() && id == text(FOLLOWS)
        };
        Some(Node {
            fact,
            id: seen.system_id.as_deref()?,
            at,
            denied: service
                .members
                .iter()
                .find(is_followed)
                .is_some_and(|master| replicas::denies(master, at)),
            slots: text(SLOT_COUNT)?.parse().ok()?,
            master: parts::has_role(fact, MASTER),
            follows: text(FOLLOWS),
            knows: text(KNOWS)?.split(',').filter(|id| !id.is_empty()).collect(),
            open: text(OPEN).unwrap_or_default().split(',').filter_map(OpenSlot::read).collect(),
            ok: text(STATE) == Some("ok"),
        })
    };
    service.members.iter().filter_map(node).collect()
}

/// The member that leads a shard. Just after an election the old one may still say that it does; one that serves goes
/// first.
pub fn master_of<'n, 'a>(nodes: &'n [Node<'a>], shard: u32) -> Option<&'n Node<'a>> {
    let leading = || nodes.iter().filter(|node| node.leads() && node.shard() == shard);
    leading().find(|node| parts::is_ready(node.fact)).or_else(|| leading().next())
}

/// Everybody who is wanted was seen. Others may be there too: the spec can change before there is a cluster.
pub fn all_there(nodes: &[Node<'_>], settings: &Settings) -> bool {
    numbers(settings).iter().all(|slot| nodes.iter().any(|node| node.fact.slot == *slot))
}

/// Every hash slot has a master.
pub fn is_covered(nodes: &[Node<'_>]) -> bool {
    nodes.iter().filter(|node| node.leads()).map(|node| node.slots).sum::<u32>() == HASH_SLOTS
}

/// All hash slots are at other shards: this one has none yet, or none any more, and serves nothing.
pub fn is_idle(nodes: &[Node<'_>], shard: u32) -> bool {
    is_covered(nodes) && master_of(nodes, shard).is_none()
}

/// The member that will lead a shard that has no hash slots yet.
pub fn empty_master<'n, 'a>(nodes: &'n [Node<'a>], shard: u32) -> Option<&'n Node<'a>> {
    let empty = nodes.iter().find(|node| node.fact.slot == home(shard) && node.master && node.slots == 0);
    empty.filter(|_| master_of(nodes, shard).is_none())
}

/// Members that lead, by host.
pub fn masters_by_host<'a>(nodes: &[Node<'a>]) -> BTreeMap<&'a HostId, Vec<u32>> {
    let mut hosts: BTreeMap<&HostId, Vec<u32>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.leads()) {
        hosts.entry(&node.fact.host).or_default().push(node.fact.slot);
    }
    hosts
}

/// The key under which an operator's choice of a shard's master is recorded.
pub fn choice_key(shard: u32) -> String {
    format!("master-{shard}")
}

/// The slot that an operator chose to lead a shard.
pub fn chosen(service: &ServiceFacts<'_>, shard: u32) -> Option<u32> {
    service.records.get(&choice_key(shard))?.parse().ok()
}

/// Which member is made master instead of which, so that no host has more masters than it must: the two slots.
///
/// What an operator chose stays. Where each replica's host has a master already, one of those masters makes room first: the move
/// that is returned is the last one of the shortest such chain, and shortens it.
pub fn move_for_spread(service: &ServiceFacts<'_>, nodes: &[Node<'_>]) -> Option<(u32, u32)> {
    let mut hosts = masters_by_host(nodes);
    // A shard that is about to get its first hash slots has a master, too.
    let about_to = |node: &&Node<'_>| empty_master(nodes, node.shard()).is_some_and(|m| m.id == node.id);
    for node in nodes.iter().filter(about_to) {
        hosts.entry(&node.fact.host).or_default().push(node.fact.slot);
    }
    let is_crowded = |node: &Node<'_>| hosts.get(&node.fact.host).is_some_and(|masters| masters.len() > 1);
    let movable = |node: &&Node<'_>| chosen(service, node.shard()) != Some(node.fact.slot);
    let leaders = || nodes.iter().filter(|node| node.leads()).filter(movable);
    let mut chains: VecDeque<&Node<'_>> = leaders().filter(|node| is_crowded(node)).collect();
    let mut asked: BTreeSet<u32> = chains.iter().map(|node| node.fact.slot).collect();
    while let Some(from) = chains.pop_front() {
        let heirs = heirs(nodes, from);
        if let Some(to) = heirs.iter().find(|heir| !hosts.contains_key(&heir.fact.host)) {
            return Some((from.fact.slot, to.fact.slot));
        }
        let in_the_way =
            heirs.iter().flat_map(|heir| leaders().filter(|node| node.fact.host == heir.fact.host));
        chains.extend(in_the_way.filter(|node| asked.insert(node.fact.slot)));
    }
    None
}

/// Replicas that could lead in place of this master, those that did so at first before the others.
fn heirs<'n, 'a>(nodes: &'n [Node<'a>], from: &Node<'a>) -> Vec<&'n Node<'a>> {
    // No master goes where everything is about to leave or to be stopped.
    let stays = |node: &&Node<'_>| matches!(node.fact.scheduling, Scheduling::Open | Scheduling::Cordoned);
    let copies = nodes.iter().filter(|node| node.shard() == from.shard() && node.in_sync());
    let mut heirs: Vec<&Node<'_>> = copies.filter(stays).collect();
    heirs.sort_by_key(|node| (node.fact.slot != home(node.shard()), node.fact.slot));
    heirs
}
