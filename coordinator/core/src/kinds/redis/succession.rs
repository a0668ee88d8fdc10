//! Failover of a replicated service. The most advanced replica is promoted, and only after the old primary's agent or an operator
//! has confirmed that it accepts no writes, or the other hosts have fenced it. Also adopts a term that is in the data but not in the platform state.

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, TaskKind};
use muster_model::time::{Millis, Timestamp};
use serde_json::Value;

use super::repair::began;
use super::settings::Settings;
use super::term::{self, KEY, NOBODY_YET, RECORD, Term};
use super::{fencing, master, occupied, reason, render};
use crate::kind::defaults::Defaults;
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};
use crate::state::command::TaskDraft;

/// A container that ended is usually running again by then.
const PATIENCE: Millis = Millis::seconds(4);
/// The same for one that runs and does not answer.
const PATIENCE_HUNG: Millis = Millis::seconds(15);
/// The health check of `defaults: 2` takes 2 s longer to report a silent server.
const PATIENCE_HUNG_V2: Millis = Millis::seconds(13);
/// Positions older than this are asked for again, and those that were asked for before the master was known to be gone.
const FRESH: Millis = Millis::seconds(30);
/// Pause after an answer that says nothing.
const RETRY_AFTER: Millis = Millis::seconds(3);
const ASKS_MAX: usize = 8;
const TASK_TIMEOUT_MS: u64 = 5_000;
/// The stored label of the task that reads the replication offsets.
const POSITIONS: &str = "positions";

/// How a master was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// It runs without its data, as a replica: it takes no writes.
    Emptied,
    /// Its agent confirms that it is stopped and stays so, or that its data is gone.
    Halted,
    /// Its agent answers and it does not run; it may be started again at any time.
    Ended,
    /// It runs and does not answer.
    Hung,
    /// Its host is unreachable, or it is fenced and has not restarted yet: it may take writes.
    Silent,
    /// It is no member any more: an operator said so.
    Gone,
}

impl Loss {
    /// How this member was lost; `Err(None)` = nothing can be said yet.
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
            Some(_) if term::is_written(service) && term::has_none(member) => Err(Some(Self::Emptied)),
            Some(_) => Ok(()),
        }
    }

    /// Only an operator's word says that it does not run.
    const fn is_unbound(self) -> bool {
        matches!(self, Self::Silent | Self::Gone)
    }
}

/// The next step towards another master than that of the last term.
pub fn succeed(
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
    let nameless: Vec<&MemberFacts> = service.members.iter().filter(|m| term::has_none(m)).collect();
    let known = nameless.iter().all(|m| has_keys(m, answers).is_some());
    let (mut named, forgetful) = (heirs(service, last), forgetful(service, last, answers));
    // Old data is better than none, but not than the master's own on a host that answers, nor than what one has that just comes back.
    let is_there = old.is_some_and(|old| old.host_up && !old.lost) && loss != Loss::Emptied;
    let may_come = is_there || service.members.iter().any(|m| master::comes(service, m));
    if named.is_empty() && known && forgetful.is_empty() && !may_come {
        named = service.members.iter().filter(|m| term::said(m).is_some()).collect();
    }
    let all: Vec<&MemberFacts> = named.iter().chain(&nameless).copied().collect();
    let heirs = if forgetful.is_empty() { &named } else { &forgetful };
    let Some(first) = all.first().filter(|_| !known || !heirs.is_empty()) else {
        return ProcedureStep::Wait(reason::no_candidate(service.name));
    };
    // Operators are not asked before it is known whether that is of any use.
    let early = !known && (loss == Loss::Emptied || heirs.is_empty());
    let others = service.members.iter().filter(|m| m.member != last.member);
    for unread in others.filter(|m| !early && term::is_unread(m)) {
        let question = ask_about_replica(service, unread);
        if !question.is_answered(answers) {
            return question;
        }
    }
    let asked: Vec<(Timestamp, &TaskOutcome)> =
        answers.iter().filter_map(|(label, outcome)| Some((began(label, POSITIONS)?, outcome))).collect();
    let answered = asked.last().map(|(_, outcome)| *outcome);
    let ask = || ask_positions(service, settings, loss, first, &all, answered);
    let Some((begun, _)) = asked.first() else { return ask() };
    let best = newest(answers).and_then(|(_, told)| furthest(heirs, told));
    let question = best.and_then(|best| doubt(service, last, best));
    if let Some(question) = question.filter(|question| !question.is_answered(answers)) {
        return question;
    }
    if let (Some(old), Some(patience)) = (old, patience(settings, loss)) {
        if service.now.since(*begun) < patience {
            return ProcedureStep::Wait(reason::awaiting_primary(&reason::slot_name(service, old.slot)));
        }
        return ProcedureStep::Stop(vec![old.member]);
    }
    let told = match asked.last() {
        Some((at, TaskOutcome::Done { answer })) if known && is_fresh(service, *at, loss, old) => {
            furthest(heirs, answer)
        }
        _ => None,
    };
    if let Some(heir) = told {
        let value = last.next(heir);
        return ProcedureStep::Record { key: RECORD.to_owned(), value };
    }
    // Offsets that were read before the host was lost are no failed attempt.
    let is_attempt = |at: Timestamp| old.is_none_or(|old| !old.fenced || at >= old.host_since);
    match asked.last() {
        Some((at, _)) if service.now.since(*at) < RETRY_AFTER && is_attempt(*at) => {
            ProcedureStep::Wait(reason::retrying_offsets())
        }
        _ if asked.len() >= ASKS_MAX => {
            ProcedureStep::stuck(service.name.as_str(), first.slot, reason::offsets_unavailable(service.name))
        }
        _ => ask(),
    }
}

