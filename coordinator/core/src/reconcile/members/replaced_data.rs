//! Deletes the directory of a database member after its planned replacement (ADR 60).

use muster_model::ids::MemberId;
use muster_model::plan::Purge;
use muster_model::time::Timestamp;

use crate::facts::{kind_of, service_facts};
use crate::state::command::{Command, CommandKind};
use crate::state::{Host, Operation, Outcome, State};

pub fn replaced_data(state: &State, now: Timestamp) -> Vec<Command> {
    let done = state.operations.values().filter(|it| matches!(it.outcome, Some((_, Outcome::Done))));
    done.filter_map(|operation| discard(state, operation, operation.in_sync?, now)).collect()
}

fn discard(state: &State, operation: &Operation, old: MemberId, now: Timestamp) -> Option<Command> {
    let (host, found) = state.hosts.iter().filter(|(_, host)| host.is_up()).find_map(|(id, host)| {
        Some((id, host.facts.quarantine.iter().find(|found| found.member == old && !found.foreign)?))
    })?;
    let is_purged = state.purges.get(host).is_some_and(|all| all.iter().any(|it| it.selects(found)));
    let is_free = !is_purged && !state.needs_directory(host, found) && !state.members.contains_key(&old);
    let purge = Purge { member: old, since: Some(found.since) };
    (is_free && peers_have_its_data(state, operation, now) == Some(true))
        .then(|| Command::internal(CommandKind::DiscardDirectory { host: host.clone(), purge }))
}

/// Whether every slot is in sync, and all members but the successor have run since before the replacement. None of them can
/// then have been restored, emptied or bootstrapped.
fn peers_have_its_data(state: &State, operation: &Operation, now: Timestamp) -> Option<bool> {
    let facts = service_facts(state, &operation.service, now)?;
    let kind = kind_of(state.services.get(facts.name)?)?;
    let layout = kind.layout(facts.name, facts.spec);
    // The streams of NATS can have a single replica, and its members are exclusive.
    let is_replicated = !kind.policy(facts.spec).independent_members && !layout.exclusive;
    let rows = || facts.members.iter().filter_map(|member| state.members.get(&member.member));
    let is_in_sync = rows().all(|row| {
        row.seen().is_some_and(|seen| seen.ready && seen.caught_up)
            && state.hosts.get(&row.host).is_some_and(Host::works)
            && !state.suspects.contains(&row.host)
    });
    let earlier =
        rows().filter(|row| row.last_start.is_some_and(|start| start.first_seen < operation.started));
    Some(
        is_replicated
            && is_in_sync
            && rows().count() == facts.slots as usize
            && earlier.count() + 1 == rows().count(),
    )
}
