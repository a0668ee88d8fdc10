//! The first part of a database's update: has a temporary server check the new settings, then releases them to the members.

use muster_model::ids::{MemberId, Revision};
use muster_model::observed::TaskOutcome;
use muster_model::plan::TaskKind;
use muster_model::reason::Reason;
use muster_model::time::Millis;

use super::reason::{settings as reason, update};
use super::step::Turn;
use crate::facts::settings::{self, CHANGED, CREATED, REJECTED, UNCONFIRMED};
use crate::facts::{prerequisites, service_facts};
use crate::kind::check::{Verdict, quote};
use crate::kind::{Kind, MemberFacts, ServiceFacts};
use crate::plan::draft::Source;
use crate::state::command::{Act, Advance, TaskDraft};
use crate::state::{ATTEMPTS_MAX, Host, Member, Outcome, Rendering, Service, Step};

/// Timeout of the check. The agent waits up to half of it for the image.
const TIMEOUT_MS: u64 = 360_000;
/// Timeout of the step, including the round trip to the agent.
const SPAN: Millis = Millis(2 * TIMEOUT_MS);
/// Delay before retrying a check that could not run. Its image may have arrived by then.
const RETRY_AFTER: Millis = Millis::seconds(60);

/// The next step while the newest revision is [held](settings::are_held).
pub fn begin(turn: &Turn<'_>, facts: &ServiceFacts<'_>, kind: &dyn Kind) -> Option<Advance> {
    let service = turn.state.services.get(facts.name)?;
    let check = kind.settings_check()?;
    if !check.is_needed(facts.spec) || settings::passed_before(service) {
        return Some(release(turn, service, reason::released(facts.revision)));
    }
    // The temporary server needs memory, and delays other tasks of its member.
    let order = |member: &&MemberFacts| (kind.leads(facts, member.slot), member.slot);
    let Some(member) = facts.members.iter().filter(|member| member.host_up).min_by_key(order) else {
        return turn.show(&reason::awaiting_host());
    };
    let Some(newest) = newest_rendering(turn, facts, member.member) else {
        return turn.show(&update::awaiting_configuration());
    };
    turn.backoff_elapsed().then(|| {
        let (image, command) =
            (Some(newest.rendered.image.clone()), check.command(facts.spec, &newest.rendered));
        let what = TaskKind::OneShot { image, command, apart: true };
        let task = TaskDraft { member: member.member, guard: None, what, timeout_ms: TIMEOUT_MS };
        let step = Step::Check { revision: facts.revision };
        let next = turn.to(step, Some(SPAN), reason::checking(&member.host_name));
        Advance { attempts: turn.operation.attempts, ..next.with_task(task) }
    })
}

/// The member's rendering at the newest revision, once its host plan includes that image.
fn newest_rendering(turn: &Turn<'_>, facts: &ServiceFacts<'_>, id: MemberId) -> Option<Rendering> {
    let member = turn.state.members.get(&id)?;
    let source = Source::new(turn.state, facts.name, facts.revision)?;
    let draft = source.draft(id, member)?;
    let newest = draft.render(draft.inputs())?;
    let present = member.rendering.as_ref()?;
    let planned = member.pending.as_ref().unwrap_or(present);
    // A pending rendering of an earlier version has the same inputs, but can lack corrections.
    let is_planned = planned.inputs == newest.inputs || planned.container_hash == newest.container_hash;
    // A member that has not started has an earlier revision meanwhile, and nothing pending.
    (is_planned || !member.started).then_some(newest)
}

/// Waits for the verdict.
pub fn await_verdict(turn: &Turn<'_>, revision: Revision) -> Option<Advance> {
    let service = turn.state.services.get(&turn.operation.service)?;
    let task = turn.state.tasks.values().find(|task| task.operation == Some(turn.id));
    let works = |host| turn.state.hosts.get(host).is_some_and(Host::works);
    let Some(task) = task.filter(|task| revision == service.revision && works(&task.host)) else {
        return Some(turn.to(Step::Choose, None, reason::check_restarted()));
    };
    let error = match task.answer.as_ref().map(|(_, outcome)| outcome) {
        None if turn.operation.deadline.is_some_and(|deadline| turn.now < deadline) => return None,
        None => "no answer from its agent".to_owned(),
        Some(TaskOutcome::Done { answer }) => match Verdict::read(answer) {
            Some(verdict) => {
                return Some(apply_verdict(
                    turn,
                    service,
                    turn.state.members.get(&task.task.member),
                    verdict,
                ));
            }
            None => quote(answer),
        },
        Some(outcome) => quote(&outcome.to_string()),
    };
    let why = reason::check_failed(&turn.state.host_name(&task.host), &error);
    let mut next = turn.retry(Step::Choose, &why);
    if let Some(paused) = &mut next.needs_operator {
        paused.reason = update::rejected(&why);
    }
    Some(next)
}

