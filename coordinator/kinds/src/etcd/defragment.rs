//! Defragments etcd one member at a time, the leader last and only after a leadership transfer. If the database has
//! reached its quota, the key history is compacted first and the NOSPACE alarm is disarmed at the end.

use muster_model::observed::TaskOutcome;
use muster_model::plan::{Ask, Guard, Predicate, Probe, TaskKind};
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde::Deserialize;

use super::observe::{NOSPACE, is_full, is_synced, quota_of, size_of};
use super::render::LARGE_QUOTA;
use super::{LEADER, hand_over, reason};
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

pub const NAME: &str = "defragment";

/// Prefix of the stored label of the task that reads all members' status. A timestamp follows.
const STATUS_LABEL: &str = "every member tells its size @";
/// Prefix of the stored label of the compaction task. A timestamp follows.
const COMPACT: &str = "old versions of keys are removed @";
/// The label of the task that disarms the alarm.
const DISARM: &str = "the alarm is lifted";
/// In etcd's error for a revision that is already compacted.
const ALREADY_COMPACTED: &str = "has been compacted";
const STATUS_MAX_AGE: Millis = Millis::seconds(5);
/// The time allowed for a defragmented member to catch up, and for a compaction to reach all members.
const SETTLE_TIME: Millis = Millis::seconds(60);
/// The numbers of failed tasks, and of all tasks, at which the procedure is abandoned.
const FAILURES_MAX: usize = 5;
const ANSWERS_MAX: usize = 40;
/// The delay after an abandoned defragmentation, whose cause, such as a full disk, is likely to persist.
const RETRY_AFTER: Millis = Millis::seconds(3600);
/// Record key: when a defragmentation was last abandoned, in milliseconds.
const ABANDONED_KEY: &str = "defragment-given-up";

/// Queries every member on etcd's member list.
const STATUS_COMMAND: [&str; 5] = ["etcdctl", "endpoint", "status", "--cluster", "--write-out=json"];
const STATUS_MS: u64 = 10_000;
/// The timeout of a compaction or defragmentation.
const COPY_MS: u64 = 120_000;

/// One entry in the output of `etcdctl endpoint status`.
#[derive(Debug, Deserialize)]
struct Endpoint {
    #[serde(rename = "Status")]
    status: EndpointStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct EndpointStatus {
    header: Header,
    leader: u64,
    #[serde(rename = "dbSize")]
    on_disk: u64,
    #[serde(rename = "dbSizeInUse")]
    in_use: u64,
    /// 0 before etcd 3.6.
    #[serde(rename = "dbSizeQuota")]
    quota: u64,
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
    reported: EndpointStatus,
}

impl Row<'_> {
    fn is_leader(&self) -> bool {
        self.reported.leader == self.reported.header.member_id
    }

    fn quota(&self) -> u64 {
        Some(self.reported.quota).filter(|quota| *quota > 0).unwrap_or(LARGE_QUOTA)
    }

    fn is_fragmented(&self) -> bool {
        is_fragmented(self.reported.on_disk, self.reported.in_use, self.quota())
    }

    /// Whether the alarm would soon be raised again.
    fn is_nearly_full(&self) -> bool {
        self.reported.on_disk >= self.quota() / 8 * 7
    }
}

/// Whether the reclaimable space justifies blocking a member. Patroni's keys never come near a quarter of the quota, and the file
/// can still grow as much again.
const fn is_fragmented(on_disk: u64, in_use: u64, quota: u64) -> bool {
    on_disk.saturating_sub(in_use) >= quota / 4
}

