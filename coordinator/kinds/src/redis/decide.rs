//! Health, safety checks and update order of a `redis` service, derived from roles, replication links and cluster state.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;
use muster_model::plan::{Act, Ask, Guard, Predicate, Probe, Task, TaskKind};
use muster_model::reason::Reason;
use muster_model::time::Millis;
use muster_model::view::{Health, HealthWord};

use super::cluster::{self, Node, master_of, masters_by_host, nodes};
use super::reason::{self, slot_name};
use super::settings::{Mode, Settings};
use super::{conditions, master, occupied, render, replicated, term};
use crate::kind::reason::{single_member, slots_unfilled};
use crate::kind::{MemberFacts, ServiceFacts, Survivability, UpdateStep, growth, parts};

/// The longest that a cluster election takes once it has started.
const FAILOVER_TIMEOUT_MS: u64 = 8_000;

/// Whether every hash slot has a ready primary and all nodes agree. Shards without hash slots need not be ready, and
/// members that lost their data need not respond: resharding and replacement follow once the cluster is formed.
pub fn is_formed(service: &ServiceFacts<'_>, settings: &Settings) -> bool {
    let nodes = nodes(service);
    let lost = |slot: u32| service.members.iter().any(|member| member.slot == slot && member.lost);
    let there = |slot: u32| nodes.iter().any(|node| node.fact.slot == slot) || lost(slot);
    let good =
        |node: &Node<'_>| node.ok && (parts::is_ready(node.fact) || cluster::is_idle(&nodes, node.shard()));
    let all_present = cluster::numbers(settings).into_iter().all(there);
    all_present && cluster::is_covered(&nodes) && nodes.iter().all(good)
}

pub fn health(service: &ServiceFacts<'_>, settings: &Settings) -> Health {
    let mut health = serving_health(service, settings);
    conditions::add(&mut health, service, settings);
    health
}

fn serving_health(service: &ServiceFacts<'_>, settings: &Settings) -> Health {
    let mut reasons: Vec<Reason> = service
        .members
        .iter()
        .filter(|member| !parts::is_ready(member))
        .map(|member| parts::why_not_ready(service, member))
        .collect();
    let slots = service.slots as usize;
    if service.members.len() < slots {
        reasons.push(slots_unfilled(service.members.len(), service.slots));
    }
    let seen = service.members.iter().filter(|member| member.seen.is_some()).count();
    if settings.mode == Mode::Single {
        let word = match service.members.first() {
            Some(member) if parts::is_ready(member) => HealthWord::Healthy,
            _ if seen == 0 => HealthWord::Unknown,
            _ => HealthWord::Down,
        };
        return parts::health(word, reasons);
    }
    if !service.formed {
        reasons.insert(0, reason::creating(service.name));
        return parts::health(HealthWord::Down, reasons);
    }
    if settings.mode == Mode::Replicated {
        return replicated::health(service, settings, reasons);
    }
    if seen < parts::majority(slots) {
        return parts::health(HealthWord::Unknown, reasons);
    }
    let word = serving(service, settings, &mut reasons);
    parts::health(word, reasons)
}

/// Status lines that describe the failover quorum and the connected replicas.
pub fn detail(service: &ServiceFacts<'_>, settings: &Settings) -> Vec<String> {
    let unconfirmed = conditions::unconfirmed(service, settings);
    let copies = |m: &&MemberFacts| {
        let is_confirmed = unconfirmed.iter().all(|other| other.member != m.member);
        parts::is_ready(m) && is_confirmed && !leads(service, settings, m.slot)
    };
    let copies = reason::slot_names(service, service.members.iter().filter(copies).map(|m| m.slot));
    let asynchronous = match copies.as_str() {
        "" => "no replica is connected to its primary".to_owned(),
        copies => format!("asynchronous replicas: {copies}"),
    };
    match settings.mode {
        Mode::Single => Vec::new(),
        Mode::Replicated if settings.is_automatic() => vec![asynchronous, "failover: automatic".to_owned()],
        Mode::Replicated => vec![asynchronous],
        Mode::Cluster => {
            let masters = nodes(service).iter().filter(|n| n.leads() && parts::is_ready(n.fact)).count();
            let all = settings.shards as usize;
            vec![
                format!("quorum: {masters} of {all} primaries, {} needed", parts::majority(all)),
                asynchronous,
            ]
        }
    }
}

