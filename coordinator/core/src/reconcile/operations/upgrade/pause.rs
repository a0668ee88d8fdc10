//! The part of a major upgrade in which the service is stopped.
//!
//! The primary stops last, once every other member is confirmed stopped. No member can then have a write that it lacks,
//! and the worker refuses data that was not shut down cleanly.

use std::ops::ControlFlow;
use std::sync::Arc;

use muster_model::ids::{MemberId, Name};
use muster_model::reason::Reason;
use muster_model::time::Millis;
use muster_model::view::KeptReason;

use super::super::step::Turn;
use super::super::swap::workers::{self, Progress};
use super::super::swap::{self, capacity};
use super::{end_unchanged, enter, failed, reason, result_with};
use crate::facts::backups::{self, runners};
use crate::facts::upgrade::{self, UpgradePath};
use crate::kinds;
use crate::model::backup::{Method, RESTORE_ROLE};
use crate::state::command::{Act, Advance};
use crate::state::{Host, Member, State, UpgradeStep};

/// The kinds of the child services through which clients connect.
const FRONT: [&str; 2] = ["haproxy", "pgbouncer"];
/// The longest wait for a healthy service, for one stop, or for the primary to start again.
const STEP_LIMIT: Millis = Millis::seconds(180);

type Next = Result<Option<Advance>, Reason>;

fn member<'a>(turn: &Turn<'a>, id: MemberId) -> Result<&'a Member, Reason> {
    let row = turn.state.members.get(&id).filter(|row| row.is_planned());
    row.ok_or_else(|| reason::without_primary(&turn.operation.service))
}

fn current_primary(turn: &Turn<'_>) -> Option<MemberId> {
    let name = &turn.operation.service;
    let slot = runners::primary(turn.state, name, turn.now)?;
    turn.state.members_of(name).get(&slot).map(|(id, _)| *id)
}

fn method(turn: &Turn<'_>) -> Option<Method> {
    kinds::backup::method(&turn.state.services.get(&turn.operation.service)?.spec)
}

/// Does everything that can fail while the service still serves.
pub fn prepare(turn: &Turn<'_>, path: &UpgradePath, primary: Option<MemberId>) -> Next {
    let (state, name) = (turn.state, &turn.operation.service);
    let settled = upgrade::is_settled(state, name, turn.now);
    let current = settled.and_then(|()| current_primary(turn).ok_or_else(|| reason::without_primary(name)));
    let id = match current {
        Ok(id) => id,
        Err(why) => return Ok(turn.wait(STEP_LIMIT, &why)),
    };
    let row = member(turn, id)?;
    if primary != Some(id) {
        let next = enter(turn, UpgradeStep::Prepare { primary: Some(id) }, reason::preparing(&row.slot));
        return Ok(Some(workers::discard(turn, next)));
    }
    let worker =
        backups::child(state, name, RESTORE_ROLE).and_then(|child| state.members_of(child).remove(&1));
    if worker.is_some_and(|(_, worker)| {
        worker.host == row.host && worker.pending.is_none() && backups::report(worker).is_some()
    }) {
        capacity::check(state, name, Some(&Arc::new(path.spec.clone())), turn.now)?;
        return Ok(Some(enter(turn, UpgradeStep::Stop { primary: id }, reason::pausing())));
    }
    match workers::run(turn, upgrade::first_order(turn.operation) + 1, Some(&row.host)) {
        Progress::Pending(next) => Ok(next),
        Progress::Failed(error) => Err(failed("preparation", &error)),
        Progress::Done(_) => Ok(None),
    }
}

/// The planned members of these services whose stop is not confirmed.
fn unstopped<'a>(state: &'a State, services: &[&'a Name]) -> Vec<(MemberId, &'a Member)> {
    let members = services.iter().flat_map(|name| state.members.of(name));
    members
        .filter(|(_, row)| row.is_planned() && row.rendering.is_some() && !(row.parked && row.is_halted()))
        .collect()
}

