//! Repairs an interrupted hash slot migration: `redis-cli --cluster` was stopped midway, and one of the two primaries may have
//! failed since.

use std::collections::BTreeSet;

use muster_model::plan::RespCall;
use muster_model::time::Millis;

use super::cluster::{self, Node, OpenSlot, master_of, shard_of};
use super::need::{Need, commands};
use super::reason::{self, slot_name};
use super::repair::{at, by_tool, recorded};
use super::settings::Settings;
use crate::kind::ServiceFacts;

const NAME: &str = "mend-slots";
/// Until then whoever moves it may still be at work.
const STAYS: Millis = Millis::seconds(60);
/// Keys of a hash slot that are at both ends.
const TWICE: &str = include_str!("twice.sh");

/// A hash slot and the masters between which it is now.
struct Way<'n, 'a> {
    slot: u32,
    from: &'n Node<'a>,
    to: &'n Node<'a>,
    /// One of them was elected in the place of the one with which it began, and does not know of it.
    is_new: bool,
}

/// Both ends are told of each other where one was elected meanwhile: clients find each key again, and write at one place only. Once
/// nobody works on it any more and all members are there, the engine's own tool brings the keys together; before, it refuses to.
///
/// Safety: only while every hash slot has a master, or the tool would give those without one to somebody who lacks the data.
pub fn need(service: &ServiceFacts<'_>, settings: &Settings, nodes: &[Node<'_>]) -> Option<Need> {
    let ends: Vec<&Node<'_>> = nodes.iter().filter(|node| node.master && !node.open.is_empty()).collect();
    let first = ends.first().filter(|_| cluster::is_covered(nodes))?;
    let ways = ends.iter().flat_map(|end| end.open.iter().filter_map(|open| way(service, nodes, end, open)));
    let ways: Vec<Way<'_, '_>> = ways.collect();
    if let Some(Way { slot, from, to, .. }) = ways.iter().find(|way| way.is_new) {
        let label = format!(
            "slots {} and {} are told that hash slot {slot} is on its way between them",
            from.fact.slot, to.fact.slot
        );
        let told = ways.iter().filter(|way| way.is_new).flat_map(told).collect();
        let (from, to) = (slot_name(service, from.fact.slot), slot_name(service, to.fact.slot));
        let status = reason::resuming_migration(*slot, &from, &to);
        return Some(Need::task(NAME, label, status, commands(service, first.fact.member, None, told)));
    }
    let stays = ends.iter().all(|node| service.now.since(node.fact.seen_since) >= STAYS);
    let by = nodes.iter().filter(|node| node.leads()).min_by_key(|node| node.fact.slot)?;
    let status = reason::repairing_migration(&slot_name(service, first.fact.slot));
    let label = format!("a hash slot that stayed between two shards is mended at slot {}", first.fact.slot);
    // Both ends tell of the same way.
    let twice: BTreeSet<String> = ways.iter().map(|way| keep_once(way, nodes)).collect();
    let twice: String = twice.into_iter().collect();
    let script = format!("{TWICE}{twice}$tool fix $at >/dev/null\n$tool check $at");
    let all = nodes.len() == service.members.len();
    (all && stays).then(|| Need::task(NAME, label, status, by_tool(settings, by, &script)))
}

/// The lines that leave each key of the hash slot at one master only.
fn keep_once(Way { slot, from, to, .. }: &Way<'_, '_>, nodes: &[Node<'_>]) -> String {
    let elsewhere = nodes.iter().filter(|node| node.master && node.id != from.id && node.id != to.id);
    let stray = |node: &Node<'_>| format!("stray {slot} {} {} {} {}\n", from.id, from.at, to.at, node.at);
    let strays: String = elsewhere.map(stray).collect();
    format!("once {slot} {} {}\n{strays}", from.at, to.at)
}

/// Where it is on its way now, as one end has it. Absent = the other end is no member any more, and only the tool finds out.
fn way<'n, 'a>(
    service: &ServiceFacts<'_>,
    nodes: &'n [Node<'a>],
    end: &'n Node<'a>,
    open: &OpenSlot<'_>,
) -> Option<Way<'n, 'a>> {
    let known = nodes.iter().find(|n| n.id == open.with && n.master && (n.leads() || !open.taken_in));
    let elected = || {
        let of = service.members.iter().find(|m| recorded(service, m.slot, m.member) == Some(open.with))?;
        master_of(nodes, shard_of(of.slot))
    };
    let other = known.or_else(elected).filter(|other| other.id != end.id)?;
    let (from, to) = if open.taken_in { (other, end) } else { (end, other) };
    Some(Way { slot: open.slot, from, to, is_new: known.is_none() })
}

/// The one that takes a hash slot in never learns from the others who has it meanwhile, and takes no writes at all while it misses
/// that one.
fn told(way: &Way<'_, '_>) -> [RespCall; 3] {
    let Way { slot, from, to, .. } = way;
    let set = |node: &Node<'_>, how: &str, other: &Node<'_>| {
        at(node, &format!("{how}{slot}"), &format!("CLUSTER SETSLOT {slot} {how} {}", other.id))
    };
    [set(to, "NODE", from), set(to, "IMPORTING", from), set(from, "MIGRATING", to)]
}
