//! Failover of a replicated service. The most advanced replica is promoted, and only after the old primary's agent or an operator
//! has confirmed that it accepts no writes, or the other hosts have fenced it. Also adopts a term that is in the data but not in the platform state.

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, TaskKind};
use muster_model::time::{Millis, Timestamp};
use muster_state::state::command::TaskDraft;
use serde_json::Value;

use super::defaults_1;
use super::repair::start_time;
use super::settings::Settings;
use super::term::{self, KEY, PRIMARY_PENDING, RECORD, Term};
use super::{fencing, master, occupied, reason, render};
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

/// The time within which an exited container usually runs again.
const GRACE: Millis = Millis::seconds(4);
/// The grace period for a server that runs but does not respond.
const GRACE_HUNG: Millis = Millis::seconds(13);
/// Offsets are read again if they are older than this, or predate the loss of the primary.
const FRESH: Millis = Millis::seconds(30);
/// The pause after an attempt that returned no usable offsets.
const RETRY_AFTER: Millis = Millis::seconds(3);
const ATTEMPTS_MAX: usize = 8;
const TASK_TIMEOUT_MS: u64 = 5_000;
/// The stored label of the task that reads the replication offsets.
const POSITIONS: &str = "positions";

/// How a primary was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// It runs without its data, as a replica, and accepts no writes.
    Emptied,
    /// Its agent confirms that it is stopped and stays so, or that its data is gone.
    Halted,
    /// Its agent reports that it is not running. It may restart at any time.
    Ended,
    /// It runs but does not respond.
    Hung,
    /// Its host is unreachable, or it is fenced and has not restarted yet: it may take writes.
    Silent,
    /// An operator has removed it from the service.
    Gone,
}

impl Loss {
    /// How this member was lost: `Ok` if it was not, `Err(None)` if that is not known yet.
    pub fn of(service: &ServiceFacts<'_>, member: &MemberFacts) -> Result<(), Option<Self>> {
        if !member.host_up || member.fenced {
            return Err(Some(Self::Silent));
        }
        if member.stopped || member.lost {
            return Err(Some(Self::Halted));
        }
        if member.missing {
            return Err(Some(Self::Ended));
        }
        let Some(seen) = &member.seen else { return Err(None) };
        match &seen.role {
            _ if !seen.running => Err(Some(Self::Ended)),
            _ if occupied::is_hung(service, member) => Err(Some(Self::Hung)),
            _ if occupied::is_occupied(member) => Err(None),
            None => Err(Some(Self::Hung)),
            Some(_) if term::is_written(service) && term::is_missing(member) => Err(Some(Self::Emptied)),
            Some(_) => Ok(()),
        }
    }

    /// Whether no agent can keep the old primary stopped.
    const fn is_unbound(self) -> bool {
        matches!(self, Self::Silent | Self::Gone)
    }
}

