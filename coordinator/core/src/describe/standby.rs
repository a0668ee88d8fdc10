//! What `plan`, `status` and `whatif` show about the standby copies of volumes.

use muster_model::ids::{HostId, Name};
use muster_model::time::Timestamp;
use muster_model::view::labels::size;
use muster_model::view::{LossView, StandbyView};

use crate::facts::copies::{Group, is_usable};
use crate::facts::{mass_failure_hold, policy_of};
use crate::reconcile::copy_target;
use crate::state::State;

/// One for each member of a service with `standby`.
pub fn views(state: &State, name: &Name, now: Timestamp) -> Vec<StandbyView> {
    let service = state.services.get(name).filter(|service| service.removing.is_none());
    let Some(standby) = service.and_then(|service| policy_of(service).standby) else { return Vec::new() };
    let members = state.members_of(name).into_values().filter(|(_, row)| row.rendering.is_some());
    let views = members.map(|(id, row)| {
        let (group, copy) = (Group::of(state, id), row.copy.as_deref());
        let sent = copy.map(|copy| copy.sent.clone()).unwrap_or_default();
        let problem = match &group {
            None => Some("its host needs a newer agent, or its update is pending".to_owned()),
            Some(group) if copy.is_none() => copy_target(state, group, now).err().map(|why| why.to_string()),
            Some(_) => sent.problem.map(|problem| problem.to_string()),
        };
        StandbyView {
            slot: row.slot.clone(),
            host: copy.map(|copy| state.host_name(&copy.host)),
            as_of: copy.and_then(|copy| copy.as_of),
            stale: now.since(copy.map_or(row.placed_at, |copy| copy.as_of.unwrap_or(copy.since)))
                > standby.max_loss,
            automatic: group.is_some_and(|group| group.is_armed(now).is_ok()),
            bytes: sent.bytes,
            files: sent.files,
            freeze_ms: sent.freeze,
            problem,
        }
    });
    views.collect()
}

/// The age and size of a copy, or why there is none.
pub fn line(view: &StandbyView, now: Timestamp) -> String {
    let copy = match (&view.host, view.as_of) {
        (None, _) => "none".to_owned(),
        (Some(host), None) => format!("the first copy to {host} is not complete"),
        (Some(host), Some(as_of)) => {
            let failover = if view.automatic { "automatic" } else { "manual" };
            format!("on {host}, {} old, {}, {failover} failover", now.since(as_of), size(view.bytes))
        }
    };
    let freeze = view.freeze_ms.map(|freeze| format!(", last freeze {} ms", freeze.0)).unwrap_or_default();
    let problem = view.problem.as_ref().map(|problem| format!("; {problem}")).unwrap_or_default();
    format!("standby of {}: {copy}{freeze}{problem}", view.slot)
}

/// The lines on a service's status page.
pub fn details(state: &State, name: &Name, now: Timestamp) -> Vec<String> {
    let members = state.members_of(name);
    let with_progress = |view: &StandbyView| {
        let progress = members.get(&view.slot.index).and_then(|(_, row)| row.copy.as_ref()?.sent.progress);
        line(view, now) + &progress.map(|progress| format!("; sent {progress}")).unwrap_or_default()
    };
    views(state, name, now).iter().map(with_progress).collect()
}

/// Standbys for which a plan finds no host.
pub fn warnings(after: &State, now: Timestamp) -> Vec<String> {
    let all = after.services.keys().flat_map(|name| views(after, name, now));
    all.filter(|view| view.host.is_none() && view.problem.is_some()).map(|view| line(&view, now)).collect()
}

/// Corrects a prediction for the standbys of the lost members. `after` is the state without the hosts.
pub fn adjust(loss: &mut LossView, after: &State, hosts: &[HostId], has_quorum: bool, now: Timestamp) {
    for (group, standby) in Group::with_standby(after, &loss.service, hosts) {
        let (as_of, target) = match group.has_usable_copy() {
            Ok(as_of) => (as_of, group.target().map(|host| after.host_name(host)).unwrap_or_default()),
            Err(why) => {
                loss.why = why.to_string();
                continue;
            }
        };
        loss.may_lose = format!("the changes to its volumes of the last {}", now.since(as_of));
        match group.is_armed(now) {
            _ if !has_quorum || mass_failure_hold(after).is_some() => {
                "its standby cannot take over after so many failures".clone_into(&mut loss.why);
            }
            Ok(()) if loss.copies > 0 => {
                (loss.writes, loss.reads, loss.moves) = (true, true, true);
                (loss.why, loss.repair) =
                    ("after a failover to its standby".to_owned(), format!("on {target}, at once"));
                loss.may_lose += &format!(" (at most {})", standby.max_loss);
            }
            Ok(()) => {}
            Err(why) => {
                loss.why = why.to_string();
                loss.repair = format!(
                    "on {target}, after `muster service replace {} --confirm-lost`",
                    group.first().1.slot
                );
            }
        }
    }
}

/// Corrects a prediction for the members that survive, but whose lease nobody would renew.
pub fn adjust_for_leases(loss: &mut LossView, after: &State, has_quorum: bool) {
    let up: Vec<HostId> = after.hosts.keys().filter(|id| is_usable(after, id)).cloned().collect();
    let expiring = Group::with_standby(after, &loss.service, &up).into_iter().filter_map(|(group, _)| {
        let mut leases = group.copies().filter_map(|copy| copy.lease.as_ref());
        let lease = leases.find(|lease| lease.grantors.iter().all(|host| !up.contains(host)))?;
        Some(lease.grantors.iter().map(|host| after.host_name(host)).collect::<Vec<_>>().join(" and "))
    });
    let expiring: Vec<String> = expiring.collect();
    let Some(grantors) = expiring.first().filter(|_| loss.reads) else { return };
    let others = loss.copies_left.saturating_sub(u32::try_from(expiring.len()).unwrap_or(u32::MAX));
    let until = if has_quorum {
        "the coordinators replace the lease"
    } else {
        "a renewing host or the quorum returns"
    };
    loss.why = format!("its lease expires without {grantors}, which cuts it off until {until}");
    if has_quorum {
        loss.moves |= others == 0;
    } else {
        (loss.copies_left, loss.writes, loss.reads) = (others, loss.writes && others > 0, others > 0);
    }
}
