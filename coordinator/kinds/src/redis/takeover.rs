//! Promotes a replica, after an operator's confirmation, in a shard that has permanently lost its primary and cannot elect one: a
//! restarted replica does not know the age of its data, and a minority of primaries cannot hold an election.

use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, Ask, Guard, Predicate, Probe, TaskKind};
use muster_model::reason::Reason;
use muster_model::time::Millis;
use muster_state::state::command::TaskDraft;
use serde_json::Value;

use super::cluster::{HASH_SLOTS, Node, master_of, shard_of};
use super::need::{Need, Step, commands};
use super::settings::Settings;
use super::{occupied, reason, render, repair};
use crate::kind::{MemberFacts, ServiceFacts, parts};

const NAME: &str = "takeover";
/// The fixed part of the time allowed for a regular election.
const ELECTED_WITHIN: Millis = Millis::seconds(30);
/// The number of node timeouts added to [`ELECTED_WITHIN`].
const TIMEOUTS: u64 = 4;

/// The next step for the first shard that has no primary and cannot elect one.
pub fn need(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    nodes: &[Node<'_>],
    answers: &[(String, TaskOutcome)],
) -> Option<Need> {
    let covered: u32 = nodes.iter().filter(|node| node.leads()).map(|node| node.slots).sum();
    if covered >= HASH_SLOTS {
        return None;
    }
    let mut orphans: Vec<&Node<'_>> =
        nodes.iter().filter(|node| is_orphan(service, settings, nodes, node)).collect();
    let shard = orphans.first()?.shard();
    orphans.retain(|node| node.shard() == shard);
    let candidate = match orphans.as_slice() {
        [only] => only,
        several => match furthest(several, shard, answers) {
            Some(candidate) => candidate,
            None => return Some(ask_offsets(service, shard, several)),
        },
    };
    let status = reason::taking_over_shard(&reason::slot_name(service, candidate.fact.slot));
    let label = format!("slot {} leads its shard without a vote", candidate.fact.slot);
    let (reason, remedy) = question(service, settings, candidate, orphans.len());
    Some(Need {
        procedure: NAME,
        status,
        step: Step::Ask { reason, remedy, label, task: take_over(service, candidate) },
    })
}

/// Whether this is a replica in a shard without a primary, whose old primary will not return automatically.
///
/// Safety: a primary on a reachable host may restart at any moment. One whose host has only just become unreachable is
/// about to return or to be replaced by an election.
fn is_orphan(service: &ServiceFacts<'_>, settings: &Settings, nodes: &[Node<'_>], node: &Node<'_>) -> bool {
    let Some(old) = node.follows.filter(|_| !node.master) else { return false };
    let is_old = |m: &MemberFacts| match repair::recorded(service, m.slot, m.member) {
        Some(id) => id == old,
        None => may_be_old_primary(nodes, node, m),
    };
    let mut masters = service.members.iter().filter(|m| is_old(m));
    let runs = nodes.iter().any(|other| other.id == old);
    let linked = node.fact.seen.as_ref().is_some_and(|seen| seen.ready);
    !runs
        && !linked
        && master_of(nodes, node.shard()).is_none()
        && masters.all(|master| is_gone(service, settings, master))
}

/// Whether a member with an unknown node ID may be the missing primary: it is an unresponsive initial member of the
/// same shard.
fn may_be_old_primary(nodes: &[Node<'_>], node: &Node<'_>, member: &MemberFacts) -> bool {
    let seen = nodes.iter().any(|other| other.fact.member == member.member);
    shard_of(member.slot) == node.shard() && !member.joins_existing && !seen
}

/// Whether the primary's host is unreachable, it has no data to start with, or it runs without responding. An emptied
/// primary does the last until a successor is elected, which may never happen.
fn is_gone(service: &ServiceFacts<'_>, settings: &Settings, master: &MemberFacts) -> bool {
    let grace = Millis(ELECTED_WITHIN.0 + TIMEOUTS * settings.node_timeout.0);
    let host_down = !master.host_up && service.now.since(master.host_since) >= grace;
    let silent = master.seen.as_ref().is_some_and(|seen| seen.running && seen.role.is_none());
    let hung = silent && !occupied::is_occupied(master) && service.now.since(master.seen_since) >= grace;
    host_down || hung || master.missing
}

fn ask_offsets(service: &ServiceFacts<'_>, shard: u32, orphans: &[&Node<'_>]) -> Need {
    Need::task(
        NAME,
        offsets_label(shard),
        reason::reading_shard_offsets(shard),
        read_offsets(service, orphans),
    )
}

