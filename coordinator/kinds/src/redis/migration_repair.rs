//! Repairs an interrupted hash slot migration: `redis-cli --cluster` was stopped midway, and one of the two primaries may have
//! failed since.

use std::collections::BTreeSet;

use muster_model::plan::RespCall;
use muster_model::time::Millis;

use super::cluster::{self, Node, OpenSlot, master_of, shard_of};
use super::need::{Need, commands};
use super::reason::{self, slot_name};
use super::repair::{at, cluster_tool_task, recorded};
use super::settings::Settings;
use crate::kind::ServiceFacts;

const NAME: &str = "mend-slots";
/// A migration without progress for less than this may still be running.
const STALLED_AFTER: Millis = Millis::seconds(60);
/// Shell functions for keys that exist on more than one primary.
const DEDUPLICATE: &str = include_str!("twice.sh");

/// A migrating hash slot with its current source and target.
struct Migration<'n, 'a> {
    slot: u32,
    from: &'n Node<'a>,
    to: &'n Node<'a>,
    /// One of the two was elected after the migration started, and does not know of it.
    is_new: bool,
}

/// The next repair step. After an election, it restores the migration state on both ends, so that clients find every
/// key and write it in one place only. Once the migration has stalled and all members respond, which the tool requires,
/// `redis-cli --cluster fix` consolidates the keys.
///
/// Safety: every hash slot must have a primary, or the tool would assign uncovered ones to a node that lacks their
/// data.
pub fn need(service: &ServiceFacts<'_>, settings: &Settings, nodes: &[Node<'_>]) -> Option<Need> {
    let ends: Vec<&Node<'_>> = nodes.iter().filter(|node| node.master && !node.open.is_empty()).collect();
    let first = ends.first().filter(|_| cluster::is_covered(nodes))?;
    let migrations =
        ends.iter().flat_map(|end| end.open.iter().filter_map(|open| migration(service, nodes, end, open)));
    let migrations: Vec<Migration<'_, '_>> = migrations.collect();
    if let Some(Migration { slot, from, to, .. }) = migrations.iter().find(|migration| migration.is_new) {
        let label = format!(
            "slots {} and {} are told that hash slot {slot} is on its way between them",
            from.fact.slot, to.fact.slot
        );
        let setslot_calls =
            migrations.iter().filter(|migration| migration.is_new).flat_map(setslot_calls).collect();
        let (from, to) = (slot_name(service, from.fact.slot), slot_name(service, to.fact.slot));
        let status = reason::resuming_migration(*slot, &from, &to);
        return Some(Need::task(
            NAME,
            label,
            status,
            commands(service, first.fact.member, None, setslot_calls),
        ));
    }
    let stalled = ends.iter().all(|node| service.now.since(node.fact.seen_since) >= STALLED_AFTER);
    let by = nodes.iter().filter(|node| node.leads()).min_by_key(|node| node.fact.slot)?;
    let status = reason::repairing_migration(&slot_name(service, first.fact.slot));
    let label = format!("a hash slot that stayed between two shards is mended at slot {}", first.fact.slot);
    // Both ends report the same migration.
    let cleanup: BTreeSet<String> =
        migrations.iter().map(|migration| deduplicate(migration, nodes)).collect();
    let cleanup: String = cleanup.into_iter().collect();
    let script = format!("{DEDUPLICATE}{cleanup}$tool fix $at >/dev/null\n$tool check $at");
    let all = nodes.len() == service.members.len();
    (all && stalled).then(|| Need::task(NAME, label, status, cluster_tool_task(settings, by, &script)))
}

/// The script lines that leave each key of the hash slot on one primary only.
fn deduplicate(Migration { slot, from, to, .. }: &Migration<'_, '_>, nodes: &[Node<'_>]) -> String {
    let elsewhere = nodes.iter().filter(|node| node.master && node.id != from.id && node.id != to.id);
    let stray = |node: &Node<'_>| format!("stray {slot} {} {} {} {}\n", from.id, from.at, to.at, node.at);
    let strays: String = elsewhere.map(stray).collect();
    format!("once {slot} {} {}\n{strays}", from.at, to.at)
}

/// The migration as one end reports it. `None` if the other end is no longer a member, which only the tool can resolve.
fn migration<'n, 'a>(
    service: &ServiceFacts<'_>,
    nodes: &'n [Node<'a>],
    end: &'n Node<'a>,
    open: &OpenSlot<'_>,
) -> Option<Migration<'n, 'a>> {
    let known = nodes.iter().find(|n| n.id == open.with && n.master && (n.leads() || !open.importing));
    let elected = || {
        let of = service.members.iter().find(|m| recorded(service, m.slot, m.member) == Some(open.with))?;
        master_of(nodes, shard_of(of.slot))
    };
    let other = known.or_else(elected).filter(|other| other.id != end.id)?;
    let (from, to) = if open.importing { (other, end) } else { (end, other) };
    Some(Migration { slot: open.slot, from, to, is_new: known.is_none() })
}

/// The commands that restore the migration state. An importing node does not learn the hash slot's new owner by gossip,
/// and rejects all writes while the old owner is missing.
fn setslot_calls(migration: &Migration<'_, '_>) -> [RespCall; 3] {
    let Migration { slot, from, to, .. } = migration;
    let set = |node: &Node<'_>, how: &str, other: &Node<'_>| {
        at(node, &format!("{how}{slot}"), &format!("CLUSTER SETSLOT {slot} {how} {}", other.id))
    };
    [set(to, "NODE", from), set(to, "IMPORTING", from), set(from, "MIGRATING", to)]
}
