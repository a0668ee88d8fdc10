//! Keeps services that share volumes on one host.
//!
//! A borrower mounts a volume of an owner, and runs wherever that owner's member runs. Owners are placed first, on a
//! host that their borrowers can use too.

use std::collections::BTreeSet;

use muster_model::ids::{HostId, Name, Slot};
use muster_model::view::Scheduling;

use crate::facts::{kind_of, layout_of};
use crate::state::{Member, Phase, Service, State};

/// The services whose volumes this one mounts.
#[must_use]
pub fn owners(service: &Service) -> Vec<Name> {
    kind_of(service).map(|kind| kind.volume_owners(&service.spec)).unwrap_or_default()
}

/// The first of `owners` that has no member on this host.
#[must_use]
pub fn absent_owner<'a>(state: &State, owners: &'a [Name], host: &HostId) -> Option<&'a Name> {
    owners.iter().find(|owner| state.members_of(owner).values().all(|(_, member)| member.host != *host))
}

/// Whether a member is rendered with a volume of a member that was retired.
#[must_use]
pub fn mounts_retired(state: &State, member: &Member) -> bool {
    let mut mounted = member.rendering.iter().flat_map(|it| &it.rendered.options.shared_volumes);
    mounted.any(|volume| state.members.get(&volume.owner).is_none_or(|owner| owner.phase != Phase::Active))
}

/// The other services that must run on the same host as this one, because they share volumes directly or indirectly.
/// Child services are left out: they follow their parent.
#[must_use]
pub fn companions<'a>(state: &'a State, service: &Name) -> Vec<(&'a Name, &'a Service)> {
    let written = || state.services.iter().filter(|(_, row)| row.parent.is_none() && row.removing.is_none());
    let pairs: Vec<(&Name, Name)> =
        written().flat_map(|(name, row)| owners(row).into_iter().map(move |owner| (name, owner))).collect();
    let mut group = BTreeSet::from([service]);
    while let Some((borrower, owner)) = pairs.iter().find(|(a, b)| group.contains(a) != group.contains(b)) {
        group.extend([*borrower, owner]);
    }
    written().filter(|(name, _)| *name != service && group.contains(name)).collect()
}

/// The slot and host of a companion that cannot move because it has data, on a host that takes new members.
#[must_use]
pub fn anchor<'a>(state: &'a State, companions: &[(&Name, &Service)]) -> Option<(&'a Slot, &'a HostId)> {
    let is_open = |id: &HostId| {
        state.hosts.get(id).is_some_and(|host| host.is_up() && host.scheduling == Scheduling::Open)
    };
    let fixed = companions.iter().filter(|(name, row)| layout_of(name, row).is_some_and(|it| it.has_data));
    let mut members = fixed.flat_map(|(name, _)| state.members_of(name).into_values());
    members.find(|(_, member)| is_open(&member.host)).map(|(_, member)| (&member.slot, &member.host))
}

/// The members that have volumes of their own, and are on another host than a service whose volumes they mount.
pub fn separated<'a>(state: &'a State, service: &Name) -> Vec<(&'a Member, Name)> {
    let Some(row) = state.services.get(service) else { return Vec::new() };
    let mut owners = owners(row);
    owners.retain(|owner| !state.members_of(owner).is_empty());
    if owners.is_empty() || layout_of(service, row).is_none_or(|layout| !layout.has_data) {
        return Vec::new();
    }
    let members = state.members_of(service).into_values();
    members
        .filter_map(|(_, member)| Some((member, absent_owner(state, &owners, &member.host)?.clone())))
        .collect()
}
