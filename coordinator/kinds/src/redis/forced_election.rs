//! Starts the election of a fenced primary's successor without waiting for the cluster's node timeout, one shard at a time.
//!
//! `CLUSTER FAILOVER FORCE` skips Redis' check of the replica's data age, so only a replica that was in sync is asked. An election
//! without a majority would delay the replica's next one by four node timeouts, so none is started then.

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::plan::Predicate;
use muster_model::reason::Reason;
use muster_model::time::Millis;
use muster_state::state::command::TaskDraft;

use super::cluster::{Node, master_of, nodes, shard_of};
use super::fencing::REPORT_VALID;
use super::observe::SLOT_COUNT;
use super::settings::Settings;
use super::{master, reason, release, render, repair, replicas, takeover, term};
use crate::kind::{HostLoss, MemberFacts, Promotion, ServiceFacts, parts};

/// Redis abandons a manual failover after 5 s, and the next health check shows the result.
const ELECTED_WITHIN: Millis = Millis::seconds(6);
const TASK_TIMEOUT_MS: u64 = 3_000;
/// The start of the stored label of a task that starts an election.
const FORCE: &str = "force";

/// The members on other hosts. The lost host may return before the election has ended.
fn survivors<'a>(loss: &HostLoss<'a>) -> Vec<Node<'a>> {
    let mut nodes = nodes(loss.service);
    nodes.retain(|node| node.fact.host != *loss.host);
    nodes
}

/// Whether this member had hash slots, and Redis has not elected its successor yet.
pub fn is_needed(loss: &HostLoss<'_>, old: &MemberFacts) -> bool {
    let count = loss.last_seen.get(&old.member).and_then(|last| last.facts.get(SLOT_COUNT));
    count.is_some_and(|count| count != "0") && !has_successor(loss, old)
}

/// Whether a member on another host is the primary of this member's shard.
pub fn has_successor(loss: &HostLoss<'_>, old: &MemberFacts) -> bool {
    master_of(&survivors(loss), shard_of(old.slot)).is_some()
}

/// The replicas that the old primary's last report lists as in sync. Their own reports only show the link that the fence reset.
fn candidates<'n, 'a>(loss: &HostLoss<'_>, nodes: &'n [Node<'a>], old: &MemberFacts) -> Vec<&'n Node<'a>> {
    let Some(last) = loss.last_seen.get(&old.member) else { return Vec::new() };
    let follows = |node: &&Node<'_>| node.follows.is_some() && node.follows == last.system_id.as_deref();
    nodes.iter().filter(follows).filter(|node| replicas::confirms(last, node.at)).collect()
}

/// Whether a successor of this primary can be elected.
pub fn check(loss: &HostLoss<'_>, settings: &Settings, old: &MemberFacts) -> Result<(), Reason> {
    let nodes = survivors(loss);
    let voters = nodes.iter().filter(|node| node.leads()).count();
    // Shards that are being removed still vote.
    let lost = loss.service.members.iter().filter(|member| is_needed(loss, member)).count();
    let all = (voters + lost).max(settings.shards as usize);
    if voters < parts::majority(all) {
        return Err(reason::too_few_voters(voters, all));
    }
    if candidates(loss, &nodes, old).is_empty() {
        return Err(reason::no_synced_replica(&reason::slot_name(loss.service, old.slot)));
    }
    Ok(())
}

/// The next step. Elections of two shards at once would take each other's votes.
pub fn next(
    loss: &HostLoss<'_>,
    settings: &Settings,
    primaries: &[MemberId],
    answers: &[(String, TaskOutcome)],
) -> Promotion {
    let may_have_forced = answers
        .iter()
        .any(|(label, outcome)| label.starts_with(FORCE) && !matches!(outcome, TaskOutcome::Refused { .. }));
    let mut lost = loss.service.members.iter().filter(|member| primaries.contains(&member.member));
    let step = match lost.find(|old| is_needed(loss, old)) {
        Some(old) => next_of_shard(loss, settings, old, answers),
        None if may_have_forced => Ok(Promotion::Done),
        None => Err(reason::already_elected()),
    };
    step.unwrap_or_else(if may_have_forced { Promotion::Uncertain } else { Promotion::Refused })
}

fn next_of_shard(
    loss: &HostLoss<'_>,
    settings: &Settings,
    old: &MemberFacts,
    answers: &[(String, TaskOutcome)],
) -> Result<Promotion, Reason> {
    let (service, shard) = (loss.service, shard_of(old.slot));
    let force = format!("{FORCE} {shard}");
    match answers.iter().find_map(|(label, outcome)| Some((repair::start_time(label, &force)?, outcome))) {
        Some((_, TaskOutcome::Refused { .. })) => return Err(reason::election_not_forced(shard)),
        Some((at, _)) if service.now.since(at) < ELECTED_WITHIN => return Ok(Promotion::Wait),
        Some(_) => return Err(reason::forced_election_failed(shard)),
        None => check(loss, settings, old)?,
    }
    let nodes = survivors(loss);
    let candidates = candidates(loss, &nodes, old);
    let offsets = format!("offsets {shard}");
    let best = match (candidates.as_slice(), answers.iter().find(|(label, _)| *label == offsets)) {
        ([only], _) => Some(*only),
        (_, None) => {
            let task = takeover::read_offsets(service, &candidates);
            let task = Box::new(TaskDraft { timeout_ms: TASK_TIMEOUT_MS, ..*task });
            return Ok(Promotion::Task { label: offsets, task });
        }
        (_, Some((_, TaskOutcome::Done { answer }))) => takeover::most_advanced(&candidates, answer),
        (_, Some(_)) => None,
    };
    let best = best.ok_or_else(|| reason::offsets_unavailable(service.name))?;
    let task = force_task(service, settings, old, best);
    Ok(Promotion::Task { label: format!("{force} @{}", service.now.0), task })
}

/// The guard fails once Redis has marked the primary as failed: its own election is then about to start.
fn force_task(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    old: &MemberFacts,
    replica: &Node<'_>,
) -> Box<TaskDraft> {
    // A replica that has restarted since its link was last up reports -1 seconds.
    let link = vec![
        parts::equals("/info/master_link_status", "up"),
        release::down_for_at_most(REPORT_VALID.0 / 1_000),
    ];
    let accept = vec![
        master::is_role("slave", None),
        parts::equals("/info/loading", "0"),
        parts::equals("/info/master_host", &term::address(old, settings).to_string()),
        parts::equals("/info/master_sync_in_progress", "0"),
        Predicate::Any(link),
        parts::equals("/cluster/cluster_state", "ok"),
    ];
    let name = format!("{} has just lost its primary", reason::slot_name(service, replica.fact.slot));
    let guard = master::guard(service, name, vec![release::link(), render::cluster_info()], accept);
    let calls = vec![render::call("failover", "CLUSTER FAILOVER FORCE")];
    super::need::commands(service, replica.fact.member, Some(guard), calls)
}
