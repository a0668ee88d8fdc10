//! Growth from `mode: single` to Galera: checks the tables, stops the founder, gives its volume a Galera position, and
//! bootstraps the cluster from it.
//!
//! The cluster UUID is the identity that the database has had from its creation, so its agent sees the same system id.
//! New members are placed afterwards, and join by SST like those of any scale-up.

use muster_model::ids::Name;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Rendered, TaskKind};
use muster_model::reason::Reason;
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde::Deserialize;

use super::settings::Settings;
use super::{cold_start, reason, render};
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, growth, parts};

const SCRIPT: &str = include_str!("grow.py");
/// The stored labels of the two tasks.
const CHECK: &str = "check";
const CONVERT: &str = "convert";
const TIMEOUT_MS: u64 = 300_000;
const ATTEMPTS_MAX: usize = 3;

/// The tables that Galera does not replicate safely, formatted for display.
#[derive(Deserialize)]
struct Tables {
    /// Tables whose engine is not InnoDB.
    engines: String,
    /// Tables without a primary key.
    keyless: String,
}

/// See [`growth::SINGLE`].
pub fn is_single(rendered: &Rendered) -> bool {
    rendered.files.iter().all(|file| file.path != render::PEERS_FILE)
}

pub fn due(service: &ServiceFacts<'_>, founder: &MemberFacts) -> Option<Procedure> {
    (!growth::is_single(founder) || growth::may_switch(service, founder).is_ok()).then(|| Procedure {
        name: growth::PROCEDURE.to_owned(),
        why: format!("bootstrapping a Galera cluster from the data of {}", parts::title(service, founder)),
        can_wait: false,
        arguments: Default::default(),
    })
}

pub fn proceed(service: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    match (growth::founder(service), service.members.first().filter(|_| service.slots > 1)) {
        (Some(founder), _) if growth::is_single(founder) && founder.started => {
            leave_single(service, founder, answers)
        }
        (Some(founder), _) => bootstrap(service, founder, answers),
        (None, Some(first)) => ProcedureStep::Done(growth::complete(&parts::title(service, first))),
        (None, None) => ProcedureStep::Done(growth::abandoned()),
    }
}

/// Stops the founder and gives it its new rendering, once its tables are fit for Galera.
fn leave_single(
    service: &ServiceFacts<'_>,
    founder: &MemberFacts,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    if let Err(why) = growth::may_switch(service, founder) {
        return ProcedureStep::Wait(why);
    }
    let member = parts::title(service, founder);
    let Some(tables) =
        succeeded(answers, CHECK).and_then(|answer| serde_json::from_str::<Tables>(answer).ok())
    else {
        let what = TaskKind::Exec { argv: script(&[CHECK]) };
        return attempt(service, founder, answers, (CHECK, what), reason::checking_tables(&member));
    };
    if let Some(question) = objection(service.name, &tables).filter(|question| !question.is_answered(answers))
    {
        return question;
    }
    // A member is ready only with a system id.
    let uuid = founder.seen.as_ref().and_then(|seen| seen.system_id.as_deref()).unwrap_or_default();
    if growth::note(service, founder) != Some(uuid) {
        return ProcedureStep::Record {
            key: growth::RECORD.to_owned(),
            value: growth::record(founder, uuid),
        };
    }
    ProcedureStep::Renew(founder.member)
}

fn objection(service: &Name, tables: &Tables) -> Option<ProcedureStep> {
    let unchanged = "the server is unchanged and keeps serving; to give up, apply `mode: single` again";
    if !tables.engines.is_empty() {
        let keyless = match tables.keyless.as_str() {
            "" => String::new(),
            keyless => format!(", and add a primary key to {keyless}"),
        };
        return Some(ProcedureStep::NeedsOperator {
            reason: reason::tables_not_replicated(service, &tables.engines),
            remedy: format!(
                "{unchanged}; otherwise convert each with `ALTER TABLE ... ENGINE=InnoDB`{keyless}"
            ),
            confirms: false,
        });
    }
    (!tables.keyless.is_empty()).then(|| ProcedureStep::NeedsOperator {
        reason: reason::tables_without_key(service, &tables.keyless),
        remedy: format!("{unchanged}; otherwise add primary keys, or accept these tables as they are"),
        confirms: true,
    })
}

