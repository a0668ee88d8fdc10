//! Runs the procedures of a Redis service, and chooses the next repair of a cluster: create it, add a new member, forget a former
//! one, move hash slots, or spread the primaries across hosts. It is evaluated again from the members' reports before each step.

use std::collections::BTreeSet;

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Ask, Guard, Predicate, Probe, RespCall, TaskKind};
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde_json::json;

use super::cluster::{self, HASH_SLOTS, Node, empty_master, initial_primary, master_of, nodes};
use super::need::{Need, Step, commands};
use super::reason::{self, slot_name, slot_names};
use super::settings::{Mode, Settings};
use super::{PORT, decide, grow, master, migration_repair, render, succession, takeover};
use crate::kind::{ProcedureStep, ServiceFacts, growth, parts};

/// The procedure that spreads the primaries across hosts.
const SPREAD: &str = "spread";
/// The procedure that moves hash slots between shards.
const RESHARD: &str = "reshard";
/// Record: the shards that are getting their first hash slots, separated by commas.
const FILLING: &str = "filling";
/// The time allowed for a step's effect to show through gossip, probes and reports.
const SEEN_WITHIN: Millis = Millis::seconds(15);
/// Pause after a step that was refused or failed.
const RETRY_AFTER: Millis = Millis::seconds(2);
/// The most attempts at one step.
const TRIES_MAX: usize = 8;
/// The timeout of one resharding task. The next task moves the remaining hash slots.
const RESHARD_TIMEOUT_MS: u64 = 600_000;

/// The procedure that should start now, if any.
pub fn due(service: &ServiceFacts<'_>, settings: &Settings) -> Option<Procedure> {
    let need = need(service, settings, &[])?;
    if matches!(need.step, Step::Wait | Step::Leave) {
        return None;
    }
    Some(Procedure {
        name: need.procedure.to_owned(),
        why: need.status.to_string(),
        // Spreading cannot wait, because a drill ends only after it. It is not due during an update, which has outdated
        // members until its end.
        can_wait: need.procedure == RESHARD,
        arguments: Default::default(),
    })
}

/// The next step, regardless of the name under which the procedure started.
pub fn proceed(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let Some(need) = need(service, settings, answers) else {
        return ProcedureStep::Done(reason::converged());
    };
    let (label, mut task) = match need.step {
        Step::Record { key, value } => return ProcedureStep::Record { key, value },
        Step::Wait => return ProcedureStep::Wait(need.status),
        Step::Leave => return ProcedureStep::Done(need.status),
        Step::Start(members) => return ProcedureStep::Start(members),
        Step::FailOver(last, loss) => return succession::fail_over(service, settings, last, loss, answers),
        Step::AdoptTerm(newest) => return succession::adopt_term(service, newest, answers),
        Step::Task { label, task } => (label, task),
        Step::Ask { reason, remedy, label, task } => {
            let question = ProcedureStep::NeedsOperator { reason, remedy, confirms: true };
            if !question.is_answered(answers) {
                return question;
            }
            (label, task)
        }
    };
    let tries: Vec<(Timestamp, &TaskOutcome)> =
        answers.iter().filter_map(|(given, outcome)| Some((start_time(given, &label)?, outcome))).collect();
    if let Some((at, outcome)) = tries.last() {
        let since = service.now.since(*at);
        let error = match outcome {
            TaskOutcome::Done { .. } if since < SEEN_WITHIN => {
                return ProcedureStep::Wait(reason::awaiting_effect(&need.status));
            }
            TaskOutcome::Done { .. } => reason::no_effect().to_string(),
            TaskOutcome::Refused { why } | TaskOutcome::Failed { why } => why.clone(),
            TaskOutcome::Interrupted => reason::interrupted().to_string(),
        };
        if tries.len() >= TRIES_MAX {
            let why = reason::attempts_exhausted(&need.status, &error, tries.len());
            let slot = service.members.iter().find(|m| m.member == task.member).map_or(1, |m| m.slot);
            return ProcedureStep::stuck(service, slot, why);
        }
        if since < RETRY_AFTER {
            return ProcedureStep::Wait(reason::retrying(&need.status, &error));
        }
        master::abort_switchovers(&mut task, outcome);
    }
    ProcedureStep::Task { label: format!("{label} @{}", service.now.0), status: need.status, task }
}

/// Parses the start time from a task label of the form `WHAT @TIME`. `None` for the label of another task.
pub fn start_time(label: &str, what: &str) -> Option<Timestamp> {
    let at = label.strip_prefix(what)?.strip_prefix(" @")?;
    at.parse().ok().map(Timestamp)
}