/// Stops the proxies, then the other members, then the primary.
pub fn stop(turn: &Turn<'_>, primary: MemberId) -> Next {
    let (state, name) = (turn.state, &turn.operation.service);
    let row = member(turn, primary)?;
    let front = state.children(name).filter(|(_, child)| FRONT.contains(&child.spec.kind.as_str()));
    let proxies = unstopped(state, &front.map(|(child, _)| child).collect::<Vec<_>>());
    let (own, mut others): (Vec<_>, Vec<_>) =
        unstopped(state, &[name]).into_iter().partition(|(id, _)| *id == primary);
    // Galera keeps its quorum only if members leave one at a time.
    if method(turn) == Some(Method::Mariadb) {
        others.truncate(1);
    }
    let Some(group) = [proxies, others, own].into_iter().find(|group| !group.is_empty()) else {
        return Ok(Some(enter(turn, UpgradeStep::Convert { primary }, reason::converting(&row.slot))));
    };
    let waits = group.first().map_or_else(reason::pausing, |(_, first)| reason::stopping(&first.slot));
    let unordered = group.iter().filter(|(_, row)| !row.parked);
    let acts: Vec<_> = unordered
        .map(|(member, row)| (row.slot.service.clone(), vec![Act::Stop { member: *member }]))
        .collect();
    if acts.is_empty() {
        return Ok(turn.wait(STEP_LIMIT, &waits));
    }
    match current_primary(turn) {
        Some(current) if current == primary => {
            Ok(Some(Advance { acts, ..enter(turn, UpgradeStep::Stop { primary }, waits) }))
        }
        Some(_) => Err(reason::primary_changed(&row.slot)),
        None => Ok(turn.wait(STEP_LIMIT, &reason::without_primary(name))),
    }
}

/// Waits for the worker, and hands over to the swap.
pub fn convert(turn: &Turn<'_>, path: &UpgradePath, primary: MemberId) -> Next {
    let host = &member(turn, primary)?.host;
    // The service is stopped, so this does not wait for the host to return.
    if !turn.state.hosts.get(host).is_some_and(Host::is_up) {
        return Err(reason::host_down(&turn.state.host_name(host)));
    }
    let report = match workers::run(turn, upgrade::first_order(turn.operation) + 1, Some(host)) {
        Progress::Pending(next) => return Ok(next),
        Progress::Failed(error) => return Err(failed("upgrade", &error)),
        Progress::Done(report) => report,
    };
    if turn.operation.result.as_ref().is_none_or(|result| result.get("upgrade_ms").is_none()) {
        let mut result = result_with(turn, "upgrade_ms", report.upgrade_ms.unwrap_or_default().into());
        result["checks"] = report.checks.into();
        return Ok(Some(Advance { result: Some(result), deadline: None, ..turn.same() }));
    }
    Ok(match swap::stop::family(turn, &[]) {
        ControlFlow::Break(next) => next,
        ControlFlow::Continue(()) => {
            Some(swap::commit(turn, KeptReason::Upgrade, Some(Arc::new(path.spec.clone()))))
        }
    })
}

/// After a failure: starts PostgreSQL's stopped primary ahead of its standbys, which may lack its last writes. MariaDB's cold
/// start finds the newest member itself.
pub fn begin_resume(turn: &Turn<'_>, why: &Reason) -> Option<Advance> {
    let (UpgradeStep::Stop { primary } | UpgradeStep::Convert { primary }) = upgrade::step(turn.operation)?
    else {
        return None;
    };
    let (state, name) = (turn.state, &turn.operation.service);
    let row = member(turn, *primary)
        .ok()
        .filter(|row| row.parked && state.hosts.get(&row.host).is_some_and(Host::works))?;
    (method(turn) == Some(Method::Postgres)).then_some(())?;
    // Patroni needs its etcd, and clients the proxies.
    let children = state.children(name).flat_map(|(child, _)| state.members.of(child));
    let stopped = children.filter(|(_, row)| row.is_planned() && row.parked).chain([(*primary, row)]);
    let acts = stopped.map(|(member, row)| (row.slot.service.clone(), vec![Act::Start { member }])).collect();
    let step = UpgradeStep::Resume { primary: *primary, why: why.clone() };
    Some(Advance { acts, ..enter(turn, step, reason::resuming(why, &row.slot)) })
}

/// Ends the operation once the primary has its role again, or has had enough time for that.
pub fn resume(turn: &Turn<'_>, primary: MemberId, why: &Reason) -> Option<Advance> {
    let is_back = member(turn, primary)
        .map_or(true, |row| row.is_observed_under_current_plan() && current_primary(turn) == Some(primary));
    (is_back || turn.now.since(turn.operation.step_since) >= STEP_LIMIT).then(|| end_unchanged(turn, why))
}