/// Due if all members are synced, and a database file has reached its quota or has enough reclaimable space.
pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    let full = service.members.iter().any(is_full);
    let mut sizes = service.members.iter().filter_map(|m| Some((m, size_of(m)?)));
    let large = sizes
        .find(|(member, (on_disk, in_use))| is_fragmented(*on_disk, *in_use, quota_of(member)))
        .filter(|_| may_retry(service));
    let why = match large {
        _ if full => format!("{} has exceeded its database quota, and writes are rejected", service.name),
        Some((member, (on_disk, in_use))) => {
            let slot = member.slot;
            let (on_disk, in_use) = (on_disk / parts::MIB, in_use / parts::MIB);
            format!("{}/{slot} uses only {in_use} MiB of its {on_disk} MiB database file", service.name)
        }
        None => return None,
    };
    let can_start = service.formed && missing(service).is_none();
    can_start.then(|| Procedure {
        name: NAME.to_owned(),
        why,
        can_wait: !full,
        arguments: Default::default(),
    })
}

fn may_retry(service: &ServiceFacts<'_>) -> bool {
    let abandoned = service.records.get(ABANDONED_KEY).and_then(|at| at.parse().ok()).map(Timestamp);
    abandoned.is_none_or(|at| service.now.since(at) >= RETRY_AFTER)
}

/// Waits or fails unless all members are placed and synced, because blocking another one could lose the quorum.
fn missing(service: &ServiceFacts<'_>) -> Option<ProcedureStep> {
    let Some(member) = service.members.iter().find(|member| !is_synced(member)) else {
        let (placed, all) = (service.members.len(), service.slots);
        let why = reason::members_not_placed(service.name, placed, all);
        return (placed < all as usize).then_some(ProcedureStep::Failed(why));
    };
    let why = parts::why_not_ready(service, member);
    let soon = member.host_up && service.now.since(member.seen_since) < SETTLE_TIME;
    Some(if soon { ProcedureStep::Wait(why) } else { ProcedureStep::Failed(why) })
}

/// The next step. The members' status is read again after every action.
pub fn proceed(
    service: &ServiceFacts<'_>,
    procedure: &Procedure,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    if let Some(step) = missing(service).or_else(|| abandoned(service, procedure, answers)) {
        return step;
    }
    let Some(rows) = fresh_status(service, answers) else {
        let label = format!("{STATUS_LABEL}{}", service.now.0);
        return run(
            &service.members[0],
            label,
            reason::reading_sizes(service.name),
            &STATUS_COMMAND,
            STATUS_MS,
        );
    };
    let full = rows.iter().any(|row| row.reported.errors.iter().any(|error| error.contains(NOSPACE)));
    if full && compacted(answers).is_none() {
        let revision = rows[0].reported.header.revision.to_string();
        let words = ["etcdctl", "compaction", "--physical", "--command-timeout=110s", &revision];
        let label = format!("{COMPACT}{}", service.now.0);
        return run(rows[0].member, label, reason::compacting(service.name), &words, COPY_MS);
    }
    let fragmented = rows.iter().filter(|row| row.is_fragmented());
    match fragmented.min_by_key(|row| (row.is_leader(), row.member.slot)) {
        Some(next) => match next_leader(service, &rows).filter(|_| next.is_leader()) {
            Some(next_leader) => move_leader(service, next, next_leader),
            None => shrink(service, next),
        },
        None if full => disarm_alarm(service, &rows, answers),
        // The last probe still shows the alarm. Ending now would start another operation.
        None if service.members.iter().any(is_full) => ProcedureStep::Wait(reason::awaiting_alarm_cleared()),
        None => ProcedureStep::Done(reason::defragmented()),
    }
}