/// The health of a formed cluster: the worst of its conditions.
fn serving(service: &ServiceFacts<'_>, settings: &Settings, reasons: &mut Vec<Reason>) -> HealthWord {
    let nodes = nodes(service);
    let missing = service.members.iter().any(|member| !parts::is_ready(member));
    let unplaced = service.members.len() < service.slots as usize;
    let mut word = if missing || unplaced { HealthWord::Degraded } else { HealthWord::Healthy };
    let mut at_least = |worse: HealthWord, why: Reason| {
        word = word.max(worse);
        reasons.push(why);
    };
    let failed = nodes.iter().filter(|node| !node.ok).count() * 2 > nodes.len();
    if failed {
        at_least(HealthWord::Down, reason::cluster_failed());
    }
    for shard in 1..=settings.shards {
        let replicas = nodes.iter().filter(|node| node.shard() == shard && node.in_sync()).count();
        match master_of(&nodes, shard) {
            // In a failed cluster, an empty shard may have lost all owners of its hash slots. It then gets none
            // automatically.
            None if !failed && cluster::empty_master(&nodes, shard).is_some() => {
                at_least(HealthWord::Degraded, reason::shard_empty(shard));
            }
            None => at_least(HealthWord::Down, reason::shard_no_primary(shard)),
            Some(master) if !parts::is_ready(master.fact) => {
                at_least(HealthWord::Down, reason::shard_not_writable(shard));
            }
            // Replicas receive nothing while the script runs, but the primary acknowledges nothing either.
            Some(master) if occupied::runs_script(master.fact) => {}
            Some(_) if replicas == 0 => at_least(HealthWord::Critical, reason::shard_single_copy(shard)),
            Some(_) => {}
        }
    }
    for (host, masters) in masters_by_host(&nodes) {
        let name = service.members.iter().find(|m| m.host == *host).map_or("?", |m| m.host_name.as_str());
        let count = masters.len();
        if count > 1 && count * 2 >= settings.shards as usize {
            at_least(HealthWord::Critical, reason::quorum_on_one_host(name, count, settings.shards));
        } else if count > 1 {
            at_least(HealthWord::Degraded, reason::primaries_share_host(name, count));
        }
    }
    word
}

/// Whether the member in this slot is a primary. In a cluster it must also own hash slots.
pub fn leads(service: &ServiceFacts<'_>, settings: &Settings, slot: u32) -> bool {
    if settings.mode == Mode::Replicated {
        return term::leader(service).is_some_and(|leader| leader.slot == slot);
    }
    nodes(service).iter().any(|node| node.fact.slot == slot && node.leads())
}

/// The slot of the first ready primary.
pub fn leader(service: &ServiceFacts<'_>, settings: &Settings) -> Option<u32> {
    if settings.mode == Mode::Replicated {
        return term::leader(service).filter(|leader| parts::is_ready(leader)).map(|leader| leader.slot);
    }
    let nodes = nodes(service);
    let ready = |node: &&Node<'_>| node.leads() && parts::is_ready(node.fact);
    nodes.iter().find(ready).map(|node| node.fact.slot)
}

/// The replica to promote in place of the primary in `slot`.
pub fn candidate(service: &ServiceFacts<'_>, settings: &Settings, slot: u32) -> Option<u32> {
    if settings.mode == Mode::Replicated {
        return replicated::candidate(service, settings);
    }
    let nodes = nodes(service);
    let hosts = masters_by_host(&nodes);
    let here = cluster::shard_of(slot);
    let fits = nodes.iter().filter(|n| n.shard() == here && n.fact.slot != slot && n.in_sync());
    let load = |node: &Node<'_>| hosts.get(&node.fact.host).map_or(0, Vec::len);
    fits.min_by_key(|n| (!n.fact.current, load(n), n.fact.slot)).map(|node| node.fact.slot)
}

