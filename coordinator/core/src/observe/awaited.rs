//! Tracks which hosts have not reported to the present leader. What is stored about their members can be of any age.

use std::collections::BTreeSet;

use muster_model::ids::HostId;

use crate::state::command::{Command, CommandKind};
use crate::state::format::FORMAT_5;
use crate::state::{AwaitedReports, State};

/// The hosts with stored observations that no report has confirmed in this Raft term.
#[must_use]
pub fn hosts(state: &State, term: u64) -> BTreeSet<HostId> {
    let is_awaited = |id: &&HostId| {
        (state.awaited.term != term || state.awaited.hosts.contains(*id))
            && state.members_on(id).any(|(_, member)| member.observed.is_some())
    };
    state.hosts.keys().filter(|_| state.format >= FORMAT_5).filter(is_awaited).cloned().collect()
}

/// The state from which views are built in this term; absent if that is `state` itself.
#[must_use]
pub fn in_term(state: &State, term: u64) -> Option<State> {
    let hosts = hosts(state, term);
    (hosts != state.awaited.hosts).then(|| State { awaited: AwaitedReports { term, hosts }, ..state.clone() })
}

/// Records progress, if there is any. The state must already contain the reports of the hosts in `reported`.
#[must_use]
pub fn change(state: &State, term: u64, reported: &BTreeSet<HostId>) -> Option<Command> {
    let before = hosts(state, term);
    let hosts: BTreeSet<HostId> = before.difference(reported).cloned().collect();
    let recorded = if state.awaited.term == term { &state.awaited.hosts } else { &before };
    (hosts != *recorded).then(|| Command::internal(CommandKind::AwaitReports(AwaitedReports { term, hosts })))
}