/// The most urgent repair, if any.
fn need(service: &ServiceFacts<'_>, settings: &Settings, answers: &[(String, TaskOutcome)]) -> Option<Need> {
    match settings.mode {
        Mode::Single => return None,
        Mode::Replicated => {
            return match growth::founder(service) {
                Some(founder) => grow::need(service, settings, founder, answers),
                None => master::need(service, settings, answers),
            };
        }
        Mode::Cluster => {}
    }
    let nodes = nodes(service);
    if !service.formed {
        // A takeover can be needed here too, if the cluster broke before all members were seen to agree.
        return create(service, settings, &nodes)
            .or_else(|| takeover::need(service, settings, &nodes, answers));
    }
    takeover::need(service, settings, &nodes, answers)
        .or_else(|| migration_repair::need(service, settings, &nodes))
        .or_else(|| meet(service, &nodes, "join"))
        .or_else(|| follow(service, &nodes, "join"))
        .or_else(|| record_node_ids(service, &nodes))
        .or_else(|| forget(service, &nodes))
        .or_else(|| spread_before_reshard(service, settings, &nodes))
        .or_else(|| reshard(service, settings, &nodes))
        .or_else(|| spread(service, settings, &nodes))
}

/// The next step in creating a cluster from empty members, once all of them respond.
fn create(service: &ServiceFacts<'_>, settings: &Settings, nodes: &[Node<'_>]) -> Option<Need> {
    const NAME: &str = "create";
    if !cluster::all_present(nodes, settings) {
        return None;
    }
    if nodes.iter().all(|node| node.knows.len() <= 1 && node.slots == 0) {
        return Some(assign_hash_slots(service, settings, nodes));
    }
    let covered: u32 = nodes.iter().filter(|node| node.master).map(|node| node.slots).sum();
    if covered < HASH_SLOTS && nodes.iter().all(|node| node.knows.len() <= 1) {
        // After an interrupted attempt, keep the assigned hash slots and assign the rest.
        return Some(assign_hash_slots(service, settings, nodes));
    }
    let wait = || Need { procedure: NAME, status: reason::awaiting_agreement(), step: Step::Wait };
    meet(service, nodes, NAME)
        .or_else(|| follow(service, nodes, NAME))
        .or_else(|| if decide::is_formed(service, settings) { None } else { Some(wait()) })
}

/// A command addressed to this node.
pub fn at(node: &Node<'_>, name: &str, words: &str) -> RespCall {
    RespCall { address: Some(node.at), ..render::call(&format!("{name}-{}", node.fact.slot), words) }
}

/// Assigns equal ranges of hash slots to the primaries that have neither keys nor hash slots. Distinct epochs avoid
/// epoch collisions.
fn assign_hash_slots(service: &ServiceFacts<'_>, settings: &Settings, nodes: &[Node<'_>]) -> Need {
    let (mut calls, mut empty, mut accept) = (Vec::new(), Vec::new(), Vec::new());
    let shards = settings.shards;
    let wanted = |node: &&Node<'_>| node.fact.slot == initial_primary(node.shard()) && node.shard() <= shards;
    for node in nodes.iter().filter(wanted).filter(|node| node.slots == 0) {
        let shard = node.shard();
        let from = (shard - 1) * HASH_SLOTS / shards;
        let to = shard * HASH_SLOTS / shards - 1;
        calls.push(at(node, "slots", &format!("CLUSTER ADDSLOTSRANGE {from} {to}")));
        calls.push(at(node, "epoch", &format!("CLUSTER SET-CONFIG-EPOCH {shard}")));
        let keys = at(node, "keys", "DBSIZE");
        accept.push(Predicate::Equals { pointer: format!("/{}", keys.name), value: json!(0) });
        empty.push(keys);
    }
    let guard = Guard {
        name: "members that get hash slots are empty".to_owned(),
        probe: Probe { timeout_ms: 5_000, ask: Ask::Resp(render::admin(service.name, empty)) },
        accept: Predicate::All(accept),
    };
    let member = nodes.first().map_or(MemberId(0), |node| node.fact.member);
    let task = commands(service, member, Some(guard), calls);
    Need::task("create", "hash slots are handed out", reason::assigning_hash_slots(), task)
}

