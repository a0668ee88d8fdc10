//! The takeovers that left writes behind. Each is a problem until an operator ends it.

use muster_model::ids::MemberId;
use muster_model::view::{ProblemType, ProblemView};

use crate::describe::kept;
use crate::state::{LeftBehind, State};

pub fn all(state: &State) -> impl Iterator<Item = ProblemView> {
    state.left_behind.iter().map(|(member, row)| one(state, *member, row))
}

/// It has no cause, because the message about a lost host must not cover it, and it outlasts that problem.
fn one(state: &State, member: MemberId, row: &LeftBehind) -> ProblemView {
    let LeftBehind { slot, host_name: host, .. } = row;
    let (service, length) = (&slot.service, row.until.since(row.from));
    let summary =
        format!("{slot} took over without the writes made on host {host} {} ({length})", kept::span(row));
    let dismiss = format!("muster data dismiss {service}");
    let (place, command) = match kept::left_behind_id(state, member, row) {
        Some(id) => (
            format!(
                "they are in the kept data {id}; copy files out of it, or return to it with `muster data restore {id}`"
            ),
            format!("muster data files {id}"),
        ),
        None if state.members.contains_key(&member) => {
            (format!("they can be read when host {host} is back"), format!("muster data ls {service}"))
        }
        None if state.hosts.contains_key(&row.host) => {
            (format!("host {host} has not reported any data with them"), format!("muster data ls {service}"))
        }
        None => (format!("host {host} was removed with them"), dismiss.clone()),
    };
    ProblemView {
        id: format!("left-behind/{service}/{member}"),
        urgent: true,
        since: Some(row.until),
        details: vec![place, format!("`{dismiss}` ends this problem, and deletes nothing")],
        ..ProblemView::new(ProblemType::WritesLeftBehind, "left-behind", service.as_str(), summary, command)
    }
}
