//! The procedure `heal`: repairs every object on every drive after a member was offline, before any drive may be retired.
//! It runs again without a fenced drive, to find objects that only that drive has. MinIO heals missed writes itself, but
//! forgets them when it restarts.

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, S3What, TaskKind};
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};
use serde_json::Value;

use super::observe::WAITING;
use super::reason;
use super::render::{BUCKET, signed};
use super::settings::Settings;
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, ShutOut, parts};
use crate::model::procedure::Procedure;
use crate::state::command::TaskDraft;

/// The procedure's name.
pub const NAME: &str = "heal";
/// Record: when the last complete heal began, in milliseconds.
const HEALED: &str = "healed";
/// Begins the label of a start; the time follows.
pub(super) const START: &str = "begins to compare all objects on all drives @";
/// Begins the label of a look at one that runs; what was begun follows.
pub(super) const LOOK: &str = "compares all objects on all drives @";
/// A member that came back is left alone this long: others may follow, and what it remembers itself is soon done.
const SETTLES: Millis = Millis::seconds(20);
/// Between two starts.
const RETRY_AFTER: Millis = Millis::seconds(30);
/// Starts before an operator is asked.
const STARTS_MAX: usize = 3;
/// Of one look at a heal that runs. Its host may be lost meanwhile, and what needs the heal waits for as long as that answer.
const FOLLOW_MS: u64 = 30_000;
/// Of a start.
const START_MS: u64 = 20_000;

/// A heal that was begun.
struct Begun<'a> {
    at: Timestamp,
    token: &'a str,
    /// Objects that could not be made whole so far, and one of them.
    failed: u64,
    first: &'a str,
}

impl Begun<'_> {
    /// As the label of the next look at it.
    fn label(&self) -> String {
        format!("{LOOK}{} {} {} {}", self.at.0, self.token, self.failed, self.first)
    }

    fn of(label: &str) -> Option<Begun<'_>> {
        let mut words = label.strip_prefix(LOOK)?.splitn(4, ' ');
        let at = Timestamp(words.next()?.parse().ok()?);
        let token = words.next()?;
        let failed = words.next()?.parse().ok()?;
        Some(Begun { at, token, failed, first: words.next().unwrap_or_default() })
    }
}

/// Since when the member is there without a break.
fn back_since(member: &MemberFacts) -> Option<Timestamp> {
    parts::is_ready(member).then(|| member.first_seen.max(member.host_since))
}

fn healed_at(service: &ServiceFacts<'_>) -> Option<Timestamp> {
    Some(Timestamp(service.records.get(HEALED)?.parse().ok()?))
}

/// Members that serve with the others.
fn serving<'a>(service: &'a ServiceFacts<'_>) -> impl Iterator<Item = &'a MemberFacts> {
    service.members.iter().filter(|member| parts::is_ready(member) && member.shut_out.is_none())
}

/// Members that serve and may lack objects that were written without them.
fn lacking<'a>(service: &'a ServiceFacts<'_>) -> impl Iterator<Item = &'a MemberFacts> {
    let healed = healed_at(service);
    serving(service).filter(move |m| back_since(m).is_some_and(|back| healed.is_none_or(|at| back > at)))
}

/// A member other than `lost` that awaits a heal. The first heal after the formatting has nothing to complete.
pub fn unhealed<'a>(service: &'a ServiceFacts<'_>, lost: Option<MemberId>) -> Option<&'a MemberFacts> {
    healed_at(service)?;
    lacking(service).find(|other| Some(other.member) != lost)
}

/// What may be lost with this member, or with any.
pub fn unfinished(service: &ServiceFacts<'_>, lost: Option<MemberId>) -> Option<String> {
    let member = unhealed(service, lost)?;
    Some(format!(
        "{}/{} may still lack objects that were written while it was offline",
        service.name, member.slot
    ))
}

