//! The procedure `heal`: repairs every object on every drive after a member was offline, before any drive may be retired.
//! It runs again without a fenced drive, to find objects that only that drive has. MinIO heals missed writes itself, but
//! forgets them when it restarts.

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, S3Operation, TaskKind};
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde_json::Value;

use super::observe::WAITING;
use super::reason;
use super::render::{BUCKET, signed};
use super::settings::Settings;
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, ShutOut, parts};

pub const NAME: &str = "heal";
/// Record: the start time of the last complete heal, in milliseconds.
const HEALED: &str = "healed";
/// The label prefix of the task that starts a heal. The time follows.
pub(super) const START: &str = "begins to compare all objects on all drives @";
/// The label prefix of a task that polls a running heal. The fields of [`Run`] follow.
pub(super) const POLL: &str = "compares all objects on all drives @";
/// The delay after a member returns. Others may return too, and MinIO soon heals the missed writes that it
/// remembers.
const SETTLE_TIME: Millis = Millis::seconds(20);
/// The minimum interval between two starts.
const RETRY_AFTER: Millis = Millis::seconds(30);
/// The number of starts before the operation pauses for an operator.
const STARTS_MAX: usize = 3;
/// The timeout of one poll. If the host fails during a poll, everything that needs the heal is blocked for
/// this long.
const POLL_MS: u64 = 30_000;
/// The timeout of the request that starts a heal.
const START_MS: u64 = 20_000;

/// A heal in progress.
struct Run<'a> {
    at: Timestamp,
    token: &'a str,
    /// The number of objects that could not be healed so far. `first` names one of them.
    failed: u64,
    first: &'a str,
}

impl Run<'_> {
    /// Encodes the run as the label of its next poll.
    fn label(&self) -> String {
        format!("{POLL}{} {} {} {}", self.at.0, self.token, self.failed, self.first)
    }

    fn of(label: &str) -> Option<Run<'_>> {
        let mut words = label.strip_prefix(POLL)?.splitn(4, ' ');
        let at = Timestamp(words.next()?.parse().ok()?);
        let token = words.next()?;
        let failed = words.next()?.parse().ok()?;
        Some(Run { at, token, failed, first: words.next().unwrap_or_default() })
    }
}

/// The time since which a ready member has been continuously online.
fn back_since(member: &MemberFacts) -> Option<Timestamp> {
    parts::is_ready(member).then(|| member.first_seen.max(member.host_since))
}

fn healed_at(service: &ServiceFacts<'_>) -> Option<Timestamp> {
    Some(Timestamp(service.records.get(HEALED)?.parse().ok()?))
}

/// The members that are ready and not fenced off.
fn serving<'a>(service: &'a ServiceFacts<'_>) -> impl Iterator<Item = &'a MemberFacts> {
    service.members.iter().filter(|member| parts::is_ready(member) && member.shut_out.is_none())
}

/// The serving members that may lack objects written while they were offline.
fn lacking<'a>(service: &'a ServiceFacts<'_>) -> impl Iterator<Item = &'a MemberFacts> {
    let healed = healed_at(service);
    serving(service).filter(move |m| back_since(m).is_some_and(|back| healed.is_none_or(|at| back > at)))
}

/// A member other than `lost` that awaits a heal. The first heal after formatting has nothing to repair, so
/// it is ignored.
pub fn unhealed<'a>(service: &'a ServiceFacts<'_>, lost: Option<MemberId>) -> Option<&'a MemberFacts> {
    healed_at(service)?;
    lacking(service).find(|other| Some(other.member) != lost)
}

/// Describes the objects at risk if the member `lost` fails, or any member if none is given.
pub fn unfinished(service: &ServiceFacts<'_>, lost: Option<MemberId>) -> Option<String> {
    let member = unhealed(service, lost)?;
    Some(format!(
        "{}/{} may still lack objects that were written while it was offline",
        service.name, member.slot
    ))
}

/// The members fenced off since the last heal. Until then they may have stored objects that too few others
/// have.
fn fenced_since_heal<'a>(service: &'a ServiceFacts<'_>) -> impl Iterator<Item = &'a MemberFacts> {
    let healed = healed_at(service);
    let later = move |out: ShutOut| healed.is_none_or(|at| out.since >= at);
    service.members.iter().filter(move |member| member.shut_out.is_some_and(later))
}

