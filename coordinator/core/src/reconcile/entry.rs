//! Chooses the hosts that a gateway's DNS records or floating address lead to (ADR 51).

use std::collections::{BTreeMap, BTreeSet};

use muster_model::capabilities::ENTRY_POINTS;
use muster_model::ids::{HostId, Name};
use muster_model::plan::FLOATING_ADDRESS_FAILED;
use muster_model::time::{Millis, Timestamp};

use super::operations::step::Turn;
use crate::facts::backends::serves;
use crate::facts::entry::EntryPoint;
use crate::kinds::gateway::UNPROBED;
use crate::state::command::{Advance, Command};
use crate::state::{Entry, Member, OperationKind, Outcome, Silence, State, Step};

/// A host that failed gets clients again after it has been healthy for this long.
const PROBATION: Millis = Millis::seconds(60);
const MOVE_WITHIN: Millis = Millis::seconds(90);

muster_model::reasons! {
    "entry-not-floating" fn not_floating(gateway: &Name) => "{gateway} has no floating address that this platform may move";
    "entry-no-candidate" fn no_candidate(gateway: &Name) => "{gateway} has no such member that is ready for the address";
    "entry-moving" fn moving(host: &str) => "moving the floating address to {host}";
    "entry-moved" fn moved(host: &str) => "the floating address is on {host}";
    "entry-not-moved" fn not_moved(host: &str, error: &str) => "the floating address has not reached {host}: {error}";
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Condition {
    Ready,
    /// Its agent is silent or has restarted, which says nothing about the gateway.
    Unknown,
    /// It is starting, or is being stopped on purpose.
    Absent,
    Failed,
}

fn condition(state: &State, point: &EntryPoint<'_>, member: &Member) -> Condition {
    let Some(host) = state.hosts.get(&member.host) else { return Condition::Absent };
    let is_capable = match point.floating() {
        Some(_) => {
            ENTRY_POINTS.is_supported_by(&host.facts)
                && host.conditions.iter().all(|it| it.code != FLOATING_ADDRESS_FAILED)
        }
        None => point.public_address(&member.host).is_some(),
    };
    if member.drain.is_some() || host.resting || !member.started || !is_capable {
        Condition::Absent
    } else if serves(state, member) {
        Condition::Ready
    } else if host.impaired.is_some() || !host.is_up() && host.silence == Some(Silence::Lost) {
        Condition::Failed
    } else if !host.is_up() || member.observed.as_ref().is_none_or(|seen| seen.facts.contains_key(UNPROBED)) {
        Condition::Unknown
    } else {
        Condition::Failed
    }
}

/// At most one command per gateway.
pub fn entry(state: &State, now: Timestamp) -> Vec<Command> {
    EntryPoint::all(state)
        .filter_map(|point| point.command(|entry| decide(state, &point, entry, now)))
        .collect()
}

fn decide(state: &State, point: &EntryPoint<'_>, entry: &mut Entry, now: Timestamp) {
    if point.managed().is_none() {
        (entry.hosts, entry.probation) = Default::default();
        return;
    }
    let conditions: BTreeMap<&HostId, Condition> =
        point.members().map(|row| (&row.host, condition(state, point, row))).collect();
    let probation = conditions.iter().filter_map(|(host, condition)| {
        let healthy_since = match (condition, entry.probation.get(*host)) {
            (Condition::Failed, _) if entry.hosts.contains(*host) => None,
            (Condition::Ready, since) => Some(since?.unwrap_or(now)),
            (_, since) => since.map(|_| None)?,
        };
        healthy_since
            .is_none_or(|since| now.since(since) < PROBATION)
            .then(|| ((*host).clone(), healthy_since))
    });
    entry.probation = probation.collect();
    let ready = || conditions.iter().filter(|(_, it)| **it == Condition::Ready).map(|(host, _)| *host);
    let kept = entry
        .hosts
        .iter()
        .filter(|host| matches!(conditions.get(host), Some(Condition::Ready | Condition::Unknown)));
    let mut hosts: Vec<&HostId> =
        kept.chain(ready().filter(|host| !entry.probation.contains_key(*host))).collect();
    if hosts.is_empty() {
        // With no ready member at all, the present hosts stay: resolvers would cache an empty answer.
        hosts = if ready().next().is_some() { ready().collect() } else { entry.hosts.iter().collect() };
    }
    // Only a preference: the check may be wrong, and a host that has the address keeps it.
    hosts.sort_by_key(|host| !entry.hosts.contains(*host) && entry.unfit.contains_key(*host));
    let most = if point.floating().is_some() { 1 } else { usize::MAX };
    entry.hosts = hosts.into_iter().take(most).cloned().collect();
}

/// Chooses another holder after the provider has repeatedly refused `host`. That one is on probation, which limits the rate of
/// attempts if the provider refuses all. An operator's choice stays until its operation has failed.
pub fn pass_over(state: &State, gateway: &Name, host: &HostId) -> Option<Command> {
    let point = EntryPoint::of(state, gateway)?;
    let is_requested =
        state.holder(gateway).is_some_and(|(_, it)| matches!(it.kind, OperationKind::Switchover { .. }));
    let Entry { hosts, assigned, probation, unfit, .. } = point.entry;
    (hosts.contains(host) && assigned.as_ref() != Some(host) && !is_requested).then_some(())?;
    let ready =
        point.members().filter(|row| condition(state, &point, row) == Condition::Ready).map(|row| &row.host);
    let next = ready
        .filter(|other| {
            *other != host && (assigned.as_ref() == Some(other) || !probation.contains_key(*other))
        })
        .min_by_key(|other| (assigned.as_ref() != Some(other), unfit.contains_key(*other)))?;
    point.command(|entry| {
        entry.probation.insert(host.clone(), None);
        entry.hosts = BTreeSet::from([next.clone()]);
    })
}

/// The operation `switchover` of a gateway, which moves its floating address. `todo` holds the chosen member.
pub fn switchover(turn: &Turn<'_>, point: &EntryPoint<'_>, to: Option<u32>) -> Option<Advance> {
    let (state, chosen) = (turn.state, turn.operation.todo.first());
    let found = state.members_of(point.name).into_values().find(|(id, row)| {
        let is_wanted =
            to.map_or_else(|| !point.entry.hosts.contains(&row.host), |slot| slot == row.slot.index);
        chosen.map_or(is_wanted, |chosen| chosen == id) && condition(state, point, row) == Condition::Ready
    });
    let Some((id, member)) = found.filter(|_| point.floating().is_some()) else {
        return Some(turn.end(Outcome::Failed, no_candidate(point.name)));
    };
    let host = state.host_name(&member.host);
    if let Some(act) = point.act(|entry| entry.hosts = BTreeSet::from([member.host.clone()])) {
        let next = turn.to(Step::Choose, None, moving(&host)).with_acts(point.name, vec![act]);
        return Some(Advance { todo: Some(vec![id]), ..next });
    }
    if point.is_in_effect() {
        return Some(turn.end(Outcome::Done, moved(&host)));
    }
    if turn.now.since(turn.operation.started) >= MOVE_WITHIN {
        return Some(
            turn.end(Outcome::Failed, not_moved(&host, point.problem().unwrap_or("no confirmation in time"))),
        );
    }
    turn.show(&point.problem().map_or_else(|| moving(&host), |error| not_moved(&host, error)))
}