/// Converts the founder's volume, and starts it. Each run of the procedure converts once, because the permission to
/// bootstrap is used up by a start.
fn bootstrap(
    service: &ServiceFacts<'_>,
    founder: &MemberFacts,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let unready = || parts::why_not_ready(service, founder);
    if founder.started && parts::is_ready(founder) {
        return ProcedureStep::Record { key: growth::RECORD.to_owned(), value: String::new() };
    }
    if !founder.host_up {
        return ProcedureStep::Wait(unready());
    }
    if succeeded(answers, CONVERT).is_some() {
        return match founder.started {
            false => ProcedureStep::Start(vec![founder.member]),
            true if founder.missing || cold_start::is_stuck(service, founder) => {
                ProcedureStep::Failed(reason::bootstrap_failed(&unready()))
            }
            true => ProcedureStep::Wait(unready()),
        };
    }
    if !founder.current {
        return ProcedureStep::Renew(founder.member);
    }
    // Once it is stopped, it is rendered for the newest revision at once.
    if !founder.stopped || growth::is_single(founder) || founder.revision != service.revision {
        return ProcedureStep::Stop(vec![founder.member]);
    }
    let command = script(&[CONVERT, growth::note(service, founder).unwrap_or_default()]);
    let what = TaskKind::OneShot { image: None, command, apart: false };
    attempt(service, founder, answers, (CONVERT, what), reason::converting(&parts::title(service, founder)))
}

fn script(arguments: &[&str]) -> Vec<String> {
    ["python3", "-B", "-c", SCRIPT].iter().chain(arguments).map(|word| (*word).to_owned()).collect()
}

fn succeeded<'a>(answers: &'a [(String, TaskOutcome)], label: &str) -> Option<&'a str> {
    match answers.iter().rfind(|(given, _)| given == label)? {
        (_, TaskOutcome::Done { answer }) => Some(answer),
        _ => None,
    }
}

/// Runs a task, or pauses after repeated failures.
fn attempt(
    service: &ServiceFacts<'_>,
    founder: &MemberFacts,
    answers: &[(String, TaskOutcome)],
    (label, what): (&str, TaskKind),
    status: Reason,
) -> ProcedureStep {
    let outcomes: Vec<&TaskOutcome> =
        answers.iter().filter(|(given, _)| given == label).map(|(_, outcome)| outcome).collect();
    if outcomes.len() < ATTEMPTS_MAX {
        let task = TaskDraft { member: founder.member, guard: None, what, timeout_ms: TIMEOUT_MS };
        return ProcedureStep::Task { label: label.to_owned(), status, task: Box::new(task) };
    }
    let error = match outcomes.last() {
        Some(TaskOutcome::Failed { why } | TaskOutcome::Refused { why }) => why.trim(),
        _ => "no result was reported",
    };
    ProcedureStep::NeedsOperator {
        reason: reason::growth_step_failed(&status, error),
        remedy: format!(
            "to give up, apply `mode: single` again, and {} serves as before; otherwise fix the cause",
            service.name
        ),
        confirms: false,
    }
}

/// The pause and the changes for clients, for `muster plan`.
pub fn costs(name: &Name, settings: &Settings) -> Vec<String> {
    let pause = format!(
        "{name}: growing to Galera restarts {name}/1 once: reads and writes stop for about 10 s; it bootstraps the cluster, \
         and the new members then copy its data one at a time (SST)"
    );
    let tables = format!(
        "{name}: the tables are checked before the restart; the growth pauses and names any that is not InnoDB or has no \
         primary key"
    );
    [pause, tables].into_iter().chain(growth::costs(name, settings.publish.as_ref())).collect()
}