/// What members said when they told their positions last, and when they were asked.
fn newest(answers: &[(String, TaskOutcome)]) -> Option<(Timestamp, &str)> {
    answers.iter().rev().find_map(|(label, outcome)| match outcome {
        TaskOutcome::Done { answer } => Some((began(label, POSITIONS)?, answer.as_str())),
        _ => None,
    })
}

/// Whether a member whose data is of no term has keys all the same: then somebody deleted the one that tells of it. Absent = it was not
/// asked since it started.
pub fn has_keys(member: &MemberFacts, answers: &[(String, TaskOutcome)]) -> Option<bool> {
    let (_, told) = newest(answers).filter(|(at, _)| term::has_none(member) && *at >= member.runs_since)?;
    let told: Value = serde_json::from_str(told).ok()?;
    told.get(format!("keys-{}", member.slot))?.as_object().map(|keys| !keys.is_empty())
}

/// Those with keys, and without the one that tells of their term. Whoever still has that one did not hear that it was deleted, and may lack
/// all that came after. The master of the last term has most, and leads also where nobody has any key at all.
pub fn forgetful<'a>(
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

/// Records the newest term that the data is of; all else follows from that.
///
/// Safety: who cannot be read may lead in a newer one, and a master that is no member here may run on.
pub fn take_up(service: &ServiceFacts<'_>, last: Term, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    let unread = service.members.iter().filter(|m| term::is_unread(m));
    let unread = unread.map(|member| ask_about_primary(service, member));
    let is_known = service.members.iter().any(|m| m.member == last.member);
    let stranger = (!is_known).then(|| ask_about_stranger(service, last.member));
    match unread.chain(stranger).find(|question| !question.is_answered(answers)) {
        Some(question) => question,
        None => ProcedureStep::Record { key: RECORD.to_owned(), value: last.to_string() },
    }
}

/// Safety: a master that took writes after the question may have given them to one replica only.
fn is_fresh(service: &ServiceFacts<'_>, at: Timestamp, loss: Loss, old: Option<&MemberFacts>) -> bool {
    let gone_since = old.map_or(Timestamp(0), |old| match loss {
        Loss::Silent => old.host_since,
        _ => old.seen_since,
    });
    at >= gone_since && service.now.since(at) < FRESH
}

/// Time for a member that its agent can start again.
fn patience(settings: &Settings, loss: Loss) -> Option<Millis> {
    match loss {
        Loss::Ended => Some(PATIENCE),
        Loss::Hung if settings.defaults >= Defaults::V2 => Some(PATIENCE_HUNG_V2),
        Loss::Hung => Some(PATIENCE_HUNG),
        Loss::Emptied | Loss::Halted | Loss::Silent | Loss::Gone => None,
    }
}