/// The members' status, if the last task has just read it and all of them have the same leader.
fn fresh_status<'a>(
    service: &'a ServiceFacts<'_>,
    answers: &[(String, TaskOutcome)],
) -> Option<Vec<Row<'a>>> {
    let (label, TaskOutcome::Done { answer }) = answers.last()? else { return None };
    let at = Timestamp(label.strip_prefix(STATUS_LABEL)?.parse().ok()?);
    let reported: Vec<Endpoint> =
        serde_json::from_str(answer).ok().filter(|_| service.now.since(at) < STATUS_MAX_AGE)?;
    let row = |Endpoint { status: reported }| {
        let id = reported.header.member_id.to_string();
        let is_it =
            |m: &&MemberFacts| m.seen.as_ref().is_some_and(|seen| seen.system_id.as_ref() == Some(&id));
        Some(Row { member: service.members.iter().find(is_it)?, reported })
    };
    let rows: Vec<Row<'_>> = reported.into_iter().filter_map(row).collect();
    let leader = rows.iter().find(|row| row.is_leader())?.reported.leader;
    let complete =
        rows.len() == service.slots as usize && rows.iter().all(|row| row.reported.leader == leader);
    complete.then_some(rows)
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
fn next_leader<'r, 'a>(service: &ServiceFacts<'_>, rows: &'r [Row<'a>]) -> Option<&'r Row<'a>> {
    let owner = service.owner_members.iter().find(|m| parts::has_role(m, LEADER)).map(|m| &m.host);
    let followers = rows.iter().filter(|row| !row.is_leader());
    followers.min_by_key(|row| (Some(&row.member.host) == owner, row.member.slot))
}

fn move_leader(service: &ServiceFacts<'_>, leader: &Row<'_>, next_leader: &Row<'_>) -> ProcedureStep {
    let label =
        format!("{}/{} leads instead of slot {}", service.name, next_leader.member.slot, leader.member.slot);
    let task = hand_over(leader.member.member, &next_leader.reported.header.member_id.to_string());
    let status = reason::moving_leader(service.name, leader.member.slot, next_leader.member.slot);
    ProcedureStep::Task { label, status, task: Box::new(task) }
}

/// Defragments one member, which serves no requests meanwhile.
fn shrink(service: &ServiceFacts<'_>, row: &Row<'_>) -> ProcedureStep {
    let follows =
        Predicate::Equals { pointer: "/Status/leader".to_owned(), value: row.reported.leader.into() };
    let all = Predicate::Count {
        pointer: String::new(),
        accept: Box::new(follows),
        at_least: service.slots as usize,
    };
    let guard = Guard {
        name: "every member answers and follows the same leader".to_owned(),
        probe: Probe {
            timeout_ms: STATUS_MS,
            ask: Ask::Exec { argv: STATUS_COMMAND.map(str::to_owned).to_vec() },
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
fn disarm_alarm(
    service: &ServiceFacts<'_>,
    rows: &[Row<'_>],
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let Some(row) = rows.iter().find(|row| row.is_nearly_full()) else {
        let status = reason::disarming_alarm(service.name);
        return run(rows[0].member, DISARM.to_owned(), status, &["etcdctl", "alarm", "disarm"], STATUS_MS);
    };
    if compacted(answers).is_some_and(|at| service.now.since(at) < SETTLE_TIME) {
        return ProcedureStep::Wait(reason::awaiting_compaction());
    }
    let (name, slot) = (service.name, row.member.slot);
    ProcedureStep::NeedsOperator {
        reason: reason::quota_exhausted(name, row.reported.in_use / parts::MIB, row.quota() / parts::MIB),
        remedy: format!(
            "keep Patroni's keys under /muster (less than 1 MiB); list the keys with `muster exec {name}/{slot} -- \
             etcdctl get / --prefix --keys-only --limit=50`, and delete the others with `etcdctl del`"
        ),
        confirms: false,
    }
}

/// Ends a procedure that keeps failing. Routine defragmentation is retried later; a full database needs an operator.
fn abandoned(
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
        true if may_retry(service) => {
            ProcedureStep::Record { key: ABANDONED_KEY.to_owned(), value: service.now.0.to_string() }
        }
        true => ProcedureStep::Failed(reason),
        false => ProcedureStep::stuck(service, service.members[0].slot, reason),
    })
}

fn failure(service: &ServiceFacts<'_>, label: &str, outcome: &TaskOutcome) -> Option<Reason> {
    if matches!(outcome, TaskOutcome::Done { .. }) {
        return None;
    }
    let step = match service.members.iter().find(|member| shrink_label(service, member) == label) {
        Some(member) => format!("defragmentation of slot {}", member.slot),
        None if label.starts_with(STATUS_LABEL) => "status check".to_owned(),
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