/// Members that were shut out since the last heal, which may have taken objects until then together with too few others.
fn untried<'a>(service: &'a ServiceFacts<'_>) -> impl Iterator<Item = &'a MemberFacts> {
    let healed = healed_at(service);
    let later = move |out: ShutOut| healed.is_none_or(|at| out.since >= at);
    service.members.iter().filter(move |member| member.shut_out.is_some_and(later))
}

/// A member that only some of the others have shut out yet: what is compared now proves nothing.
fn halfway<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a MemberFacts> {
    service.members.iter().find(|member| member.shut_out.is_some_and(|out| !out.by_all))
}

/// It serves, or its host is lost, or nobody deals with it.
fn is_calm(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    !member.host_up || member.shut_out.is_some() || has_settled(service, member)
}

/// It comes up only with more that are as it is, and the update that changes them may wait for who is shut out.
fn waits(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    let waits = member.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(WAITING));
    waits && service.now.since(member.runs_since) >= SETTLES
}

fn has_settled(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    member.seen.as_ref().is_some_and(|seen| seen.caught_up)
        && back_since(member).is_some_and(|back| service.now.since(back.max(member.runs_since)) >= SETTLES)
}

/// Everybody is there again: a heal that could not complete some objects without them begins anew.
pub fn goes_on(service: &ServiceFacts<'_>) -> bool {
    service.members.len() == service.slots as usize && service.members.iter().all(|m| has_settled(service, m))
}

/// Enough members serve, nothing comes up or is being filled, and one was away since the last heal.
pub fn due(service: &ServiceFacts<'_>, settings: &Settings) -> Option<Procedure> {
    let ready = serving(service).count() as u32;
    let replaces = service.members.iter().any(|member| member.shut_out.is_some());
    let is_calm = |m: &MemberFacts| is_calm(service, m) || replaces && waits(service, m);
    let can = service.formed
        && settings.erasure.hosts > 1
        && ready * settings.erasure.drives >= settings.erasure.write_quorum()
        && service.members.iter().all(is_calm)
        && halfway(service).is_none();
    let away = lacking(service).map(|m| (m, "was offline: healing the objects that it missed"));
    let out = untried(service).map(|m| (m, "is fenced off: checking for objects that only it has"));
    let (member, why) = away.chain(out).next().filter(|_| can)?;
    Some(Procedure {
        name: NAME.to_owned(),
        why: format!("{}/{} {why}", service.name, member.slot),
        // An update that waits for a lost member waits for this: nobody is put in its place before.
        can_wait: !replaces,
        arguments: Default::default(),
    })
}

/// What was written while another member was away may need the one that would be given up; so may what that one took last.
pub fn may_give_up(service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
    if let Some(out) = halfway(service) {
        return Err(reason::fence_incomplete(&parts::title(service, out)));
    }
    if let Some(other) = lacking(service).find(|other| other.member != member) {
        return Err(reason::awaits_heal(&parts::title(service, other)));
    }
    match untried(service).find(|out| out.member == member) {
        Some(me) => Err(reason::awaits_heal_after_fence(&parts::title(service, me))),
        None => Ok(()),
    }
}

/// Begins it, follows it, and records when it began.
pub fn proceed(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    if lacking(service).next().or_else(|| untried(service).next()).is_none() {
        return ProcedureStep::Done(reason::healed());
    }
    let Some((label, outcome)) = answers.last() else { return begin(service, answers) };
    let answer = match outcome {
        TaskOutcome::Done { answer } => answer,
        TaskOutcome::Failed { why } | TaskOutcome::Refused { why } => return again(service, answers, why),
        TaskOutcome::Interrupted => return again(service, answers, "the agent was interrupted"),
    };
    let said: Value = serde_json::from_str(answer).unwrap_or_default();
    if let Some(at) = label.strip_prefix(START).and_then(|at| at.parse().ok()) {
        let Some(token) = said["token"].as_str() else {
            return again(service, answers, "the server returned no heal token");
        };
        return follow(service, &Begun { at: Timestamp(at), token, failed: 0, first: "" });
    }
    let Some(begun) = Begun::of(label) else { return begin(service, answers) };
    let first = if begun.first.is_empty() { said["first"].as_str().unwrap_or_default() } else { begun.first };
    let begun = Begun { failed: begun.failed + said["failed"].as_u64().unwrap_or(0), first, ..begun };
    match said["state"].as_str() {
        Some("running") => follow(service, &begun),
        // Another one was away meanwhile: that is the next one's work.
        Some("finished") if healed_at(service) == Some(begun.at) => {
            ProcedureStep::Done(reason::healed_until_start())
        }
        Some("finished") if begun.failed == 0 => recorded(begun.at),
        Some("finished") => incomplete(service, &begun, answers),
        _ => again(service, answers, "the server that ran it was restarted"),
    }
}