/// The task whose answer [`most_advanced`] reads.
pub fn read_offsets(service: &ServiceFacts<'_>, orphans: &[&Node<'_>]) -> Box<TaskDraft> {
    let calls = orphans.iter().map(|node| {
        let info = render::replication();
        muster_model::plan::RespCall {
            address: Some(node.at),
            name: format!("info-{}", node.fact.slot),
            ..info
        }
    });
    let by = orphans.first().map_or(muster_model::ids::MemberId(0), |node| node.fact.member);
    commands(service, by, None, calls.collect())
}

fn offsets_label(shard: u32) -> String {
    format!("the replicas of shard {shard} tell how far they are")
}

/// The most advanced replica, according to the last read of the shard's offsets.
fn furthest<'n, 'a>(
    orphans: &[&'n Node<'a>],
    shard: u32,
    answers: &[(String, TaskOutcome)],
) -> Option<&'n Node<'a>> {
    let what = offsets_label(shard);
    let answer = answers.iter().rev().find_map(|(label, outcome)| match outcome {
        TaskOutcome::Done { answer } if repair::start_time(label, &what).is_some() => Some(answer),
        _ => None,
    })?;
    most_advanced(orphans, answer)
}

/// The replica with the highest offset; absent unless all have reported one.
pub fn most_advanced<'n, 'a>(orphans: &[&'n Node<'a>], answer: &str) -> Option<&'n Node<'a>> {
    let reply: Value = serde_json::from_str(answer).ok()?;
    let offset = |node: &Node<'_>| -> Option<u64> {
        reply[format!("info-{}", node.fact.slot)]["slave_repl_offset"].as_str()?.parse().ok()
    };
    let known: Option<Vec<(u64, &Node<'_>)>> = orphans.iter().map(|n| Some((offset(n)?, *n))).collect();
    known?
        .into_iter()
        .max_by_key(|(at, node)| (*at, std::cmp::Reverse(node.fact.slot)))
        .map(|(_, candidate)| candidate)
}

fn question(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    candidate: &Node<'_>,
    replicas: usize,
) -> (Reason, String) {
    let (shard, name) = (candidate.shard(), service.name);
    let who = parts::title(service, candidate.fact);
    let others: Vec<String> = service
        .members
        .iter()
        .filter(|m| shard_of(m.slot) == shard && m.member != candidate.fact.member && !parts::is_ready(m))
        .filter(|m| is_gone(service, settings, m))
        .map(|m| parts::title(service, m))
        .collect();
    let risk = match replicas {
        0 | 1 => reason::takeover_by_only_replica(&who),
        _ => reason::takeover_by_best_replica(&who),
    };
    let lost = others.join(", ");
    let (why, old) = match others.is_empty() {
        true => (reason::shard_primary_lost(shard, name, &risk), "the old primary"),
        false => (reason::shard_members_lost(shard, name, &lost, &risk), lost.as_str()),
    };
    let remedy = format!(
        "bring {old} back with its data, and the operation resumes automatically; or make sure that it is powered off, then \
         confirm to promote {who} without an election (CLUSTER FAILOVER TAKEOVER)"
    );
    (why, remedy)
}

fn take_over(service: &ServiceFacts<'_>, candidate: &Node<'_>) -> Box<TaskDraft> {
    let name = format!("{}/{} is a replica without a master", service.name, candidate.fact.slot);
    let ask = Ask::Resp(render::admin(service.name, vec![render::replication()]));
    let accept = Predicate::All(vec![
        parts::equals("/info/role", "slave"),
        parts::equals("/info/master_link_status", "down"),
    ]);
    let call = render::call("takeover", "CLUSTER FAILOVER TAKEOVER");
    Box::new(TaskDraft {
        member: candidate.fact.member,
        guard: Some(Guard { name, probe: Probe { timeout_ms: 2_000, ask }, accept }),
        what: TaskKind::Act { act: Act::Resp(render::admin(service.name, vec![call])) },
        timeout_ms: 5_000,
    })
}