/// A member that only some hosts have fenced off. A heal proves nothing until all have.
fn partly_fenced<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a MemberFacts> {
    service.members.iter().find(|member| member.shut_out.is_some_and(|out| !out.by_all))
}

/// Whether the member has settled, is fenced off, or is on a host that is down.
fn is_stable(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    !member.host_up || member.shut_out.is_some() || has_settled(service, member)
}

/// Whether the member is waiting for more peers of its variant. Their update may in turn be waiting for a
/// fenced member.
fn waits(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    let waits = member.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(WAITING));
    waits && service.now.since(member.runs_since) >= SETTLE_TIME
}

fn has_settled(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    member.seen.as_ref().is_some_and(|seen| seen.caught_up)
        && back_since(member)
            .is_some_and(|back| service.now.since(back.max(member.runs_since)) >= SETTLE_TIME)
}

/// Whether all members are back, so that a heal that failed without them can be retried.
pub fn can_resume(service: &ServiceFacts<'_>) -> bool {
    service.members.len() == service.slots as usize && service.members.iter().all(|m| has_settled(service, m))
}

/// The procedure, if a member was offline or fenced off since the last heal. It requires write quorum, and
/// that no member is starting or healing.
pub fn due(service: &ServiceFacts<'_>, settings: &Settings) -> Option<Procedure> {
    let ready = serving(service).count() as u32;
    let replaces = service.members.iter().any(|member| member.shut_out.is_some());
    let is_stable = |m: &MemberFacts| is_stable(service, m) || replaces && waits(service, m);
    let can = service.formed
        && settings.erasure.hosts > 1
        && ready * settings.erasure.drives >= settings.erasure.write_quorum()
        && service.members.iter().all(is_stable)
        && partly_fenced(service).is_none();
    let away = lacking(service).map(|m| (m, "was offline: healing the objects that it missed"));
    let out = fenced_since_heal(service).map(|m| (m, "is fenced off: checking for objects that only it has"));
    let (member, why) = away.chain(out).next().filter(|_| can)?;
    Some(Procedure {
        name: NAME.to_owned(),
        why: format!("{}/{} {why}", service.name, member.slot),
        // An update that waits for a lost member depends on this heal, which must precede the replacement.
        can_wait: !replaces,
        arguments: Default::default(),
    })
}

/// Checks that no object depends on `member`. Its last writes may, and so may objects written while another
/// member was offline.
pub fn may_retire(service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
    if let Some(out) = partly_fenced(service) {
        return Err(reason::fence_incomplete(&parts::title(service, out)));
    }
    if let Some(other) = lacking(service).find(|other| other.member != member) {
        return Err(reason::awaits_heal(&parts::title(service, other)));
    }
    match fenced_since_heal(service).find(|out| out.member == member) {
        Some(me) => Err(reason::awaits_heal_after_fence(&parts::title(service, me))),
        None => Ok(()),
    }
}

/// Starts the heal, polls it until it ends, and records its start time.
pub fn proceed(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    if lacking(service).next().or_else(|| fenced_since_heal(service).next()).is_none() {
        return ProcedureStep::Done(reason::healed());
    }
    let Some((label, outcome)) = answers.last() else { return start(service, answers) };
    let answer = match outcome {
        TaskOutcome::Done { answer } => answer,
        TaskOutcome::Failed { why } | TaskOutcome::Refused { why } => return retry(service, answers, why),
        TaskOutcome::Interrupted => return retry(service, answers, "the agent was interrupted"),
    };
    let response: Value = serde_json::from_str(answer).unwrap_or_default();
    if let Some(at) = label.strip_prefix(START).and_then(|at| at.parse().ok()) {
        let Some(token) = response["token"].as_str() else {
            return retry(service, answers, "the server returned no heal token");
        };
        return poll(service, &Run { at: Timestamp(at), token, failed: 0, first: "" });
    }
    let Some(run) = Run::of(label) else { return start(service, answers) };
    let first = if run.first.is_empty() { response["first"].as_str().unwrap_or_default() } else { run.first };
    let run = Run { failed: run.failed + response["failed"].as_u64().unwrap_or(0), first, ..run };
    match response["state"].as_str() {
        Some("running") => poll(service, &run),
        // Another member was offline during this heal; the next heal covers it.
        Some("finished") if healed_at(service) == Some(run.at) => {
            ProcedureStep::Done(reason::healed_until_start())
        }
        Some("finished") if run.failed == 0 => recorded(run.at),
        Some("finished") => incomplete(service, &run, answers),
        _ => retry(service, answers, "the server that ran it was restarted"),
    }
}