/// Joins members to the cluster with `CLUSTER MEET`, run on a primary that owns hash slots.
///
/// Safety: a member that knows foreign nodes belongs to another cluster. Meeting it would merge the two.
fn meet(service: &ServiceFacts<'_>, nodes: &[Node<'_>], procedure: &'static str) -> Option<Need> {
    let ids: BTreeSet<&str> = nodes.iter().map(|node| node.id).collect();
    let hub =
        nodes.iter().find(|n| n.leads() && n.knows.len() > 1).or_else(|| nodes.iter().find(|n| n.leads()))?;
    let known = known_ids(service, nodes);
    let apart = |node: &&Node<'_>| {
        let knows_foreign = node.knows.iter().any(|id| !known.contains(*id));
        node.id != hub.id && !knows_foreign && !(hub.knows.contains(&node.id) && node.knows.contains(&hub.id))
    };
    let unjoined: Vec<&Node<'_>> = nodes.iter().filter(apart).collect();
    if unjoined.is_empty() {
        // All have joined, but gossip may not have reached every node yet.
        let missing = nodes.iter().find(|node| !ids.iter().all(|id| node.knows.contains(id)))?;
        let is_foreign = missing.knows.iter().any(|id| !known.contains(*id));
        let status = reason::awaiting_discovery(&slot_name(service, missing.fact.slot));
        return (!is_foreign).then_some(Need { procedure, status, step: Step::Wait });
    }
    let calls = unjoined.iter().map(|node| {
        let words = format!("CLUSTER MEET {} {PORT}", node.at);
        render::call(&format!("meet-{}", node.fact.slot), &words)
    });
    let task = commands(service, hub.fact.member, None, calls.collect());
    let label = format!("slots {} are introduced", parts::slots(unjoined.iter().map(|node| node.fact)));
    let members = slot_names(service, unjoined.iter().map(|node| node.fact.slot));
    Some(Need::task(procedure, label, reason::joining_cluster(&members), task))
}

/// Points members without hash slots, and replicas of the wrong primary, at the primary of their shard.
fn follow(service: &ServiceFacts<'_>, nodes: &[Node<'_>], procedure: &'static str) -> Option<Need> {
    let covered: u32 = nodes.iter().filter(|node| node.leads()).map(|node| node.slots).sum();
    // Safety: the replica of a lost primary may hold the shard's last copy, which a sync from an empty primary would
    // erase.
    let fresh = |node: &Node<'_>| node.follows.is_none() || covered >= HASH_SLOTS;
    let master_of = |node: &Node<'_>| {
        let empty = || empty_master(nodes, node.shard()).filter(|_| fresh(node));
        master_of(nodes, node.shard()).or_else(empty)
    };
    let lost = |node: &&Node<'_>| {
        let master = master_of(node);
        let right = master.is_none_or(|master| node.follows == Some(master.id) || node.id == master.id);
        let owns = node.master && node.slots > 0;
        !owns && !right && master.is_some_and(|master| node.knows.contains(&master.id))
    };
    let lost: Vec<&Node<'_>> = nodes.iter().filter(lost).collect();
    let first = lost.first()?;
    let calls = lost.iter().filter_map(|node| {
        let master = master_of(node)?;
        Some(at(node, "follow", &format!("CLUSTER REPLICATE {}", master.id)))
    });
    // No guard is needed: the server refuses this for a primary with keys or hash slots.
    let task = commands(service, first.fact.member, None, calls.collect());
    let label = format!("slots {} follow their masters", parts::slots(lost.iter().map(|node| node.fact)));
    let members = slot_names(service, lost.iter().map(|node| node.fact.slot));
    Some(Need::task(procedure, label, reason::attaching_shard_replicas(&members), task))
}

fn record_key(slot: u32) -> String {
    format!("node-{slot}")
}

/// Records the members' node IDs, so that a member on an unreachable host is not mistaken for a foreign node.
fn record_node_ids(service: &ServiceFacts<'_>, nodes: &[Node<'_>]) -> Option<Need> {
    nodes.iter().find_map(|node| {
        let (key, value) = (record_key(node.fact.slot), format!("{} {}", node.fact.member, node.id));
        (service.records.get(&key) != Some(&value)).then(|| {
            let status = reason::recording_node_id(&slot_name(service, node.fact.slot));
            Need { procedure: "join", status, step: Step::Record { key, value } }
        })
    })
}

/// Ids of all placed members: as seen now, or as recorded.
fn known_ids<'a>(service: &'a ServiceFacts<'_>, nodes: &[Node<'a>]) -> BTreeSet<&'a str> {
    let recorded = service.members.iter().filter_map(|member| recorded(service, member.slot, member.member));
    recorded.chain(nodes.iter().map(|node| node.id)).collect()
}

/// The node id of a member, as recorded.
pub fn recorded<'a>(service: &'a ServiceFacts<'_>, slot: u32, member: MemberId) -> Option<&'a str> {
    let (number, id) = service.records.get(&record_key(slot))?.split_once(' ')?;
    (number == member.to_string()).then_some(id)
}

