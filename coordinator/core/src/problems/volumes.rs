//! The problems of the standby copies of volumes, and of takeovers.

use muster_model::time::Timestamp;
use muster_model::view::{ProblemType, StandbyView};

use super::check::{Found, Platform, checks};
use super::hosts;
use crate::describe::{kept, standby};
use crate::facts::copies::Group;
use crate::facts::mass_failure_hold;
use crate::state::{Host, LeftBehind, State};

/// The host of a member that is unavailable, and why its standby does not take over.
fn blocked<'a>(state: &'a State, view: &StandbyView, now: Timestamp) -> Option<(&'a Host, String)> {
    let (id, _) = state.members_of(&view.slot.service).remove(&view.slot.index)?;
    let group = Group::of(state, id).filter(Group::is_unavailable)?;
    let host = state.hosts.get(group.host).filter(|host| !host.resting)?;
    let why = match group.is_armed(host.lost_at.unwrap_or(now)) {
        _ if host.is_up() => "a volume is lost".to_owned(),
        _ if host.lost_at.is_none() && host.impaired.is_none() => return None,
        armed => armed.err().map(|why| why.to_string()).or_else(|| mass_failure_hold(state))?,
    };
    Some((host, why))
}

checks!(
    fn standby(&Platform { state, view, now, .. }: &Platform<'_>, found: &mut Found) {
        for service in &view.services {
            let (name, Some(copy)) = (&service.name, service.standby.iter().find(|copy| copy.stale)) else {
                continue;
            };
            let is_target =
                |host: &&Host| copy.host.as_deref() == Some(host.name.as_str()) && hosts::has_failed(host);
            let summary = format!("the standby copy of {} is outdated", copy.slot);
            found
                .problem(ProblemType::StandbyStale, name, summary, format!("muster status {name}"))
                .since(copy.as_of)
                .details([standby::line(copy, now)])
                .cause(
                    hosts::lost_by(state, name)
                        .or_else(|| state.hosts.values().find(is_target))
                        .map(hosts::id),
                );
        }
    }

    /// The next command is not the takeover itself, which is safe only after the check that the details name.
    fn takeover(&Platform { state, view, now, .. }: &Platform<'_>, found: &mut Found) {
        for copy in view.services.iter().flat_map(|service| &service.standby) {
            let Some((as_of, (host, why))) = copy.as_of.zip(blocked(state, copy, now)) else { continue };
            let (slot, name, age) = (&copy.slot, &copy.slot.service, now.since(as_of));
            let remedy = format!(
                "to start from the copy of {age} ago, make sure that it is not running on {}, and run \
                 `muster service replace {slot} --confirm-lost`",
                host.name
            );
            found
                .problem(
                    ProblemType::RepairDeferred,
                    name,
                    format!("{slot} does not fail over automatically"),
                    format!("muster status {name}"),
                )
                .id(format!("takeover/{slot}"))
                .urgent(true)
                .details([why, remedy])
                .cause(hosts::has_failed(host).then(|| hosts::id(host)));
        }
    }

    /// It has no cause, because the message about a lost host must not cover it, and it lasts until an operator ends it.
    fn left_behind(Platform { state, .. }: &Platform<'_>, found: &mut Found) {
        for (member, row) in &state.left_behind {
            let LeftBehind { slot, host_name: host, .. } = row;
            let (service, length) = (&slot.service, row.until.since(row.from));
            let summary = format!(
                "{slot} took over without the writes made on host {host} {} ({length})",
                kept::span(row)
            );
            let (dismiss, list) =
                (format!("muster data dismiss {service}"), format!("muster data ls {service}"));
            let (place, command) = match kept::left_behind_id(state, *member, row) {
                Some(id) => (
                    format!(
                        "they are in the kept data {id}; copy files out of it, or return to it with `muster data restore {id}`"
                    ),
                    format!("muster data files {id}"),
                ),
                None if state.members.contains_key(member) => {
                    (format!("they can be read when host {host} is back"), list)
                }
                None if state.hosts.contains_key(&row.host) => {
                    (format!("host {host} has not reported any data with them"), list)
                }
                None => (format!("host {host} was removed with them"), dismiss.clone()),
            };
            found
                .problem(ProblemType::WritesLeftBehind, service, summary, command)
                .id(format!("left-behind/{service}/{member}"))
                .urgent(true)
                .since(row.until)
                .details([place, format!("`{dismiss}` ends this problem, and deletes nothing")]);
        }
    }
);
