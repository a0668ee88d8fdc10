//! Defragments etcd one member at a time, the leader last and only after a leadership transfer. If the database has
//! reached its quota, the key history is compacted first and the NOSPACE alarm is disarmed at the end.

use muster_model::observed::TaskOutcome;
use muster_model::plan::{Ask, Guard, Predicate, Probe, TaskKind};
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde::Deserialize;

use super::observe::{NOSPACE, is_full, is_in_step, size_of};
use super::render::QUOTA;
use super::{LEADER, hand_over, reason};
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

pub const NAME: &str = "defragment";
/// The reclaimable space that justifies blocking a member. Patroni's keys never come near it, and it leaves enough of the
/// quota for the file to grow as much again.
const WORTH: u64 = QUOTA / 4;
/// The file size after defragmentation from which the alarm stays armed, because it would soon be raised again.
const FULL: u64 = QUOTA / 8 * 7;

/// Prefix of the stored label of the task that reads all members' status. A timestamp follows.
const LOOK: &str = "every member tells its size @";
/// Prefix of the stored label of the compaction task. A timestamp follows.
const COMPACT: &str = "old versions of keys are removed @";
/// The label of the task that disarms the alarm.
const DISARM: &str = "the alarm is lifted";
/// In etcd's error for a revision that is already compacted.
const ALREADY_COMPACTED: &str = "has been compacted";
const FRESH: Millis = Millis::seconds(5);
/// The time allowed for a defragmented member to catch up, and for a compaction to reach all members.
const PATIENCE: Millis = Millis::seconds(60);
/// The numbers of failed tasks, and of all tasks, at which the procedure is abandoned.
const FAILURES_MAX: usize = 5;
const ANSWERS_MAX: usize = 40;
/// The delay after an abandoned defragmentation, whose cause, such as a full disk, is likely to persist.
const REST: Millis = Millis::seconds(3600);
/// Record key: when a defragmentation was last abandoned, in milliseconds.
const GIVEN_UP: &str = "defragment-given-up";

/// Queries every member on etcd's member list.
const LOOK_AT_ALL: [&str; 5] = ["etcdctl", "endpoint", "status", "--cluster", "--write-out=json"];
const LOOK_MS: u64 = 10_000;
/// The timeout of a compaction or defragmentation.
const COPY_MS: u64 = 120_000;

/// One entry in the output of `etcdctl endpoint status`.
#[derive(Debug, Deserialize)]
struct Endpoint {
    #[serde(rename = "Status")]
    status: Told,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Told {
    header: Header,
    leader: u64,
    #[serde(rename = "dbSize")]
    on_disk: u64,
    #[serde(rename = "dbSizeInUse")]
    in_use: u64,
    errors: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Header {
    member_id: u64,
    revision: u64,
}

/// A member and the status that it reported.
struct Row<'a> {
    member: &'a MemberFacts,
    told: Told,
}

impl Row<'_> {
    fn leads(&self) -> bool {
        self.told.leader == self.told.header.member_id
    }

    fn is_worth_it(&self) -> bool {
        self.told.on_disk.saturating_sub(self.told.in_use) >= WORTH
    }
}

/// Due if all members are synced, and a database file has reached its quota or has enough reclaimable space.
pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    let full = service.members.iter().any(is_full);
    let sizes = || service.members.iter().filter_map(|m| Some((m.slot, size_of(m)?)));
    let large =
        sizes().find(|(_, (on_disk, in_use))| on_disk - in_use >= WORTH).filter(|_| has_rested(service));
    let why = match large {
        _ if full => format!("{} has exceeded its database quota, and writes are rejected", service.name),
        Some((slot, (on_disk, in_use))) => {
            let (on_disk, in_use) = (on_disk / parts::MIB, in_use / parts::MIB);
            format!("{}/{slot} uses only {in_use} MiB of its {on_disk} MiB database file", service.name)
        }
        None => return None,
    };
    let can_begin = service.formed && missing(service).is_none();
    can_begin.then(|| Procedure {
        name: NAME.to_owned(),
        why,
        can_wait: !full,
        arguments: Default::default(),
    })
}

fn has_rested(service: &ServiceFacts<'_>) -> bool {
    let given_up = service.records.get(GIVEN_UP).and_then(|at| at.parse().ok()).map(Timestamp);
    given_up.is_none_or(|at| service.now.since(at) >= REST)
}