/// Those that could lead now in the place of the last term's master.
pub fn heirs<'a>(service: &'a ServiceFacts<'_>, last: Term) -> Vec<&'a MemberFacts> {
    let others = service.members.iter().filter(|m| m.member != last.member);
    others.filter(|m| could_lead(service, m)).collect()
}

/// It runs, and its data is of the last term, or of the one before.
fn could_lead(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    !term::loads(member) && term::is_recent(service, member)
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

fn ask_about_stranger(service: &ServiceFacts<'_>, member: MemberId) -> ProcedureStep {
    ProcedureStep::NeedsOperator {
        reason: reason::last_primary_unknown(member, service.name),
        remedy: "`muster status` shows the host where it was found; make sure that it is powered off, then confirm to promote \
                 the most advanced replica"
            .to_owned(),
        confirms: true,
    }
}

/// What only an operator can decide about the data with which this one would lead.
fn doubt(service: &ServiceFacts<'_>, last: Term, heir: &MemberFacts) -> Option<ProcedureStep> {
    match term::said(heir) {
        None => Some(ask_about_keys(service, heir)),
        Some(own) => (!term::is_recent(service, heir)).then(|| ask_about_age(service, last, own, heir)),
    }
}

/// It was away while others led, and nobody is left who has what they wrote.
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

/// Nothing tells how old its data is. Only who uses the keys can say whether they are the newest.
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

/// Asks how far each is. Where no agent keeps the old master stopped, it may come back at any moment: they leave it first.
///
/// Safety: it takes up its term by itself only while everybody follows it or nobody; that ends before a new term is recorded.
fn ask_positions(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    loss: Loss,
    by: &MemberFacts,
    members: &[&MemberFacts],
    last: Option<&TaskOutcome>,
) -> ProcedureStep {
    let of = |m: &&MemberFacts| Some((m.slot, term::address(m, settings)));
    let leave = |m: &&MemberFacts| loss.is_unbound().then(|| master::replica_of(NOBODY_YET, of(m)));
    let calls = members.iter().flat_map(|m| {
        let asked = [master::role(of(m)), master::said(of(m)), master::beats(of(m))];
        let keys = term::has_none(m).then(|| master::keys(settings, of(m)));
        leave(m).into_iter().chain(asked).chain(keys)
    });
    let calls = calls.collect();
    let mut task = TaskDraft {
        member: by.member,
        guard: None,
        what: TaskKind::Act { act: Act::Resp(render::admin(service.name, calls)) },
        timeout_ms: TASK_TIMEOUT_MS,
    };
    if let Some(last) = last {
        master::end_hand_overs(&mut task, last);
    }
    let label = format!("{POSITIONS} @{}", service.now.0);
    ProcedureStep::Task { label, status: reason::reading_offsets(), task: Box::new(task) }
}

/// The one whose data is of the newest term and, in it, has read most of the old master's writes: by the heartbeats among
/// them, which outlive a restart, then by the position in the stream, which does not.
fn furthest<'a>(heirs: &[&'a MemberFacts], answer: &str) -> Option<&'a MemberFacts> {
    let answer: Value = serde_json::from_str(answer).ok()?;
    let position = |m: &MemberFacts| {
        let info = &answer[format!("info-{}", m.slot)];
        let said = || answer[format!("term-{}", m.slot)].as_str().and_then(Term::parse);
        let epoch = if term::has_none(m) { 0 } else { said()?.epoch };
        let offset: u64 = info["slave_repl_offset"].as_str()?.parse().ok()?;
        let beats: u64 = match &answer[format!("beat-{}", m.slot)] {
            Value::Null => 0,
            told => told.as_str()?.parse().ok()?,
        };
        (info["role"] == "slave").then_some((epoch, beats, offset))
    };
    // One that came after the question, or did not answer, may be ahead of all others.
    let known: Option<Vec<_>> = heirs.iter().map(|m| Some((position(m)?, *m))).collect();
    known?
        .into_iter()
        .max_by_key(|(position, m)| (*position, std::cmp::Reverse(m.slot)))
        .map(|(_, heir)| heir)
}
