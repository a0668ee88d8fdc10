//! The warnings of members, which a service's page, the problems and the metrics show.

use muster_model::ids::Name;
use muster_model::reason::Reason;

use crate::facts::jobs;
use crate::state::{Member, State};

/// Those of one service. A job has none, because its result says why it failed.
pub fn of<'a>(state: &'a State, name: &'a Name) -> impl Iterator<Item = (&'a Member, &'a Reason)> {
    let runs = state.services.get(name).is_some_and(|row| jobs::policy(row).is_none());
    let members =
        state.members.of(name).map(|(_, row)| row).filter(move |row| runs && row.started && row.is_planned());
    members
        .flat_map(|row| row.observed.iter().flat_map(|seen| &seen.findings.warnings).map(move |it| (row, it)))
}

/// One line for each warning of one service.
pub fn lines<'a>(state: &'a State, name: &'a Name) -> impl Iterator<Item = String> {
    let of_members = of(state, name).map(|(member, warning)| line(state, member, warning));
    of_members.chain(abandoned_statements(state, name)).chain(crate::images::holders::shortage(state, name))
}

/// What a failed job or deploy of an app has left running.
pub fn abandoned_statements<'a>(state: &'a State, app: &'a Name) -> impl Iterator<Item = String> {
    let remaining = state.statements.get(app).into_iter().flat_map(|row| row.remaining.iter().flatten());
    remaining.map(move |why| format!("a job or deploy of {app} was stopped, but {why}"))
}

pub fn line(state: &State, member: &Member, warning: &Reason) -> String {
    format!("{} on {}: {warning}", member.slot, state.host_name(&member.host))
}