/// The next step of a failover from the primary of the last term.
pub fn fail_over(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    last: Term,
    loss: Loss,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let old = service.members.iter().find(|m| m.member == last.member);
    if let Some(old) = old.filter(|old| loss == Loss::Silent && !old.fenced) {
        let question = ask_about_primary(service, old);
        if !question.is_answered(answers) {
            let wait = || ProcedureStep::Wait(reason::awaiting_fence(&parts::title(service, old)));
            return if fencing::is_expected(service, settings, old) { wait() } else { question };
        }
    }
    let without_term: Vec<&MemberFacts> = service.members.iter().filter(|m| term::is_missing(m)).collect();
    let known = without_term.iter().all(|m| has_keys(m, answers).is_some());
    let (mut with_term, unmarked_candidates) =
        (candidates(service, last), unmarked_candidates(service, last, answers));
    // Fall back to outdated data only if the primary's data is not on a reachable host, and no member is about to
    // report.
    let is_there = old.is_some_and(|old| old.host_up && !old.lost) && loss != Loss::Emptied;
    let may_come = is_there || service.members.iter().any(|m| master::will_report_soon(service, m));
    if with_term.is_empty() && known && unmarked_candidates.is_empty() && !may_come {
        with_term = service.members.iter().filter(|m| term::reported(m).is_some()).collect();
    }
    let all: Vec<&MemberFacts> = with_term.iter().chain(&without_term).copied().collect();
    let candidates = if unmarked_candidates.is_empty() { &with_term } else { &unmarked_candidates };
    let Some(first) = all.first().filter(|_| !known || !candidates.is_empty()) else {
        return ProcedureStep::Wait(reason::no_candidate(service.name));
    };
    // Check for keys first, so that an operator is not asked needlessly.
    let early = !known && (loss == Loss::Emptied || candidates.is_empty());
    let others = service.members.iter().filter(|m| m.member != last.member);
    for unread in others.filter(|m| !early && term::is_unreported(m)) {
        let question = ask_about_replica(service, unread);
        if !question.is_answered(answers) {
            return question;
        }
    }
    let attempts: Vec<(Timestamp, &TaskOutcome)> = answers
        .iter()
        .filter_map(|(label, outcome)| Some((start_time(label, POSITIONS)?, outcome)))
        .collect();
    let answered = attempts.last().map(|(_, outcome)| *outcome);
    let ask = || read_offsets(service, settings, loss, first, &all, answered);
    let Some((started, _)) = attempts.first() else { return ask() };
    let best = newest(answers).and_then(|(_, result)| most_advanced(candidates, result));
    let question = best.and_then(|best| data_question(service, last, best));
    if let Some(question) = question.filter(|question| !question.is_answered(answers)) {
        return question;
    }
    if let (Some(old), Some(grace)) = (old, grace(settings, loss)) {
        if service.now.since(*started) < grace {
            return ProcedureStep::Wait(reason::awaiting_primary(&reason::slot_name(service, old.slot)));
        }
        return ProcedureStep::Stop(vec![old.member]);
    }
    let result = match attempts.last() {
        Some((at, TaskOutcome::Done { answer })) if known && is_fresh(service, *at, loss, old) => {
            most_advanced(candidates, answer)
        }
        _ => None,
    };
    if let Some(candidate) = result {
        let value = last.next(candidate);
        return ProcedureStep::Record { key: RECORD.to_owned(), value };
    }
    // Offsets that were read before the host was lost are no failed attempt.
    let is_attempt = |at: Timestamp| old.is_none_or(|old| !old.fenced || at >= old.host_since);
    match attempts.last() {
        Some((at, _)) if service.now.since(*at) < RETRY_AFTER && is_attempt(*at) => {
            ProcedureStep::Wait(reason::retrying_offsets())
        }
        _ if attempts.len() >= ATTEMPTS_MAX => {
            ProcedureStep::stuck(service, first.slot, reason::offsets_unavailable(service.name))
        }
        _ => ask(),
    }
}

/// The start time and result of the last successful read of the offsets.
fn newest(answers: &[(String, TaskOutcome)]) -> Option<(Timestamp, &str)> {
    answers.iter().rev().find_map(|(label, outcome)| match outcome {
        TaskOutcome::Done { answer } => Some((start_time(label, POSITIONS)?, answer.as_str())),
        _ => None,
    })
}

/// Whether a member without a term has other keys, which means that the term key was deleted. `None` if it has a term,
/// or has not been checked since it started.
pub fn has_keys(member: &MemberFacts, answers: &[(String, TaskOutcome)]) -> Option<bool> {
    let (_, result) =
        newest(answers).filter(|(at, _)| term::is_missing(member) && *at >= member.runs_since)?;
    let result: Value = serde_json::from_str(result).ok()?;
    result.get(format!("keys-{}", member.slot))?.as_object().map(|keys| !keys.is_empty())
}

/// The candidates that have keys but no term key. They take precedence: a member that still has that key missed its
/// deletion, and may lack all later writes. If the last primary is among them, it is the most advanced and the only
/// candidate. It is also chosen if all members are empty.
pub fn unmarked_candidates<'a>(
    service: &'a ServiceFacts<'_>,
    last: Term,
    answers: &[(String, TaskOutcome)],
) -> Vec<&'a MemberFacts> {
    let with = |keys: bool| -> Vec<&'a MemberFacts> {
        service.members.iter().filter(|m| has_keys(m, answers) == Some(keys)).collect()
    };
    let empty = with(false);
    let nothing = master::is_filled(service) && empty.len() == service.members.len();
    let found = if nothing { empty } else { with(true) };
    let led = found.iter().copied().find(|m| m.member == last.member);
    led.map_or(found, |led| vec![led])
}

