//! A manifest's `setup`: objects that the agent creates through the program's API, and their effect on the service's health.
//!
//! The steps are a probe, so changing them restarts nothing. A member serves whether or not they succeed.

use std::collections::BTreeSet;

use muster_model::observed::MemberStatus;
use muster_model::plan::{Ask, ProbeSpec, Rendered, SetupAsk, SetupLedger, SetupStep, hash_of};
use muster_model::spec::ServiceSpec;
use muster_model::view::{Health, HealthWord};
use muster_state::model::observed::Observed;
use serde_json::Value;

use super::{MemberFacts, ServiceFacts, parts};

const PROBE: &str = "setup";
/// The facts that hold the id of the steps that succeeded, and the error of those that did not.
const DONE: &str = "setup";
const ERROR: &str = "setup-error";

/// Steps that succeeded run again after this time, which undoes changes to the fields that the spec owns.
const EVERY_MS: u64 = 300_000;
const TIMEOUT_MS: u64 = 300_000;
/// A member's rendering is stored in one log entry.
const BYTES_MAX: usize = 512 * 1024;
const ERROR_CHARS_MAX: usize = 300;

muster_model::reasons! {
    "setup-pending" fn setup_pending(member: &str) => "{member}: applying the settings through the program's API";
    "setup-failed" fn setup_failed(member: &str, error: &str) => "{member}: cannot apply the settings: {error}";
}

/// The probe for a rendered `setup` template.
///
/// # Errors
/// The steps are invalid.
pub fn probe(rendered: Value, spec: &ServiceSpec) -> Result<ProbeSpec, String> {
    if rendered.to_string().len() > BYTES_MAX {
        return Err(format!("the steps are larger than {} KiB", BYTES_MAX / 1024));
    }
    let ask: SetupAsk = serde_json::from_value(rendered).map_err(|error| error.to_string())?;
    let mut saved = BTreeSet::new();
    ask.token.iter().try_for_each(|token| check_path(&token.path, &saved))?;
    let mut opened = None;
    for step in &ask.steps {
        let checked = check_step(step, &saved).and_then(|()| check_record(step, opened, &saved));
        checked.map_err(|error| format!("step `{}`: {error}", step.name))?;
        saved.extend(step.save.as_deref());
        if let Some(ledger) = ask.ledger.as_deref().filter(|ledger| ledger.after == step.name) {
            check_path(&ledger.path, &saved).map_err(|error| format!("ledger: {error}"))?;
            opened = Some(ledger);
        }
    }
    if ask.ledger.is_some() && opened.is_none() {
        return Err("`ledger.after` must be the name of a step".to_owned());
    }
    Ok(parts::probe(PROBE, EVERY_MS, TIMEOUT_MS, Ask::Setup(SetupAsk { id: id(spec), ..ask })))
}

fn check_step(step: &SetupStep, saved: &BTreeSet<&str>) -> Result<(), String> {
    check_path(&step.find, saved)?;
    step.create.iter().try_for_each(|create| check_path(&create.path, saved))?;
    match &step.update {
        Some(path) => check_path(&path.replace("{id}", "id"), saved),
        None if step.fields.is_empty() => Ok(()),
        None => Err("`fields` needs `update`; put what is set only once into `create.body`".to_owned()),
    }
}

fn check_record(
    step: &SetupStep,
    ledger: Option<&SetupLedger>,
    saved: &BTreeSet<&str>,
) -> Result<(), String> {
    let Some((kind, values)) = step.record.split_first() else { return Ok(()) };
    let ledger = ledger.ok_or("`record` needs a `ledger` whose `after` is an earlier step")?;
    let kind = ledger.types.get(kind).ok_or_else(|| format!("`ledger.types` has no `{kind}`"))?;
    check_path(&format!("/{}", step.record.join("/")).replace("{id}", "id"), saved)
        .map_err(|_| "`record` takes only plain words, `{id}`, and `{NAME}`s that an earlier step saves")?;
    let numbers: Vec<String> = (1..=values.len()).map(|number| number.to_string()).collect();
    let numbers = numbers.iter().map(String::as_str).collect();
    kind.revoke.iter().chain(&kind.restore).try_for_each(|request| check_path(&request.path, &numbers))
}

/// Removes the steps from a member's rendering. Its agent still reports them as done.
pub fn suspend(rendered: &mut Rendered) {
    for probe in &mut rendered.probes {
        if let Ask::Setup(ask) = &mut probe.probe.ask {
            (ask.steps, ask.ledger) = (Vec::new(), None);
        }
    }
}

fn check_path(path: &str, saved: &BTreeSet<&str>) -> Result<(), String> {
    let is_plain =
        |segment: &str| segment.chars().all(|c| c.is_ascii_alphanumeric() || "-._~%@:".contains(c));
    let is_valid = |segment: &str| match segment.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
        Some(name) => saved.contains(name),
        None => is_plain(segment),
    };
    if path.starts_with('/') && path.split('/').all(is_valid) {
        return Ok(());
    }
    Err("a path must begin with `/`, have no query, and use only `{NAME}`s that an earlier step saves"
        .to_owned())
}

fn id(spec: &ServiceSpec) -> String {
    struct Id(String);
    spec.settings.parsed(|| Id(hash_of(&spec.settings))).0.clone()
}

/// Records the result of a member's steps.
pub fn observe(seen: &mut Observed, status: &MemberStatus) {
    if let Some(answer) = parts::answer(status, PROBE).filter(|_| seen.ready) {
        let fact = if answer.ok { DONE } else { ERROR };
        seen.facts.insert(fact.to_owned(), answer.body.chars().take(ERROR_CHARS_MAX).collect());
    }
}

/// Whether a member has completed the newest steps. Services that depend on this one wait for that.
#[must_use]
pub fn is_done(service: &ServiceFacts<'_>) -> bool {
    let newest = id(service.spec);
    service
        .members
        .iter()
        .any(|member| member.seen.as_ref().and_then(|seen| seen.facts.get(DONE)) == Some(&newest))
}

/// The health of a service with `setup`. It is at most degraded until every ready member has completed the newest steps.
#[must_use]
pub fn health(service: &ServiceFacts<'_>, mut health: Health) -> Health {
    let newest = id(service.spec);
    let unfinished = |member: &MemberFacts| {
        let facts = &member.seen.as_ref().filter(|seen| seen.ready)?.facts;
        let title = || parts::title(service, member);
        if let Some(error) = facts.get(ERROR) {
            return Some(setup_failed(&title(), error));
        }
        // A member that waits for its turn in an update still has the steps of its own revision.
        let is_done = facts.get(DONE).is_some_and(|id| *id == newest || member.revision != service.revision);
        (!is_done).then(|| setup_pending(&title()))
    };
    // All members run the same steps against the same data, so one reason says it all.
    if let Some(reason) = service.members.iter().find_map(unfinished) {
        health.reasons.push(reason);
        if health.word == HealthWord::Healthy {
            health.word = HealthWord::Degraded;
        }
    }
    health
}
