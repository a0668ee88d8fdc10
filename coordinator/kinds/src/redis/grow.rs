//! Growth from `mode: single` to `mode: replicated`.
//!
//! The founder's term is recorded and written to its data while it still runs alone. An update then re-creates it, and it
//! is promoted like any primary that has restarted. New members have no term, so they are never promoted before they have
//! copied its data.

use muster_model::ids::Name;
use muster_model::observed::TaskOutcome;
use muster_model::plan::Rendered;

use super::need::{Need, Step, commands};
use super::settings::Settings;
use super::term::{self, Term};
use super::{master, reason, render};
use crate::kind::{MemberFacts, ServiceFacts, UpdateStep, growth, parts};

/// See [`growth::SINGLE`].
pub fn is_single(rendered: &Rendered) -> bool {
    let config = rendered.files.iter().find(|file| file.path == render::CONFIG_FILE);
    config.is_some_and(|file| {
        !file.content.contains("\nreplicaof ") && !file.content.contains("\ncluster-enabled ")
    })
}

/// The term was written for the present revision. After an abandoned growth it is written again.
fn is_prepared(service: &ServiceFacts<'_>, founder: &MemberFacts) -> bool {
    growth::note(service, founder) == Some(service.revision.to_string().as_str())
}

/// The next step of a growing service.
pub fn need(
    service: &ServiceFacts<'_>,
    settings: &Settings,
    founder: &MemberFacts,
    answers: &[(String, TaskOutcome)],
) -> Option<Need> {
    if growth::is_single(founder) {
        return prepare(service, founder, answers);
    }
    if !parts::is_ready(founder)
        || !term::is_master(founder)
        || term::reported(founder) != term::recorded(service)
    {
        return master::need(service, settings, answers);
    }
    let step = Step::Record { key: growth::RECORD.to_owned(), value: String::new() };
    Some(Need {
        procedure: growth::PROCEDURE,
        status: growth::complete(&parts::title(service, founder)),
        step,
    })
}

fn prepare(
    service: &ServiceFacts<'_>,
    founder: &MemberFacts,
    answers: &[(String, TaskOutcome)],
) -> Option<Need> {
    if is_prepared(service, founder) || !parts::is_ready(founder) {
        return None;
    }
    let record = |key: &str, value, status| {
        Some(Need { procedure: growth::PROCEDURE, status, step: Step::Record { key: key.to_owned(), value } })
    };
    let recorded = term::recorded(service);
    let Some(term) = recorded.filter(|term| term.member == founder.member) else {
        let term = Term { epoch: recorded.map_or(1, |last| last.epoch + 1), member: founder.member };
        return record(
            term::RECORD,
            term.to_string(),
            reason::choosing_first_primary(&parts::title(service, founder)),
        );
    };
    let label = format!("term {} is written for revision {}", term.epoch, service.revision);
    let is_written = |(given, outcome): &(String, TaskOutcome)| {
        given.split(" @").next() == Some(label.as_str()) && matches!(outcome, TaskOutcome::Done { .. })
    };
    if answers.iter().any(is_written) {
        let value = growth::record(founder, &service.revision.to_string());
        return record(growth::RECORD, value, reason::term_written(term.epoch));
    }
    let task =
        commands(service, founder.member, None, master::write_term_single(Settings::of(service.spec), term));
    Some(Need::task(growth::PROCEDURE, label, reason::writing_term(term.epoch), task))
}

/// The next step of an update while the founder is the only member.
pub fn next_update(service: &ServiceFacts<'_>, founder: &MemberFacts) -> UpdateStep {
    if !growth::is_single(founder) {
        return parts::one_at_a_time(service, |_| Ok(()));
    }
    if !is_prepared(service, founder) && parts::is_ready(founder) {
        return UpdateStep::Wait(reason::awaiting_first_term(&parts::title(service, founder)));
    }
    match growth::may_switch(service, founder) {
        Ok(()) => UpdateStep::Recreate(founder.member),
        Err(why) => UpdateStep::Wait(why),
    }
}

/// The pause and the changes for clients, for `muster plan`.
pub fn costs(name: &Name, settings: &Settings) -> Vec<String> {
    let until = match settings.min_replicas {
        0 => "",
        _ => "; with `min_replicas`, writes are refused until the replicas have copied the data",
    };
    let pause = format!(
        "{name}: growing to `mode: replicated` restarts {name}/1 once: reads and writes stop for about 10 s plus the time to \
         load its data; it stays the primary, and the replicas then copy from it{until}"
    );
    std::iter::once(pause).chain(growth::costs(name, settings.publish.as_ref())).collect()
}