fn apply_verdict(turn: &Turn<'_>, service: &Service, member: Option<&Member>, verdict: Verdict) -> Advance {
    let why = match verdict {
        Verdict::Accepted => return release(turn, service, reason::accepted(service.revision)),
        // The check ran with the member's present limit.
        Verdict::Killed if member.is_some_and(gets_more_memory) => {
            return release(turn, service, reason::released(service.revision));
        }
        Verdict::Killed => reason::exceed_memory(),
        Verdict::Rejected(message) => reason::rejected(&message),
    };
    let mut failed = turn.fail(&why);
    if let Some(paused) = &mut failed.needs_operator {
        paused.remedy = format!("correct the spec and apply it again; otherwise {}", paused.remedy);
    }
    let earlier = service.previous.keys().filter(|revision| settings::is_rejected(service, **revision));
    let all: Vec<String> = earlier.chain([&service.revision]).map(ToString::to_string).collect();
    failed.with_acts(
        &turn.operation.service,
        vec![Act::Record { key: REJECTED.to_owned(), value: all.join(",") }],
    )
}

fn gets_more_memory(member: &Member) -> bool {
    let memory = |rendering: &Option<Rendering>| rendering.as_ref().map(|it| it.rendered.limits.memory_bytes);
    memory(&member.pending) > memory(&member.rendering)
}

/// Releases the newest revision to the members.
fn release(turn: &Turn<'_>, service: &Service, status: Reason) -> Advance {
    let name = &turn.operation.service;
    let mut acts = vec![Act::Clear { revision: service.revision }];
    if service.rolled_back == Some(service.revision) || settings::unconfirmed(service) == Some(CHANGED) {
        acts.extend(publish_first(turn, service).into_iter().flatten());
    }
    if settings::check_of(service).is_some_and(|check| !check.actions().is_empty()) {
        let value = if service.formed { CHANGED } else { CREATED };
        acts.push(Act::Record { key: UNCONFIRMED.to_owned(), value: value.to_owned() });
    }
    // A first start needs no rolling update.
    let next = match prerequisites::block_start(turn.state, name) {
        true => turn.end(Outcome::Done, status),
        false => turn.to(Step::Choose, None, status),
    };
    next.with_acts(name, acts)
}

/// Makes the members that need a new container publish the shared settings immediately. Otherwise the primary would
/// publish them last, and the others would have to start with the settings that are being reverted.
fn publish_first(turn: &Turn<'_>, service: &Service) -> Option<Vec<Act>> {
    let (name, shared) = (&turn.operation.service, settings::check_of(service)?.shared()?);
    let source = Source::new(turn.state, name, service.revision)?;
    let of_member = |(id, member): (MemberId, &Member)| {
        let draft = source.draft(id, member)?;
        let (present, newest) = (member.rendering.as_ref()?, draft.render(draft.inputs())?);
        let rendered = shared.publishing(&present.rendered, &newest.rendered);
        let is_due = member.started && present.container_hash != newest.container_hash;
        let hash = Rendering::hash(&rendered, present.guard.as_deref());
        let rendering = Rendering { hash, rendered: rendered.into(), ..present.clone() };
        is_due.then_some(Act::Render { member: id, rendering })
    };
    Some(turn.state.members_of(name).into_values().filter_map(of_member).collect())
}

/// Resumes an update that is paused because its check could not be run, for one more attempt.
pub fn again(turn: &Turn<'_>) -> Option<Advance> {
    let paused_at = turn.operation.log.last().map_or(turn.operation.step_since, |(at, _)| *at);
    let facts = service_facts(turn.state, &turn.operation.service, turn.now)?;
    let is_due =
        turn.now.since(paused_at) >= RETRY_AFTER && facts.members.iter().any(|member| member.host_up);
    let next = || turn.to(Step::Choose, None, super::reason::step::resumed());
    is_due.then(|| Advance { attempts: ATTEMPTS_MAX - 1, ..next() })
}