fn starts(answers: &[(String, TaskOutcome)]) -> impl Iterator<Item = Timestamp> {
    answers.iter().filter_map(|(label, _)| label.strip_prefix(START)?.parse().ok().map(Timestamp))
}

/// Whether the heal was started [`STARTS_MAX`] times since the last member returned.
fn retries_exhausted(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> bool {
    let newest = service.members.iter().filter_map(back_since).max();
    starts(answers).filter(|at| newest.is_none_or(|newest| *at > newest)).count() >= STARTS_MAX
}

fn recorded(at: Timestamp) -> ProcedureStep {
    ProcedureStep::Record { key: HEALED.to_owned(), value: at.0.to_string() }
}

fn executor<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a MemberFacts> {
    serving(service).next()
}

fn task(
    service: &ServiceFacts<'_>,
    label: String,
    status: Reason,
    token: Option<&str>,
    timeout_ms: u64,
) -> ProcedureStep {
    let Some(executor) = executor(service) else { return ProcedureStep::Wait(reason::no_ready_member()) };
    let what = S3Operation::Heal { token: token.map(str::to_owned), except: BUCKET.to_owned() };
    let what = TaskKind::Act { act: Act::S3(signed(service.name, what)) };
    let task = TaskDraft { member: executor.member, guard: None, what, timeout_ms };
    ProcedureStep::Task { label, status, task: Box::new(task) }
}

fn start(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    if let Some(last) = starts(answers).last()
        && service.now.since(last) < RETRY_AFTER
    {
        return ProcedureStep::Wait(reason::heal_retry());
    }
    if let Some(out) = partly_fenced(service) {
        return ProcedureStep::Wait(reason::fence_incomplete(&parts::title(service, out)));
    }
    task(service, format!("{START}{}", service.now.0), reason::heal_starting(), None, START_MS)
}

fn poll(service: &ServiceFacts<'_>, run: &Run<'_>) -> ProcedureStep {
    task(service, run.label(), reason::heal_running(), Some(run.token), POLL_MS)
}

fn retry(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)], why: &str) -> ProcedureStep {
    if !retries_exhausted(service, answers) {
        return start(service, answers);
    }
    let slot = executor(service).map_or(1, |member| member.slot);
    ProcedureStep::stuck(service, slot, reason::heal_failed(why))
}

/// Handles objects that need a missing drive. Retiring that drive loses them, so an operator must confirm.
fn incomplete(service: &ServiceFacts<'_>, run: &Run<'_>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    let away: Vec<&MemberFacts> = service.members.iter().filter(|m| !parts::is_ready(m)).collect();
    // A member that is still running may have been fenced off in the middle of a write.
    let fenced = away.iter().any(|member| member.host_up && member.shut_out.is_some() && !member.lost);
    let names = away.iter().map(|m| parts::title(service, m));
    let names = names.collect::<Vec<_>>().join(" and ");
    let reason = reason::heal_incomplete(run.failed, run.first);
    let bring = match (away.is_empty(), fenced) {
        (true, _) => "check the server logs".to_owned(),
        (_, true) => {
            format!(
                "cancel this operation to unfence {names}, which heals the objects, and retry the replacement afterwards"
            )
        }
        (_, false) => format!("bring {names} back online, and the heal resumes automatically"),
    };
    let remedy = format!(
        "{bring}; or resume this operation to confirm that these objects may be lost with the drives that hold them"
    );
    let question = ProcedureStep::NeedsOperator { reason, remedy, confirms: true };
    match question.is_answered(answers) {
        true => recorded(run.at),
        false if retries_exhausted(service, answers) => question,
        false => start(service, answers),
    }
}
