//! A cluster as its members report it: primaries, their replicas, and where the primaries should run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;

use muster_model::ids::HostId;
use muster_model::view::Scheduling;

use super::observe::{
    AT, EMPTY_PRIMARIES, FOLLOWS, KNOWS, MASTER, OPEN, RECENTLY_STARTED, SLOT_COUNT, STATE,
};
use super::replicas;
use super::settings::Settings;
use crate::kind::{Apart, MemberFacts, ServiceFacts, parts};

/// The number of hash slots in a cluster.
pub const HASH_SLOTS: u32 = 16_384;
/// A slot's index is its shard times this, plus its position in the shard, so adding shards or replicas renumbers
/// nothing.
const PER_SHARD: u32 = 10;

/// The shard of a slot.
pub const fn shard_of(slot: u32) -> u32 {
    slot / PER_SHARD
}

/// The slot of a shard's initial and preferred primary.
pub const fn initial_primary(shard: u32) -> u32 {
    shard * PER_SHARD + 1
}

/// Indexes of all slots.
pub fn numbers(settings: &Settings) -> Vec<u32> {
    let copies = |shard: u32| (0..=settings.replicas).map(move |copy| initial_primary(shard) + copy);
    (1..=settings.shards).flat_map(copies).collect()
}

/// Anti-affinity rules. Members of a shard never share a host. Primaries are kept apart only initially, because any
/// member can become one later.
pub fn apart(settings: &Settings) -> Vec<Apart> {
    let all = numbers(settings);
    let shard = |shard: u32| all.iter().copied().filter(|slot| shard_of(*slot) == shard).collect();
    let masters = Apart { slots: (1..=settings.shards).map(initial_primary).collect(), always: false };
    let shards = (1..=settings.shards).map(|number| Apart { slots: shard(number), always: true });
    shards.chain([masters]).collect()
}

/// A hash slot that is migrating to or from a node.
pub struct OpenSlot<'a> {
    pub slot: u32,
    /// Whether the node is the target of the migration rather than its source.
    pub importing: bool,
    /// The ID of the other node.
    pub with: &'a str,
}

impl<'a> OpenSlot<'a> {
    /// Parses `SLOT-<-ID` or `SLOT->-ID`.
    fn read(text: &'a str) -> Option<Self> {
        let taken = text.split_once("-<-").map(|(slot, with)| (slot, true, with));
        let given = || text.split_once("->-").map(|(slot, with)| (slot, false, with));
        let (slot, importing, with) = taken.or_else(given)?;
        Some(Self { slot: slot.parse().ok()?, importing, with })
    }
}

/// A responding member, with its view of itself and of the cluster.
pub struct Node<'a> {
    pub fact: &'a MemberFacts,
    pub id: &'a str,
    pub at: Ipv4Addr,
    /// Number of hash slots that it owns.
    pub slots: u32,
    pub master: bool,
    pub follows: Option<&'a str>,
    pub knows: Vec<&'a str>,
    /// Hash slots that are migrating.
    pub open: Vec<OpenSlot<'a>>,
    /// Whether it reports `cluster_state:ok`.
    pub ok: bool,
    /// Its primary does not list it as in sync.
    pub denied: bool,
}

impl Node<'_> {
    /// Whether it is a primary that owns hash slots.
    pub const fn leads(&self) -> bool {
        self.master && self.slots > 0
    }

    /// Whether it started so recently that votes from its primary's election may still count.
    pub fn recently_started(&self) -> bool {
        self.fact.seen.as_ref().is_none_or(|seen| seen.facts.contains_key(RECENTLY_STARTED))
    }

    /// Whether every primary has learned that this former primary is a replica. Without their votes, a switchover blocks
    /// the shard's writes for 5 s and fails.
    pub fn is_electable(&self, nodes: &[Self]) -> bool {
        let voters = nodes.iter().filter(|node| node.leads());
        let lists = voters.filter_map(|node| node.fact.seen.as_ref()?.facts.get(EMPTY_PRIMARIES));
        lists.flat_map(|list| list.split(',')).all(|id| id != self.id)
    }

    pub const fn shard(&self) -> u32 {
        shard_of(self.fact.slot)
    }

    /// Whether it is a replica that could be promoted without data loss.
    pub fn in_sync(&self) -> bool {
        !self.master
            && !self.denied
            && self.fact.seen.as_ref().is_some_and(|seen| seen.ready && seen.caught_up)
    }
}

/// The responding members, in slot order. A fenced primary is left out: it cannot learn of its successor, and still
/// claims its hash slots.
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