/// Records the newest term found in the data. The usual repairs then apply.
///
/// Safety: an unresponsive member may be the primary of a newer term, and a primary that is not in the state may still
/// run. Both need an operator's confirmation.
pub fn adopt_term(
    service: &ServiceFacts<'_>,
    last: Term,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let unread = service.members.iter().filter(|m| term::is_unreported(m));
    let unread = unread.map(|member| ask_about_primary(service, member));
    let is_known = service.members.iter().any(|m| m.member == last.member);
    let unknown = (!is_known).then(|| ask_about_unknown_primary(service, last.member));
    match unread.chain(unknown).find(|question| !question.is_answered(answers)) {
        Some(question) => question,
        None => ProcedureStep::Record { key: RECORD.to_owned(), value: last.to_string() },
    }
}

/// Safety: offsets must be read after the primary was lost, because later writes may have reached one replica only.
fn is_fresh(service: &ServiceFacts<'_>, at: Timestamp, loss: Loss, old: Option<&MemberFacts>) -> bool {
    let gone_since = old.map_or(Timestamp(0), |old| match loss {
        Loss::Silent => old.host_since,
        _ => old.seen_since,
    });
    at >= gone_since && service.now.since(at) < FRESH
}

/// How long to wait for a primary that its agent can restart.
fn grace(settings: &Settings, loss: Loss) -> Option<Millis> {
    match loss {
        Loss::Ended => Some(GRACE),
        Loss::Hung => Some(defaults_1::grace_hung(settings.defaults).unwrap_or(GRACE_HUNG)),
        Loss::Emptied | Loss::Halted | Loss::Silent | Loss::Gone => None,
    }
}

/// The members that could now replace the primary of the last term.
pub fn candidates<'a>(service: &'a ServiceFacts<'_>, last: Term) -> Vec<&'a MemberFacts> {
    let others = service.members.iter().filter(|m| m.member != last.member);
    others.filter(|m| is_promotable(service, m)).collect()
}

/// Whether the member has loaded its data, and that data is recent.
fn is_promotable(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    !term::is_loading(member) && term::is_recent(service, member)
}

/// An unresponsive member may be a primary that still accepts writes.
fn ask_about_primary(service: &ServiceFacts<'_>, member: &MemberFacts) -> ProcedureStep {
    let (who, host) = (parts::title(service, member), &member.host_name);
    ProcedureStep::NeedsOperator {
        reason: reason::possible_primary_unresponsive(&who),
        remedy: format!(
            "bring {host} back, and the operation resumes automatically; or make sure that {who} is powered off, then confirm \
             to promote the most advanced replica"
        ),
        confirms: true,
    }
}

/// An unresponsive replica may be ahead of the others.
fn ask_about_replica(service: &ServiceFacts<'_>, member: &MemberFacts) -> ProcedureStep {
    let (who, host) = (parts::title(service, member), &member.host_name);
    ProcedureStep::NeedsOperator {
        reason: reason::replica_unresponsive(&who),
        remedy: format!(
            "bring {host} back, and the operation resumes automatically; or, if you accept losing the writes that only {who} \
             has, confirm to promote the most advanced remaining replica"
        ),
        confirms: true,
    }
}

fn ask_about_unknown_primary(service: &ServiceFacts<'_>, member: MemberId) -> ProcedureStep {
    ProcedureStep::NeedsOperator {
        reason: reason::last_primary_unknown(member, service.name),
        remedy: "`muster status` shows the host where it was found; make sure that it is powered off, then confirm to promote \
                 the most advanced replica"
            .to_owned(),
        confirms: true,
    }
}

/// The confirmation needed to promote a candidate whose data is outdated or of unknown age.
fn data_question(service: &ServiceFacts<'_>, last: Term, candidate: &MemberFacts) -> Option<ProcedureStep> {
    match term::reported(candidate) {
        None => Some(ask_about_keys(service, candidate)),
        Some(own) => {
            (!term::is_recent(service, candidate)).then(|| ask_about_age(service, last, own, candidate))
        }
    }
}