/// Waits or fails unless all members are placed and synced, because blocking another one could lose the quorum.
fn missing(service: &ServiceFacts<'_>) -> Option<ProcedureStep> {
    let Some(member) = service.members.iter().find(|member| !is_in_step(member)) else {
        let (placed, all) = (service.members.len(), service.slots);
        let why = reason::members_not_placed(service.name, placed, all);
        return (placed < all as usize).then_some(ProcedureStep::Failed(why));
    };
    let why = parts::why_not_ready(service, member);
    let soon = member.host_up && service.now.since(member.seen_since) < PATIENCE;
    Some(if soon { ProcedureStep::Wait(why) } else { ProcedureStep::Failed(why) })
}

/// The next step. The members' status is read again after every action.
pub fn proceed(
    service: &ServiceFacts<'_>,
    procedure: &Procedure,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    if let Some(step) = missing(service).or_else(|| given_up(service, procedure, answers)) {
        return step;
    }
    let Some(rows) = looked(service, answers) else {
        let label = format!("{LOOK}{}", service.now.0);
        return run(&service.members[0], label, reason::reading_sizes(service.name), &LOOK_AT_ALL, LOOK_MS);
    };
    let full = rows.iter().any(|row| row.told.errors.iter().any(|error| error.contains(NOSPACE)));
    if full && compacted(answers).is_none() {
        let revision = rows[0].told.header.revision.to_string();
        let words = ["etcdctl", "compaction", "--physical", "--command-timeout=110s", &revision];
        let label = format!("{COMPACT}{}", service.now.0);
        return run(rows[0].member, label, reason::compacting(service.name), &words, COPY_MS);
    }
    let worth_it = rows.iter().filter(|row| row.is_worth_it());
    match worth_it.min_by_key(|row| (row.leads(), row.member.slot)) {
        Some(next) => match heir(service, &rows).filter(|_| next.leads()) {
            Some(heir) => lead_instead(service, next, heir),
            None => shrink(service, next),
        },
        None if full => lift(service, &rows, answers),
        // The last probe still shows the alarm. Ending now would start another operation.
        None if service.members.iter().any(is_full) => ProcedureStep::Wait(reason::awaiting_alarm_cleared()),
        None => ProcedureStep::Done(reason::defragmented()),
    }
}

/// The members' status, if the last task has just read it and all of them have the same leader.
fn looked<'a>(service: &'a ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> Option<Vec<Row<'a>>> {
    let (label, TaskOutcome::Done { answer }) = answers.last()? else { return None };
    let at = Timestamp(label.strip_prefix(LOOK)?.parse().ok()?);
    let told: Vec<Endpoint> = serde_json::from_str(answer).ok().filter(|_| service.now.since(at) < FRESH)?;
    let row = |Endpoint { status: told }| {
        let id = told.header.member_id.to_string();
        let is_it =
            |m: &&MemberFacts| m.seen.as_ref().is_some_and(|seen| seen.system_id.as_ref() == Some(&id));
        Some(Row { member: service.members.iter().find(is_it)?, told })
    };
    let rows: Vec<Row<'_>> = told.into_iter().filter_map(row).collect();
    let leader = rows.iter().find(|row| row.leads())?.told.leader;
    let whole = rows.len() == service.slots as usize && rows.iter().all(|row| row.told.leader == leader);
    whole.then_some(rows)
}

/// When the key history was compacted, or was found to be compacted already.
fn compacted(answers: &[(String, TaskOutcome)]) -> Option<Timestamp> {
    answers.iter().find_map(|(label, outcome)| {
        let at = label.strip_prefix(COMPACT)?.parse().ok()?;
        let gone = match outcome {
            TaskOutcome::Done { .. } => true,
            TaskOutcome::Failed { why } => why.contains(ALREADY_COMPACTED),
            TaskOutcome::Refused { .. } | TaskOutcome::Interrupted => false,
        };
        gone.then_some(Timestamp(at))
    })
}

