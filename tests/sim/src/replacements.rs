//! The invariant that no operation keeps a lost member from being replaced.
//!
//! It compares the leader's decisions with those for the same state without the operation, so it needs no timing assumptions
//! and no rules of its own for when a replacement is safe.

use muster_core::facts::{layout_of, policy_of};
use muster_core::reconcile;
use muster_core::state::command::{Act, CommandKind};
use muster_core::state::{Member, Operation, Phase, State, Step};
use muster_model::time::Timestamp;

/// Checks every open operation whose services have a member on a host that is down.
///
/// # Errors
/// A member would be replaced without the operation, and none is with it.
pub fn check(state: &State, now: Timestamp) -> Result<(), String> {
    for (id, operation) in state.operations.iter().filter(|(_, it)| it.outcome.is_none()) {
        let is_due = |member: &Member| {
            state.root(&member.slot.service) == state.root(&operation.service)
                && is_lost(state, member)
                && !may_wait(state, operation, member)
        };
        if !state.members.values().any(is_due) {
            continue;
        }
        let mut without = state.clone();
        without.operations.remove(id);
        // Replacements compete for capacity, so any of them counts as progress.
        if let Some(member) = replaced(&without, &["retire"], now).into_iter().find(|member| is_due(member))
            && replaced(state, &["retire", "operate"], now).is_empty()
        {
            let kind = operation.kind.name();
            return Err(format!(
                "operation {id} ({kind}) keeps the lost {} from being replaced",
                member.slot
            ));
        }
    }
    Ok(())
}

/// Whether it fills a slot that is still wanted, on a host that is down. Sidecars follow their owners.
fn is_lost(state: &State, member: &Member) -> bool {
    let name = &member.slot.service;
    let service = state.services.get(name).filter(|row| row.removing.is_none() && !policy_of(row).sidecar);
    member.phase == Phase::Active
        && state.hosts.get(&member.host).is_some_and(|host| !host.is_up())
        && service
            .and_then(|row| layout_of(name, row))
            .is_some_and(|it| it.indexes().contains(&member.slot.index))
}

/// The exceptions: the operation has stopped members on purpose, or the member has data and a step with a deadline is changing
/// the roles or members of its cluster.
fn may_wait(state: &State, operation: &Operation, member: &Member) -> bool {
    let name = &member.slot.service;
    let layout = state.services.get(name).and_then(|row| layout_of(name, row));
    let is_changing = operation.needs_operator.is_none()
        && match &operation.step {
            Step::Procedure { procedure, .. } => !procedure.can_wait,
            Step::Switching { .. } => true,
            _ => {
                operation.kind.name() == "replace"
                    && operation.todo.iter().any(|id| state.members.get(id) == Some(member))
            }
        };
    let mut family = state.family(state.root(name)).flat_map(|(name, _)| state.members.of(name));
    operation.kind.swaps_data()
        || family.any(|(_, row)| row.parked)
        || is_changing && layout.is_some_and(|layout| layout.has_data)
}

/// The members on hosts that are down which these reconcilers retire, or fence off in order to retire them.
fn replaced<'a>(state: &'a State, reconcilers: &[&str], now: Timestamp) -> Vec<&'a Member> {
    let chosen = reconcile::ALL.iter().filter(|(name, _)| reconcilers.contains(name));
    let acts =
        chosen.flat_map(|(_, reconciler)| reconciler.look(state, now)).flat_map(|command| {
            match command.what {
                CommandKind::Service { acts, .. } => acts,
                CommandKind::Advance(advance) => {
                    advance.acts.into_iter().flat_map(|(_, acts)| acts).collect()
                }
                _ => Vec::new(),
            }
        });
    let members = acts.filter_map(|act| match act {
        Act::Retire { member, .. } | Act::RetireToReserve { member, .. } | Act::ShutOut { member } => {
            state.members.get(&member)
        }
        _ => None,
    });
    members.filter(|member| state.hosts.get(&member.host).is_some_and(|host| !host.is_up())).collect()
}