/// Checks that `member` can be stopped briefly: it is not a primary, and the other members are ready.
pub fn may_stop(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> Result<(), Reason> {
    if settings.mode == Mode::Single || growth::founder(service).is_some() {
        return Ok(());
    }
    let row = service.members.iter().find(|m| m.member == member);
    if let Some(row) = row.filter(|row| leads(service, settings, row.slot)) {
        let primary = slot_name(service, row.slot);
        return Err(match candidate(service, settings, row.slot) {
            Some(to) => reason::switchover_to_required(&primary, service.name, to),
            None => reason::switchover_required(&primary, service.name),
        });
    }
    others_ready(service, settings, member)
}

/// Checks that no other member is [`missing`].
fn others_ready(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> Result<(), Reason> {
    match missing(service, settings).into_iter().find(|other| other.member != member) {
        Some(other) => Err(parts::why_not_ready(service, other)),
        None => Ok(()),
    }
}

/// The members that are not ready, except those of a shard without hash slots that respond or have lost their data.
/// Such a shard is filled or removed only when no operation holds the service, so waiting for it would deadlock.
fn missing<'a>(service: &'a ServiceFacts<'_>, settings: &Settings) -> Vec<&'a MemberFacts> {
    let nodes = if settings.mode == Mode::Cluster { nodes(service) } else { Vec::new() };
    let answers = |m: &MemberFacts| nodes.iter().any(|node| node.fact.member == m.member);
    let idle =
        |m: &MemberFacts| (answers(m) || m.lost) && cluster::is_idle(&nodes, cluster::shard_of(m.slot));
    service.members.iter().filter(|m| !parts::is_ready(m) && !idle(m)).collect()
}

/// Whether a re-created member is ready and caught up, or responds in a shard without hash slots.
pub fn settled(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> bool {
    let Some(row) = service.members.iter().find(|m| m.member == member) else { return false };
    let good = row.seen.as_ref().is_some_and(|seen| seen.ready && seen.caught_up);
    let nodes = nodes(service);
    let answers = nodes.iter().any(|node| node.fact.member == member);
    good || settings.mode == Mode::Cluster && answers && cluster::is_idle(&nodes, cluster::shard_of(row.slot))
}

/// Checks that a surplus member can be removed. In a cluster it must own no hash slots; the other nodes then forget it.
///
/// Replicas also stay until the remaining shards own all hash slots, so that a shard being drained keeps its
/// redundancy.
pub fn may_retire(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> Result<(), Reason> {
    if settings.mode == Mode::Cluster {
        let stays = cluster::numbers(settings);
        let nodes = nodes(service);
        let owned: u32 =
            nodes.iter().filter(|n| n.leads() && stays.contains(&n.fact.slot)).map(|n| n.slots).sum();
        if owned < cluster::HASH_SLOTS {
            return Err(reason::hash_slots_not_moved(service.name, cluster::HASH_SLOTS - owned));
        }
    }
    match service.members.iter().find(|m| m.member == member) {
        Some(row) if leads(service, settings, row.slot) => {
            let primary = slot_name(service, row.slot);
            Err(match settings.mode {
                Mode::Cluster => reason::member_has_hash_slots(&primary),
                Mode::Single | Mode::Replicated => reason::is_primary(&primary),
            })
        }
        // There has never been a primary, so no data is lost, and keeping the member would block an update.
        _ if settings.mode == Mode::Replicated && master::is_new(service) => Ok(()),
        // Safety: it may be an unreachable primary that accepts writes. Once it is removed, a failover needs no
        // confirmation that it is off.
        _ if settings.mode == Mode::Replicated && term::leader(service).is_none() => {
            Err(reason::no_primary(service.name))
        }
        // The shard is being removed. Until its hash slots have moved, the replica is their only other copy.
        Some(row) if settings.mode == Mode::Cluster && leaves_with_slots(service, settings, row.slot) => {
            Err(reason::shard_has_hash_slots(cluster::shard_of(row.slot)))
        }
        // Do not wait for other members that are also being removed.
        _ => match service.members.iter().find(|other| {
            let stays = match settings.mode {
                Mode::Cluster => cluster::numbers(settings).contains(&other.slot),
                Mode::Single | Mode::Replicated => other.slot <= settings.members(),
            };
            other.member != member && stays && !parts::is_ready(other)
        }) {
            Some(other) => Err(parts::why_not_ready(service, other)),
            None => Ok(()),
        },
    }
}

fn leaves_with_slots(service: &ServiceFacts<'_>, settings: &Settings, slot: u32) -> bool {
    let shard = cluster::shard_of(slot);
    shard > settings.shards && nodes(service).iter().any(|node| node.shard() == shard && node.leads())
}

/// Checks that a member can be replaced. The replacement syncs from its shard's primary, and the other nodes forget the
/// old member.
pub fn may_replace(service: &ServiceFacts<'_>, settings: &Settings, member: MemberId) -> Result<(), Reason> {
    if settings.mode == Mode::Single {
        return Err(reason::only_copy());
    }
    if settings.mode == Mode::Replicated {
        return replicated::may_replace(service, member);
    }
    let Some(slot) = service.members.iter().find(|m| m.member == member).map(|m| m.slot) else {
        return Err(reason::unknown_member(member));
    };
    let nodes = nodes(service);
    let lost = service.members.iter().any(|m| m.member == member && m.lost);
    let shard = cluster::shard_of(slot);
    // A primary that knows no other node sees uncovered hash slots and rejects writes, so there is no cluster yet.
    let has_met = |node: &Node<'_>| node.leads() && node.knows.len() > 1;
    let not_created = !service.formed && !nodes.iter().any(has_met);
    match master_of(&nodes, shard) {
        // The shard has no keys, and cannot get any without the replacement.
        None if lost && (not_created || cluster::is_idle(&nodes, shard)) => Ok(()),
        Some(master) if lost && !service.formed && master.fact.member != member => Ok(()),
        Some(master) if master.fact.member != member && parts::is_ready(master.fact) => Ok(()),
        _ => Err(reason::no_other_shard_primary(shard)),
    }
}

/// The next update step: broken members first, then replicas, then each primary after a switchover.
pub fn next_update(service: &ServiceFacts<'_>, settings: &Settings) -> UpdateStep {
    if settings.mode == Mode::Single {
        return parts::one_at_a_time(service, |_| Ok(()));
    }
    let leads = |member: &MemberFacts| leads(service, settings, member.slot);
    let outdated = || service.members.iter().filter(|member| !member.current);
    let waits = |m: &MemberFacts| {
        occupied::is_occupied(m) || settings.mode == Mode::Replicated && replicated::waits(service, m)
    };
    // The last primary resumes alone. A replica could be promoted only after the other broken members have reported.
    let was_primary = |m: &MemberFacts| term::recorded(service).is_some_and(|term| term.member == m.member);
    let broken = outdated().filter(|m| parts::is_broken(service, m) && !leads(m) && !waits(m));
    if let Some(broken) = broken.min_by_key(|m| !was_primary(m)) {
        return UpdateStep::Recreate(broken.member);
    }
    if let Some(waiting) = missing(service, settings).first() {
        return UpdateStep::Wait(parts::why_not_ready(service, waiting));
    }
    let Some(next) = outdated().min_by_key(|member| (leads(member), member.slot)) else {
        return UpdateStep::Done;
    };
    if leads(next) {
        let candidate = candidate(service, settings, next.slot);
        let to = candidate.and_then(|slot| service.members.iter().find(|member| member.slot == slot));
        return match to {
            Some(to) => UpdateStep::Switch { from: next.member, to: to.member },
            None => UpdateStep::Wait(reason::no_synced_replica(&slot_name(service, next.slot))),
        };
    }
    match may_stop(service, settings, next.member) {
        Ok(()) => UpdateStep::Recreate(next.member),
        Err(why) => UpdateStep::Wait(why),
    }
}

/// The task that promotes the member in slot `to`. The old primary cooperates, so no writes are lost.
pub fn switchover(service: &ServiceFacts<'_>, settings: &Settings, to: Option<u32>) -> Result<Task, Reason> {
    if settings.mode == Mode::Single {
        return Err(single_member());
    }
    if settings.mode == Mode::Replicated {
        return replicated::switchover(service, settings, to);
    }
    let nodes = nodes(service);
    let Some(slot) = to else {
        let replicas: Vec<String> = nodes
            .iter()
            .filter(|n| n.in_sync())
            .map(|n| format!("--to {} (shard {})", n.fact.slot, n.shard()))
            .collect();
        return Err(reason::switchover_needs_target(service.name, &replicas.join(", ")));
    };
    let Some(node) = nodes.iter().find(|node| node.fact.slot == slot) else {
        return Err(reason::member_not_reporting(&slot_name(service, slot)));
    };
    if node.leads() {
        return Err(reason::already_shard_primary(&slot_name(service, slot)));
    }
    if !node.in_sync() || !node.is_electable(&nodes) {
        return Err(reason::not_in_sync(&slot_name(service, slot)));
    }
    Ok(promote(service, node))
}

/// The task that promotes a synced replica to primary of its shard.
pub fn promote(service: &ServiceFacts<'_>, node: &Node<'_>) -> Task {
    // An idle primary pings every 2 s (`repl-ping-replica-period`).
    let recent = ["0", "1", "2"].map(|seconds| parts::equals("/info/master_last_io_seconds_ago", seconds));
    let accept = Predicate::All(vec![
        parts::equals("/info/role", "slave"),
        parts::equals("/info/master_link_status", "up"),
        parts::equals("/info/master_sync_in_progress", "0"),
        parts::equals("/cluster/cluster_state", "ok"),
        Predicate::Any(recent.to_vec()),
    ]);
    let ask = Ask::Resp(render::admin(service.name, vec![render::info(), render::cluster_info()]));
    Task {
        id: muster_model::ids::TaskId(0),
        member: node.fact.member,
        guard: Some(Guard {
            name: format!("{}/{} follows its master without lag", service.name, node.fact.slot),
            probe: Probe { timeout_ms: 2_000, ask },
            accept,
        }),
        what: TaskKind::Act {
            act: Act::Resp(render::admin(service.name, vec![render::call("failover", "CLUSTER FAILOVER")])),
        },
        timeout_ms: FAILOVER_TIMEOUT_MS,
    }
}

pub fn survivability(service: &ServiceFacts<'_>, settings: &Settings) -> Survivability {
    let mut result = Survivability::default();
    let mut stop = |host: &muster_model::ids::HostId, why: String| {
        result.stops_writes.entry(host.clone()).or_insert_with(|| why.clone());
        result.stops_reads.entry(host.clone()).or_insert(why);
    };
    if settings.mode == Mode::Single {
        for (host, _) in parts::left_without_host(service.members.iter()) {
            stop(&host, format!("no other member of {} is left", service.name));
        }
        "all data if the disk of its only host fails, and the last second of writes if that host loses power"
            .clone_into(&mut result.may_lose);
        return result;
    }
    if settings.mode == Mode::Replicated {
        return replicated::survivability(service, settings);
    }
    let nodes = nodes(service);
    // Assume the initial primary for a shard that reports none.
    let master = |shard: u32| {
        master_of(&nodes, shard).map_or_else(|| cluster::initial_primary(shard), |node| node.fact.slot)
    };
    let masters: BTreeMap<u32, u32> = (1..=settings.shards).map(|shard| (master(shard), shard)).collect();
    let hosts: std::collections::BTreeSet<_> = service.members.iter().map(|member| &member.host).collect();
    for host in hosts {
        let left: Vec<&MemberFacts> =
            service.members.iter().filter(|m| parts::may_serve(m) && m.host != *host).collect();
        for shard in 1..=settings.shards {
            if !left.iter().any(|member| cluster::shard_of(member.slot) == shard) {
                stop(host, format!("no other member of shard {shard} is left"));
            }
        }
        let voters = left.iter().filter(|member| masters.contains_key(&member.slot)).count();
        if voters < parts::majority(settings.shards as usize) {
            stop(host, format!("{voters} of {} primaries are left, too few for a failover", settings.shards));
        }
    }
    // The timeout starts at the first unanswered ping, and a node pings each peer only once per half timeout.
    let timeout = Millis(settings.node_timeout.0 * 3 / 2);
    result.may_lose = format!(
        "acknowledged writes when a primary fails: those that its replicas had not received yet (usually the last few \
         milliseconds), and those that it accepted while partitioned from the other members (up to {timeout})"
    );
    result
}