/// The follower that takes over before the leader is defragmented. It avoids the host of the database's primary, from which
/// the leadership would be moved again.
fn heir<'r, 'a>(service: &ServiceFacts<'_>, rows: &'r [Row<'a>]) -> Option<&'r Row<'a>> {
    let owner = service.owner_members.iter().find(|m| parts::has_role(m, LEADER)).map(|m| &m.host);
    let followers = rows.iter().filter(|row| !row.leads());
    followers.min_by_key(|row| (Some(&row.member.host) == owner, row.member.slot))
}

fn lead_instead(service: &ServiceFacts<'_>, leader: &Row<'_>, heir: &Row<'_>) -> ProcedureStep {
    let label = format!("{}/{} leads instead of slot {}", service.name, heir.member.slot, leader.member.slot);
    let task = hand_over(leader.member.member, &heir.told.header.member_id.to_string());
    let status = reason::moving_leader(service.name, leader.member.slot, heir.member.slot);
    ProcedureStep::Task { label, status, task: Box::new(task) }
}

/// Defragments one member, which serves no requests meanwhile.
fn shrink(service: &ServiceFacts<'_>, row: &Row<'_>) -> ProcedureStep {
    let follows = Predicate::Equals { pointer: "/Status/leader".to_owned(), value: row.told.leader.into() };
    let all = Predicate::Count {
        pointer: String::new(),
        accept: Box::new(follows),
        at_least: service.slots as usize,
    };
    let guard = Guard {
        name: "every member answers and follows the same leader".to_owned(),
        probe: Probe {
            timeout_ms: LOOK_MS,
            ask: Ask::Exec { argv: LOOK_AT_ALL.map(str::to_owned).to_vec() },
        },
        accept: Predicate::All(vec![Predicate::Ok, all]),
    };
    let label = shrink_label(service, row.member);
    let mut task = draft(row.member, &["etcdctl", "defrag", "--command-timeout=110s"], COPY_MS);
    task.guard = Some(guard);
    let status = reason::defragmenting(service.name, row.member.slot);
    ProcedureStep::Task { label, status, task: Box::new(task) }
}

fn shrink_label(service: &ServiceFacts<'_>, member: &MemberFacts) -> String {
    format!("{}/{} is defragmented", service.name, member.slot)
}

/// Disarms the alarm once all space is reclaimed. Pauses for an operator if live keys nearly fill the quota.
fn lift(service: &ServiceFacts<'_>, rows: &[Row<'_>], answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    let Some(row) = rows.iter().find(|row| row.told.on_disk >= FULL) else {
        let status = reason::disarming_alarm(service.name);
        return run(rows[0].member, DISARM.to_owned(), status, &["etcdctl", "alarm", "disarm"], LOOK_MS);
    };
    if compacted(answers).is_some_and(|at| service.now.since(at) < PATIENCE) {
        return ProcedureStep::Wait(reason::awaiting_compaction());
    }
    let (name, slot) = (service.name, row.member.slot);
    ProcedureStep::NeedsOperator {
        reason: reason::quota_exhausted(name, row.told.in_use / parts::MIB, QUOTA / parts::MIB),
        remedy: format!(
            "keep Patroni's keys under /muster (less than 1 MiB); list the keys with `muster exec {name}/{slot} -- \
             etcdctl get / --prefix --keys-only --limit=50`, and delete the others with `etcdctl del`"
        ),
        confirms: false,
    }
}

/// Ends a procedure that keeps failing. Routine defragmentation is retried later; a full database needs an operator.
fn given_up(
    service: &ServiceFacts<'_>,
    procedure: &Procedure,
    answers: &[(String, TaskOutcome)],
) -> Option<ProcedureStep> {
    let failures: Vec<Reason> =
        answers.iter().filter_map(|(label, outcome)| failure(service, label, outcome)).collect();
    if failures.len() < FAILURES_MAX && answers.len() < ANSWERS_MAX {
        return None;
    }
    let unfinished = || reason::defragment_unfinished(service.name, ANSWERS_MAX);
    let reason = failures.last().cloned().unwrap_or_else(unfinished);
    Some(match procedure.can_wait {
        true if has_rested(service) => {
            ProcedureStep::Record { key: GIVEN_UP.to_owned(), value: service.now.0.to_string() }
        }
        true => ProcedureStep::Failed(reason),
        false => ProcedureStep::stuck(service.name.as_str(), service.members[0].slot, reason),
    })
}

fn failure(service: &ServiceFacts<'_>, label: &str, outcome: &TaskOutcome) -> Option<Reason> {
    if matches!(outcome, TaskOutcome::Done { .. }) {
        return None;
    }
    let step = match service.members.iter().find(|member| shrink_label(service, member) == label) {
        Some(member) => format!("defragmentation of slot {}", member.slot),
        None if label.starts_with(LOOK) => "status check".to_owned(),
        None if label.starts_with(COMPACT) => "compaction".to_owned(),
        None if label == DISARM => "disarming the alarm".to_owned(),
        None => "leadership transfer".to_owned(),
    };
    Some(reason::defragment_failed(service.name, &step, &outcome.to_string()))
}

/// A task that runs a command in the member's container.
fn draft(member: &MemberFacts, words: &[&str], timeout_ms: u64) -> TaskDraft {
    let argv = words.iter().map(|word| (*word).to_owned()).collect();
    TaskDraft { member: member.member, guard: None, what: TaskKind::Exec { argv }, timeout_ms }
}

fn run(
    member: &MemberFacts,
    label: String,
    status: Reason,
    words: &[&str],
    timeout_ms: u64,
) -> ProcedureStep {
    ProcedureStep::Task { label, status, task: Box::new(draft(member, words, timeout_ms)) }
}
