//! How often a standby is really updated, and when a lease can cut a member off (ADR 50).

use muster_model::capabilities::FREQUENT_COPIES;
use muster_model::ids::{HostId, MemberId, Name};
use muster_model::plan::CopySchedule;
use muster_model::spec::Span;

use super::copies::{Group, is_usable};
use super::policy_of;
use crate::state::{Member, State};

/// Whether a host's plan may use [`FREQUENT_COPIES`].
#[must_use]
pub fn takes_patches(state: &State, host: &HostId) -> bool {
    state.hosts.get(host).is_some_and(|host| FREQUENT_COPIES.is_available(state.format, &host.facts))
}

/// Whether that holds for a member's host, and for its copy's.
#[must_use]
pub fn sends_patches(state: &State, member: &Member) -> bool {
    takes_patches(state, &member.host) && member.copy.iter().all(|copy| takes_patches(state, &copy.host))
}

/// The schedule of a member's standby. An older agent scans the volumes in each pass, so it gets no short interval.
#[must_use]
pub fn schedule(state: &State, member: &Member) -> Option<CopySchedule> {
    let schedule = policy_of(state.services.get(&member.slot.service)?).standby?.schedule;
    let every =
        if sends_patches(state, member) { schedule.every } else { schedule.every.max(CopySchedule::SLOW) };
    Some(CopySchedule { every, ..schedule })
}

/// Sentences on the leases of a service's members: those that one lost host ends, and the others.
#[must_use]
pub fn lease_lines(state: &State, name: &Name) -> (Vec<String>, Vec<String>) {
    let (mut single, mut others) = (Vec::new(), Vec::new());
    for (id, member) in state.members_of(name).into_values() {
        let Some((grantors, term)) = lease_of(state, id, member) else { continue };
        let (slot, host) = (&member.slot, |id| state.host_name(id));
        let grantors = match grantors[..] {
            [] => continue,
            [only] => {
                single.push(format!(
                    "losing host {} cuts {slot} off from the network until the coordinators end its lease, which no \
                     other host renews; add a third host",
                    host(only)
                ));
                format!("host {}, which renews its lease", host(only))
            }
            [first, second] => format!("both {} and {}, which renew its lease", host(first), host(second)),
            _ => "both hosts that renew its lease".to_owned(),
        };
        others.push(format!(
            "{slot} is cut off from the network if its host loses contact with {grantors}, for more than {term}, as in \
             an outage of the mesh; `failover: manual` needs no lease"
        ));
    }
    (single, others)
}

/// The grantors and the term of a member's lease. Those of an app are predicted until it has one.
fn lease_of<'a>(state: &'a State, id: MemberId, member: &'a Member) -> Option<(Vec<&'a HostId>, Span)> {
    if let Some(lease) = &member.lease {
        let is_primary = state.services.get(&member.slot.service)?.primaries.includes(member.slot.index);
        return is_primary.then(|| (lease.grantors.iter().collect(), Span(lease.term)));
    }
    let group = Group::of(state, id).filter(|it| it.standby().is_some_and(|it| it.automatic))?;
    let grantors = match group.copies().find_map(|copy| copy.lease.as_ref()) {
        Some(lease) => lease.grantors.iter().collect(),
        None => state.hosts.keys().filter(|id| *id != group.host && is_usable(state, id)).collect(),
    };
    Some((grantors, Span(state.spec()?.detection.down_after())))
}