fn starts(answers: &[(String, TaskOutcome)]) -> impl Iterator<Item = Timestamp> {
    answers.iter().filter_map(|(label, _)| label.strip_prefix(START)?.parse().ok().map(Timestamp))
}

/// It was tried often enough with the members that are there now.
fn gives_up(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> bool {
    let newest = service.members.iter().filter_map(back_since).max();
    starts(answers).filter(|at| newest.is_none_or(|newest| *at > newest)).count() >= STARTS_MAX
}

fn recorded(at: Timestamp) -> ProcedureStep {
    ProcedureStep::Record { key: HEALED.to_owned(), value: at.0.to_string() }
}

fn through<'a>(service: &'a ServiceFacts<'_>) -> Option<&'a MemberFacts> {
    serving(service).next()
}

fn task(
    service: &ServiceFacts<'_>,
    label: String,
    status: Reason,
    token: Option<&str>,
    timeout_ms: u64,
) -> ProcedureStep {
    let Some(through) = through(service) else { return ProcedureStep::Wait(reason::no_ready_member()) };
    let what = S3What::Heal { token: token.map(str::to_owned), except: BUCKET.to_owned() };
    let what = TaskKind::Act { act: Act::S3(signed(service.name, what)) };
    let task = TaskDraft { member: through.member, guard: None, what, timeout_ms };
    ProcedureStep::Task { label, status, task: Box::new(task) }
}

fn begin(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    if let Some(last) = starts(answers).last()
        && service.now.since(last) < RETRY_AFTER
    {
        return ProcedureStep::Wait(reason::heal_retry());
    }
    if let Some(out) = halfway(service) {
        return ProcedureStep::Wait(reason::fence_incomplete(&parts::title(service, out)));
    }
    task(service, format!("{START}{}", service.now.0), reason::heal_starting(), None, START_MS)
}

fn follow(service: &ServiceFacts<'_>, begun: &Begun<'_>) -> ProcedureStep {
    task(service, begun.label(), reason::heal_running(), Some(begun.token), FOLLOW_MS)
}

fn again(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)], why: &str) -> ProcedureStep {
    if !gives_up(service, answers) {
        return begin(service, answers);
    }
    let slot = through(service).map_or(1, |member| member.slot);
    ProcedureStep::stuck(service.name.as_str(), slot, reason::heal_failed(why))
}

/// Some objects need a drive that is not there: whoever gives that one up gives them up.
fn incomplete(
    service: &ServiceFacts<'_>,
    begun: &Begun<'_>,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let away: Vec<&MemberFacts> = service.members.iter().filter(|m| !parts::is_ready(m)).collect();
    // It runs, and was shut out by us while an object was on its way to it.
    let kept_out = away.iter().any(|member| member.host_up && member.shut_out.is_some() && !member.lost);
    let names = away.iter().map(|m| parts::title(service, m));
    let names = names.collect::<Vec<_>>().join(" and ");
    let reason = reason::heal_incomplete(begun.failed, begun.first);
    let bring = match (away.is_empty(), kept_out) {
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
        true => recorded(begun.at),
        false if gives_up(service, answers) => question,
        false => begin(service, answers),
    }
}