/// The primary of a shard. Just after an election the old primary may still claim the role, so a ready one is
/// preferred.
pub fn master_of<'n, 'a>(nodes: &'n [Node<'a>], shard: u32) -> Option<&'n Node<'a>> {
    let leading = || nodes.iter().filter(|node| node.leads() && node.shard() == shard);
    leading().find(|node| parts::is_ready(node.fact)).or_else(|| leading().next())
}

/// Whether every slot in the spec has a responding member. Surplus members are allowed: the spec can change before the
/// cluster is formed.
pub fn all_present(nodes: &[Node<'_>], settings: &Settings) -> bool {
    numbers(settings).iter().all(|slot| nodes.iter().any(|node| node.fact.slot == *slot))
}

/// Whether every hash slot has a primary.
pub fn is_covered(nodes: &[Node<'_>]) -> bool {
    nodes.iter().filter(|node| node.leads()).map(|node| node.slots).sum::<u32>() == HASH_SLOTS
}

/// Whether other shards own all hash slots, because this one is new or has been drained.
pub fn is_idle(nodes: &[Node<'_>], shard: u32) -> bool {
    is_covered(nodes) && master_of(nodes, shard).is_none()
}

/// The future primary of a shard that has no hash slots yet.
pub fn empty_master<'n, 'a>(nodes: &'n [Node<'a>], shard: u32) -> Option<&'n Node<'a>> {
    let empty =
        nodes.iter().find(|node| node.fact.slot == initial_primary(shard) && node.master && node.slots == 0);
    empty.filter(|_| master_of(nodes, shard).is_none())
}

/// The slots of the primaries, by host.
pub fn masters_by_host<'a>(nodes: &[Node<'a>]) -> BTreeMap<&'a HostId, Vec<u32>> {
    let mut hosts: BTreeMap<&HostId, Vec<u32>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.leads()) {
        hosts.entry(&node.fact.host).or_default().push(node.fact.slot);
    }
    hosts
}

/// The record key for an operator's choice of a shard's primary.
pub fn choice_key(shard: u32) -> String {
    format!("master-{shard}")
}

/// The slot that an operator chose as a shard's primary.
pub fn chosen(service: &ServiceFacts<'_>, shard: u32) -> Option<u32> {
    service.records.get(&choice_key(shard))?.parse().ok()
}

/// The next switchover that spreads the primaries across hosts, as slots `(from, to)`.
///
/// A primary that an operator chose is not moved. If every replica's host already has a primary, one of those must move
/// first. A breadth-first search finds the shortest such chain and returns its last move.
pub fn move_for_spread(service: &ServiceFacts<'_>, nodes: &[Node<'_>]) -> Option<(u32, u32)> {
    let mut hosts = masters_by_host(nodes);
    // Also count the primary of a shard that is about to get its first hash slots.
    let about_to = |node: &&Node<'_>| empty_master(nodes, node.shard()).is_some_and(|m| m.id == node.id);
    for node in nodes.iter().filter(about_to) {
        hosts.entry(&node.fact.host).or_default().push(node.fact.slot);
    }
    let is_crowded = |node: &Node<'_>| hosts.get(&node.fact.host).is_some_and(|masters| masters.len() > 1);
    let movable = |node: &&Node<'_>| chosen(service, node.shard()) != Some(node.fact.slot);
    let leaders = || nodes.iter().filter(|node| node.leads()).filter(movable);
    let mut chains: VecDeque<&Node<'_>> = leaders().filter(|node| is_crowded(node)).collect();
    let mut visited: BTreeSet<u32> = chains.iter().map(|node| node.fact.slot).collect();
    while let Some(from) = chains.pop_front() {
        let candidates = candidates(nodes, from);
        if let Some(to) = candidates.iter().find(|candidate| !hosts.contains_key(&candidate.fact.host)) {
            return Some((from.fact.slot, to.fact.slot));
        }
        let in_the_way = candidates
            .iter()
            .flat_map(|candidate| leaders().filter(|node| node.fact.host == candidate.fact.host));
        chains.extend(in_the_way.filter(|node| visited.insert(node.fact.slot)));
    }
    None
}

/// The replicas that could replace this primary, starting with the shard's initial primary.
fn candidates<'n, 'a>(nodes: &'n [Node<'a>], from: &Node<'a>) -> Vec<&'n Node<'a>> {
    // Avoid hosts whose members are about to be moved or stopped.
    let stays = |node: &&Node<'_>| matches!(node.fact.scheduling, Scheduling::Open | Scheduling::Cordoned);
    let copies = nodes.iter().filter(|node| node.shard() == from.shard() && node.in_sync());
    let mut candidates: Vec<&Node<'_>> = copies.filter(stays).collect();
    candidates.sort_by_key(|node| (node.fact.slot != initial_primary(node.shard()), node.fact.slot));
    candidates
}