/// Runs `CLUSTER FORGET` for former members on all nodes at once. A node that was left out would reintroduce them by
/// gossip.
///
/// Safety: every hash slot must have a primary among the members, and every member's ID must be known. If only a
/// primary forgot its replica, it would not learn of that replica's election, and both would accept writes. So all
/// nodes must respond first.
fn forget(service: &ServiceFacts<'_>, nodes: &[Node<'_>]) -> Option<Need> {
    let seen = |member: MemberId| nodes.iter().any(|node| node.fact.member == member);
    let all_known =
        service.members.iter().all(|m| seen(m.member) || recorded(service, m.slot, m.member).is_some());
    if !cluster::is_covered(nodes) || !all_known || service.members.len() < service.slots as usize {
        return None;
    }
    let known = known_ids(service, nodes);
    let mut calls = Vec::new();
    for node in nodes {
        let former = node.knows.iter().filter(|id| !known.contains(*id));
        calls.extend(
            former
                .enumerate()
                .map(|(number, id)| at(node, &format!("forget{number}"), &format!("CLUSTER FORGET {id}"))),
        );
    }
    let member = nodes.iter().find(|node| node.leads())?.fact.member;
    (!calls.is_empty()).then(|| {
        let task = commands(service, member, Some(all_agree(service, nodes)), calls);
        Need::task("forget", "nodes that left are forgotten", reason::forgetting_nodes(), task)
    })
}

/// A guard that holds if every node responds with `cluster_state:ok`.
fn all_agree(service: &ServiceFacts<'_>, nodes: &[Node<'_>]) -> Guard {
    let state = |node: &Node<'_>| RespCall {
        address: Some(node.at),
        name: format!("state-{}", node.fact.slot),
        ..render::cluster_info()
    };
    let calls: Vec<RespCall> = nodes.iter().map(state).collect();
    let is_ok = |call: &RespCall| Predicate::Equals {
        pointer: format!("/{}/cluster_state", call.name),
        value: json!("ok"),
    };
    Guard {
        name: "all members answer, and see the cluster as whole".to_owned(),
        accept: Predicate::All(calls.iter().map(is_ok).collect()),
        probe: Probe { timeout_ms: 5_000, ask: Ask::Resp(render::admin(service.name, calls)) },
    }
}

/// The shards that have no hash slots yet, or whose filling was interrupted. Any other uneven distribution is an
/// operator's choice.
fn lacking(service: &ServiceFacts<'_>, settings: &Settings, nodes: &[Node<'_>]) -> Vec<u32> {
    // Allow a margin: the tool ignores an imbalance of 1%.
    let enough = HASH_SLOTS / settings.shards / 10 * 9;
    let few = |shard: u32| master_of(nodes, shard).is_none_or(|master| master.slots < enough);
    let started = |shard: u32| filling(service).split(',').any(|one| one.parse::<u32>() == Ok(shard));
    let lacks = |shard: &u32| empty_master(nodes, *shard).is_some() || started(*shard) && few(*shard);
    (1..=settings.shards).filter(lacks).collect()
}

fn filling<'a>(service: &'a ServiceFacts<'_>) -> &'a str {
    service.records.get(FILLING).map_or("", String::as_str)
}

/// Moves hash slots to new shards and off surplus ones with `redis-cli --cluster rebalance`, run in a primary's
/// container. The tool moves individual keys and can be interrupted at any point; the next run continues.
fn reshard(service: &ServiceFacts<'_>, settings: &Settings, nodes: &[Node<'_>]) -> Option<Need> {
    let wanted = cluster::numbers(settings);
    let stay = nodes.iter().filter(|node| node.leads() && wanted.contains(&node.fact.slot));
    let by = stay.min_by_key(|node| node.fact.slot)?;
    // The tool refuses to start while a migration is open, so that is repaired first.
    if !nodes.iter().all(|node| node.ok && node.open.is_empty()) {
        return None;
    }
    let move_them = |label: String, status: Reason, arguments: &str| {
        let rebalance = format!("$tool rebalance $at --cluster-threshold 1 {arguments} --cluster-yes");
        Some(Need::task(RESHARD, label, status, cluster_tool_task(settings, by, &rebalance)))
    };
    let leaving: Vec<&Node<'_>> =
        nodes.iter().filter(|node| node.leads() && !wanted.contains(&node.fact.slot)).collect();
    if let Some(first) = leaving.first() {
        let weights: Vec<String> = leaving.iter().map(|node| format!("{}=0", node.id)).collect();
        let label = format!("hash slots leave shard {}", first.shard());
        let arguments = format!("--cluster-weight {}", weights.join(" "));
        return move_them(label, reason::draining_shard(first.shard()), &arguments);
    }
    // The tool treats every empty primary as a new shard, including a future replica that no agent reports.
    let is_home = |node: &Node<'_>| node.leads() || node.fact.slot == initial_primary(node.shard());
    if !cluster::all_present(nodes, settings) || !nodes.iter().all(|n| !n.master || is_home(n)) {
        return None;
    }
    let lacking = lacking(service, settings, nodes);
    let next = lacking.first().map(|&shard| match master_of(nodes, shard) {
        // The label changes whenever an attempt moved some, so only attempts without progress are counted.
        Some(master) => (
            format!("hash slots move to shard {shard}, which has {}", master.slots),
            reason::filling_shard_further(shard, master.slots),
        ),
        None => (format!("hash slots move to shard {shard}"), reason::filling_shard(shard)),
    });
    let value = lacking.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    if value != filling(service) {
        let step = Step::Record { key: FILLING.to_owned(), value };
        let status = next.map_or_else(reason::shards_filled, |(_, status)| status);
        return Some(Need { procedure: RESHARD, status, step });
    }
    let (label, status) = next?;
    move_them(label, status, "--cluster-use-empty-masters")
}