/// The candidate missed later terms, and no member with their writes is left.
fn ask_about_age(service: &ServiceFacts<'_>, last: Term, own: Term, member: &MemberFacts) -> ProcedureStep {
    let who = parts::title(service, member);
    ProcedureStep::NeedsOperator {
        reason: reason::only_old_data_left(&who, service.name, own.epoch, last.epoch),
        remedy: format!(
            "bring another member back with its data, and the operation resumes automatically; only if all of them are \
             permanently lost, confirm to promote {who}, whose data then replaces that of the other members"
        ),
        confirms: true,
    }
}

/// The age of the candidate's data is unknown. Only its users can tell whether the keys are the newest.
fn ask_about_keys(service: &ServiceFacts<'_>, member: &MemberFacts) -> ProcedureStep {
    let (who, host) = (parts::title(service, member), &member.host_name);
    ProcedureStep::NeedsOperator {
        reason: reason::data_age_unknown(&who, service.name, KEY),
        remedy: format!(
            "if another member has your newest keys, power off {host} first; if {who} has them, confirm to promote it, and its \
             data replaces that of the other members"
        ),
        confirms: true,
    }
}

/// The task that reads the members' offsets. If no agent keeps the old primary stopped, it may return at any moment, so
/// they are detached from it first.
///
/// Safety: its start script resumes its term only while all members replicate from it or are unassigned. Detaching ends
/// that before a new term is recorded.
fn read_offsets(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    loss: Loss,
    by: &MemberFacts,
    members: &[&MemberFacts],
    last: Option<&TaskOutcome>,
) -> ProcedureStep {
    let of = |m: &&MemberFacts| Some((m.slot, term::address(m, settings)));
    let leave = |m: &&MemberFacts| loss.is_unbound().then(|| master::replica_of(PRIMARY_PENDING, of(m)));
    let calls = members.iter().flat_map(|m| {
        let reads = [master::role(of(m)), master::get_term(of(m)), master::heartbeats(of(m))];
        let keys = term::is_missing(m).then(|| master::keys(settings, of(m)));
        leave(m).into_iter().chain(reads).chain(keys)
    });
    let calls = calls.collect();
    let mut task = TaskDraft {
        member: by.member,
        guard: None,
        what: TaskKind::Act { act: Act::Resp(render::admin(service.name, calls)) },
        timeout_ms: TASK_TIMEOUT_MS,
    };
    if let Some(last) = last {
        master::abort_switchovers(&mut task, last);
    }
    let label = format!("{POSITIONS} @{}", service.now.0);
    ProcedureStep::Task { label, status: reason::reading_offsets(), task: Box::new(task) }
}

/// The most advanced candidate: by term, then by the heartbeat counter, which survives a restart, then by the
/// replication offset, which does not.
fn most_advanced<'a>(candidates: &[&'a MemberFacts], answer: &str) -> Option<&'a MemberFacts> {
    let answer: Value = serde_json::from_str(answer).ok()?;
    let position = |m: &MemberFacts| {
        let info = &answer[format!("info-{}", m.slot)];
        let reported = || answer[format!("term-{}", m.slot)].as_str().and_then(Term::parse);
        let epoch = if term::is_missing(m) { 0 } else { reported()?.epoch };
        let offset: u64 = info["slave_repl_offset"].as_str()?.parse().ok()?;
        let heartbeats: u64 = match &answer[format!("beat-{}", m.slot)] {
            Value::Null => 0,
            result => result.as_str()?.parse().ok()?,
        };
        (info["role"] == "slave").then_some((epoch, heartbeats, offset))
    };
    // A candidate that appeared after the read, or did not respond, may be ahead of all others.
    let known: Option<Vec<_>> = candidates.iter().map(|m| Some((position(m)?, *m))).collect();
    known?
        .into_iter()
        .max_by_key(|(position, m)| (*position, std::cmp::Reverse(m.slot)))
        .map(|(_, candidate)| candidate)
}
