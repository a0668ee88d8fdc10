//! The operation `upgrade`: a backup, a rehearsal on a restored copy, and then the new major version.
//!
//! The old data is only ever read. Until the swap, a failure or a cancellation ends the operation and the old members start
//! again, so no step here pauses for an operator.

mod pause;
mod reason;

use std::sync::Arc;

use muster_model::backup::{BackupError, OrderReport, Source, Target};
use muster_model::reason::Reason;
use muster_model::time::Millis;
use serde_json::{Value, json};

use super::reason::step::{cancelled, service_gone};
use super::step::Turn;
use super::swap::workers::{self, Progress};
use crate::facts::upgrade::{self, UpgradePath};
use crate::state::command::{Act, Advance};
use crate::state::{
    BackupChange, Outcome, REHEARSAL, Rehearsal, Step, UPGRADE_IMAGE, UpgradeSpec, UpgradeStep,
};

/// The next step, up to the swap.
pub fn upgrade(turn: &Turn<'_>, request: &UpgradeSpec) -> Option<Advance> {
    let (name, step) = (&turn.operation.service, upgrade::step(turn.operation));
    if let Some(UpgradeStep::Resume { primary, why }) = step {
        return pause::resume(turn, *primary, why);
    }
    if turn.operation.cancel {
        return Some(abandon(turn, &cancelled()));
    }
    // The spec can change while the operation runs.
    let service = turn.state.services.get(name).ok_or_else(service_gone);
    let next = service
        .and_then(|service| upgrade::checked_path(turn.state, name, service, &request.to))
        .and_then(|path| match step {
            None => Ok(Some(request_backup(turn, &path))),
            Some(UpgradeStep::Backup) => await_backup(turn),
            Some(UpgradeStep::Rehearse { .. }) => rehearse(turn, request, &path),
            Some(UpgradeStep::Prepare { primary }) => pause::prepare(turn, &path, *primary),
            Some(UpgradeStep::Stop { primary }) => pause::stop(turn, *primary),
            Some(UpgradeStep::Convert { primary }) => pause::convert(turn, &path, *primary),
            Some(UpgradeStep::Resume { .. }) => Ok(None),
        });
    match next {
        Ok(Some(Advance { needs_operator: Some(paused), .. })) => Some(abandon(turn, &paused.reason)),
        Ok(next) => next,
        Err(why) => Some(abandon(turn, &why)),
    }
}

fn abandon(turn: &Turn<'_>, why: &Reason) -> Advance {
    workers::discard(turn, pause::begin_resume(turn, why).unwrap_or_else(|| end_unchanged(turn, why)))
}

/// The end of an operation lets the members that it stopped start again.
fn end_unchanged(turn: &Turn<'_>, why: &Reason) -> Advance {
    let outcome = if turn.operation.cancel { Outcome::Cancelled } else { Outcome::Failed };
    turn.end(outcome, reason::abandoned(why))
}

fn enter(turn: &Turn<'_>, step: UpgradeStep, status: Reason) -> Advance {
    turn.to(Step::Upgrade(step), None, status)
}

/// The operation's result so far, with one more field.
fn result_with(turn: &Turn<'_>, key: &str, value: Value) -> Value {
    let mut fields = turn.operation.result.as_ref().and_then(Value::as_object).cloned().unwrap_or_default();
    fields.insert(key.to_owned(), value);
    Value::Object(fields)
}

fn failed(step: &str, error: &BackupError) -> Reason {
    let hint = if error.hint.is_empty() { String::new() } else { format!("; {}", error.hint) };
    reason::work_failed(step, &error.code, &error.message, &hint)
}

fn request_backup(turn: &Turn<'_>, path: &UpgradePath) -> Advance {
    let result = Some(json!({ "from": path.from.name, "to": path.to.name }));
    let next = Advance { result, ..enter(turn, UpgradeStep::Backup, reason::backing_up()) };
    next.with_acts(&turn.operation.service, vec![Act::Backup(BackupChange::Request { full: false })])
}

/// The scheduler of backups has its own time limits.
fn await_backup(turn: &Turn<'_>) -> Result<Option<Advance>, Reason> {
    let service = &turn.operation.service;
    let row = turn.state.backups.get(service).ok_or_else(reason::backup_missing)?;
    if row.is_pending() {
        return Ok(None);
    }
    if let Some(error) = row.failure() {
        return Err(failed("backup", error));
    }
    let is_new = row.attempt.as_ref().is_some_and(|attempt| attempt.at >= turn.operation.started);
    let backup = row.last.as_ref().filter(|_| is_new).ok_or_else(reason::backup_missing)?;
    let source = Source {
        service: service.clone(),
        lineage: backup.lineage.clone(),
        backup: Some(backup.id.clone()),
        target: Target::Backup,
    };
    let next = enter(turn, UpgradeStep::Rehearse { source }, reason::rehearsing(&backup.id));
    Ok(Some(Advance { result: Some(result_with(turn, "backup", backup.id.as_str().into())), ..next }))
}

fn rehearse(turn: &Turn<'_>, request: &UpgradeSpec, path: &UpgradePath) -> Result<Option<Advance>, Reason> {
    let report: Box<OrderReport> = match workers::run(turn, upgrade::first_order(turn.operation), None) {
        Progress::Pending(next) => return Ok(next),
        Progress::Failed(error) => return Err(failed("rehearsal", &error)),
        Progress::Done(report) => report,
    };
    let upgrade_ms = report.upgrade_ms.unwrap_or_default();
    let bytes = report.backup.as_ref().map_or(0, |backup| backup.bytes);
    let record = json!(Rehearsal { to: request.to.clone(), upgrade_ms, bytes }).to_string();
    let mut acts = vec![Act::Record { key: REHEARSAL.to_owned(), value: record }];
    let status = reason::rehearsed(Millis(upgrade_ms));
    let next = if request.rehearse {
        turn.end(Outcome::Done, status)
    } else if path.is_rolling() {
        acts.extend([
            Act::Backup(BackupChange::CloseLineage),
            Act::Record { key: UPGRADE_IMAGE.to_owned(), value: path.to.image.to_owned() },
            Act::Upgrade { spec: Arc::new(path.spec.clone()) },
        ]);
        turn.end(Outcome::Done, reason::rolls_out(path.to.name))
    } else {
        enter(turn, UpgradeStep::Prepare { primary: None }, status)
    };
    let next = Advance { result: Some(result_with(turn, "rehearsal_ms", upgrade_ms.into())), ..next };
    Ok(Some(workers::discard(turn, next.with_acts(&turn.operation.service, acts))))
}