/// Spreads the primaries across hosts, where possible, before a new shard gets hash slots.
///
/// Safety: replicas do not know of open migrations. If source and target are lost together, the keys already moved
/// cannot be found.
fn spread_before_reshard(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    nodes: &[Node<'_>],
) -> Option<Need> {
    let grows = !lacking(service, settings, nodes).is_empty();
    let quiet = nodes.iter().all(|node| node.ok && node.open.is_empty());
    if grows && quiet { move_primary(service, nodes, RESHARD) } else { None }
}

/// A task that runs a script in a member's container. `$client` is the CLI, `$tool` its `--cluster` mode, and `$at` the
/// node to contact.
pub fn cluster_tool_task(settings: &Settings, by: &Node<'_>, script: &str) -> Box<TaskDraft> {
    let client = settings.flavour.client();
    // Use the announced address: the tool passes it to the source nodes, for which 127.0.0.1 would mean themselves.
    let at = by.at;
    // The lock is needed because a script outlives an agent restart or a timeout, and two that move the same hash slot
    // could lose its keys.
    let script = format!(
        "exec 9>/tmp/at-work; flock 9\n\
         export REDISCLI_AUTH=$(cat /muster/secrets/admin)\nclient='{client} --user muster-admin --no-auth-warning'\n\
         tool=\"$client --cluster\" at={at}:{PORT}\n{script} >/tmp/reshard 2>&1; code=$?; tail -n 3 /tmp/reshard; exit $code"
    );
    Box::new(TaskDraft {
        member: by.fact.member,
        guard: None,
        what: TaskKind::Exec { argv: ["/bin/sh", "-c", &script].map(str::to_owned).to_vec() },
        timeout_ms: RESHARD_TIMEOUT_MS,
    })
}

/// Spreads primaries that share a host after a failover, once all members are in sync.
fn spread(service: &ServiceFacts<'_>, settings: &Settings, nodes: &[Node<'_>]) -> Option<Need> {
    let all = service.members.len() == settings.members() as usize;
    let quiet = service.members.iter().all(|member| member.current && parts::is_ready(member));
    // If the source of a migration switches over, the target rejects all writes until its migration state is restored.
    let moves = nodes.iter().any(|node| node.master && !node.open.is_empty());
    // A replica that its primary has yet to confirm may be the one that needs the fewest switchovers.
    if !all || !quiet || moves || !nodes.iter().all(|node| node.ok && !node.denied) {
        return None;
    }
    move_primary(service, nodes, SPREAD)
}

/// Performs the next switchover that spreads the primaries.
fn move_primary(service: &ServiceFacts<'_>, nodes: &[Node<'_>], procedure: &'static str) -> Option<Need> {
    let (from, to) = cluster::move_for_spread(service, nodes)?;
    let candidate = nodes
        .iter()
        .find(|node| node.fact.slot == to && !node.recently_started() && node.is_electable(nodes))?;
    let task = decide::promote(service, candidate);
    let task = Box::new(TaskDraft {
        member: task.member,
        guard: task.guard,
        what: task.what,
        timeout_ms: task.timeout_ms,
    });
    let status = reason::spreading_primaries(&slot_name(service, from), &slot_name(service, to));
    Some(Need::task(procedure, format!("slot {to} leads its shard instead of slot {from}"), status, task))
}
