//! Whether the primary has the users, databases and extensions of the spec, as `converge.py` has recorded it.
//!
//! Until it has, the service is degraded. If the server refuses one, the procedure `declare` pauses with the server's error,
//! which ends a waiting `muster apply`.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::observed::{MemberStatus, TaskOutcome};
use muster_model::plan::{Act, Ask, ProbeSpec, TaskKind};
use muster_model::spec::ServiceSpec;
use muster_model::view::{Health, HealthWord};
use muster_state::model::observed::Observed;
use muster_state::model::procedure::{OPERATOR_CONFIRMATION, Procedure};
use muster_state::state::command::TaskDraft;

use super::defaults_1;
use super::settings::Settings;
use super::{decide, render, scripts};
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

pub const DECLARE: &str = "declare";
/// The probe, and the fact with the id of the input that the script has completed.
const DECLARED: &str = "declared";
/// The fact with what the server refused.
const REFUSED: &str = "declared-refused";
/// The procedure's argument, and the record of the last revision for which it ran.
const REVISION: &str = "declare-revision";
/// PostgreSQL's SQLSTATE `undefined_table`: the script has never run.
const UNDEFINED_TABLE: &str = "42P01";
const QUERY: &str = "SELECT coalesce(max(id), ''), coalesce(max(problems), '') FROM muster.declared";

muster_model::reasons! {
    "postgres-declare-pending" fn pending() => "creating the users, databases and extensions of the spec";
    "postgres-declare-refused" fn refused(error: &str) => "the server does not match the spec: {error}";
    "postgres-declare-done" fn done() => "the server has the users, databases and extensions of the spec";
    "postgres-declare-superseded" fn superseded() => "the spec has changed";
}

/// The probe, for `defaults: 2` and later.
pub fn probe(service: &Name, settings: &Settings) -> Option<ProbeSpec> {
    (!defaults_1::has_base_script_only(settings.defaults))
        .then(|| parts::probe(DECLARED, 2_000, 2_000, Ask::Sql(render::sql(service, QUERY))))
}

/// Records the probe's answer. A server that is too busy to answer changes nothing.
pub fn observe(mut seen: Observed, status: &MemberStatus) -> Observed {
    let Some(answer) = parts::answer(status, DECLARED).filter(|_| seen.writes.is_some()) else { return seen };
    let (id, problems): (String, String) = match serde_json::from_str(&answer.body) {
        Ok(row) if answer.ok => row,
        _ if answer.body.starts_with(UNDEFINED_TABLE) => Default::default(),
        _ => return seen,
    };
    seen.facts.insert(DECLARED.to_owned(), id);
    if !problems.is_empty() {
        seen.facts.insert(REFUSED.to_owned(), problems.replace(char::is_control, " "));
    }
    seen
}

fn id(spec: &ServiceSpec) -> &str {
    struct Id(String);
    let id = || Id(scripts::wanted(Settings::of(spec))["id"].as_str().unwrap_or_default().to_owned());
    &spec.settings.parsed(id).0
}

/// What the primary reports about the newest spec.
enum Report<'a> {
    Pending,
    Refused(&'a MemberFacts, &'a str),
    Done,
}

fn report<'a>(service: &'a ServiceFacts<'_>) -> Option<Report<'a>> {
    let leader = decide::leader(service).filter(|leader| leader.revision == service.revision)?;
    let facts = &leader.seen.as_ref()?.facts;
    let completed = facts.get(DECLARED).filter(|_| !id(service.spec).is_empty())?;
    Some(match facts.get(REFUSED) {
        _ if completed != id(service.spec) => Report::Pending,
        Some(error) => Report::Refused(leader, error),
        None => Report::Done,
    })
}

/// Whether the server has refused something that apps may depend on.
pub fn is_refused(service: &ServiceFacts<'_>) -> bool {
    matches!(report(service), Some(Report::Refused(..)))
}

/// Lowers the health to degraded until the primary has everything that the spec declares.
pub fn health(service: &ServiceFacts<'_>, mut health: Health) -> Health {
    health.reasons.push(match report(service) {
        Some(Report::Pending) => pending(),
        Some(Report::Refused(_, error)) => refused(error),
        Some(Report::Done) | None => return health,
    });
    health.word = health.word.max(HealthWord::Degraded);
    health
}

/// Due once per revision that the server refused, after any pending restarts.
pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    let revision = service.revision.to_string();
    let is_new = service.records.get(REVISION) != Some(&revision);
    let is_due = is_refused(service) && is_new && decide::is_stable(service);
    (is_due && decide::asks_for_restart(service).is_empty()).then(|| Procedure {
        name: DECLARE.to_owned(),
        can_wait: true,
        why: "the server refused a part of the spec".to_owned(),
        arguments: BTreeMap::from([(REVISION.to_owned(), revision)]),
    })
}

/// Pauses until the spec changes, or until a retry succeeds.
pub fn proceed(
    service: &ServiceFacts<'_>,
    procedure: &Procedure,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let revision = service.revision.to_string();
    if procedure.arguments.get(REVISION) != Some(&revision) {
        return ProcedureStep::Done(superseded());
    }
    if service.records.get(REVISION) != Some(&revision) {
        return ProcedureStep::Record { key: REVISION.to_owned(), value: revision };
    }
    match (report(service), answers.last()) {
        (Some(Report::Done), _) => ProcedureStep::Done(done()),
        (Some(Report::Refused(leader, _)), Some((label, _))) if label == OPERATOR_CONFIRMATION => {
            let argv = scripts::COMMAND.into_iter().chain(["--strict"]).map(str::to_owned).collect();
            let what = TaskKind::Act { act: Act::Exec { argv } };
            let task =
                TaskDraft { member: leader.member, guard: None, what, timeout_ms: render::CONVERGE_MS };
            ProcedureStep::Task { label: "retry".to_owned(), status: pending(), task: Box::new(task) }
        }
        (_, Some((label, TaskOutcome::Done { .. }))) if label != OPERATOR_CONFIRMATION => {
            ProcedureStep::Done(done())
        }
        (Some(Report::Refused(_, error)), _) => ProcedureStep::NeedsOperator {
            reason: refused(error),
            remedy: "correct the spec and apply it, or remove the cause on the server".to_owned(),
            confirms: false,
        },
        // The paused operation must not hold the service while its primary is away; the health keeps the error.
        (Some(Report::Pending) | None, _) => ProcedureStep::Failed(pending()),
    }
}
