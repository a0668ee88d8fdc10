//! Builds the facts that decisions read: the state as seen through one service and its kind.

pub mod backends;
pub mod backups;
pub mod capabilities;
pub mod clones;
pub mod comparisons;
pub mod copies;
pub mod disk_space;
pub mod drill;
pub mod drill_schedule;
pub mod entry;
pub(crate) mod fences;
pub(crate) mod fencing;
pub mod growth;
pub mod holds;
pub mod impaired;
pub mod jobs;
pub mod leases;
pub mod per_host;
pub mod prerequisites;
mod reason;
pub mod references;
pub mod rehearsal;
pub mod restore;
pub mod restored_disk;
pub mod restriction;
pub mod revisions;
pub mod secrets;
pub mod served;
pub mod settings;
pub mod soak;
pub mod standby;
pub mod superseded;
pub mod survivability;
pub mod upgrade;

use crate::kind::Policy;
use std::collections::BTreeMap;

use crate::facts::fencing::unconfirmed_host;
use crate::kind::tls::{self, Tls};
use crate::kind::{Kind, Layout, MemberFacts, Peer, ServiceFacts, ShutOut, rotate};
use crate::kinds;
use crate::state::{Member, OperationKind, Phase, Service, State};
use muster_model::ids::{MemberId, Name, Revision};
use muster_model::spec::ReceiverSpec;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::Scheduling;

/// Window in which several hosts going down count as one event.
const MASS_FAILURE_WINDOW: Millis = Millis::seconds(60);

/// `None` if this version does not know the service's kind, as after a downgrade.
#[must_use]
pub fn kind_of(service: &Service) -> Option<&'static dyn Kind> {
    kinds::kind(service.spec.kind.as_str())
}

/// The policy of a service; the default if this version does not know its kind.
#[must_use]
pub fn policy_of(service: &Service) -> Policy {
    kind_of(service).map_or(Policy::DEFAULT, |kind| kind.policy(&service.spec))
}

/// The slots, networks and resources that a service needs.
#[must_use]
pub fn layout_of(name: &Name, service: &Service) -> Option<Layout> {
    Some(kind_of(service)?.layout(name, &service.spec))
}

/// Like [`layout_of`], with the slots that a service with one member per host has now.
#[must_use]
pub fn placed_layout(state: &State, name: &Name) -> Option<Layout> {
    let service = state.services.get(name)?;
    let mut layout = layout_of(name, service)?;
    if policy_of(service).per_host {
        layout.numbers = per_host::slots(state, name, service).into_keys().collect();
        layout.slots = u32::try_from(layout.numbers.len()).unwrap_or(u32::MAX);
    }
    Some(layout)
}

/// The view of a service that its kind decides on.
#[must_use]
pub fn service_facts<'a>(state: &'a State, name: &'a Name, now: Timestamp) -> Option<ServiceFacts<'a>> {
    let service = state.services.get(name)?;
    let layout = placed_layout(state, name)?;
    let members = state.members_of(name);
    let children = state.children(name).filter_map(|(child, row)| {
        let role = row.parent.as_ref()?.role.clone();
        Some((role, service_facts(state, child, now)?))
    });
    let outgoing = state.members.of(name).filter(|(_, member)| member.phase == Phase::Outgoing);
    let owner = service.parent.as_ref().map(|parent| state.members_of(&parent.owner)).unwrap_or_default();
    Some(ServiceFacts {
        name,
        spec: &service.spec,
        revision: service.revision,
        slots: layout.slots,
        per_host: policy_of(service).per_host,
        members: members.values().map(|(id, member)| member_facts(state, *id, member, now)).collect(),
        outgoing: outgoing.map(|(id, member)| member_facts(state, id, member, now)).collect(),
        children: children.collect(),
        owner_members: owner.values().map(|(id, member)| member_facts(state, *id, member, now)).collect(),
        formed: service.formed,
        records: &service.records,
        secrets: &state.secrets,
        hosts_up: state.hosts.values().filter(|host| host.works()).count(),
        now,
    })
}

fn member_facts(state: &State, id: MemberId, member: &Member, now: Timestamp) -> MemberFacts {
    let host = state.hosts.get(&member.host);
    let host_up = host.is_some_and(|host| host.works());
    let was_primary =
        state.services.get(&member.slot.service).is_some_and(|it| it.primaries.includes(member.slot.index));
    MemberFacts {
        slot: member.slot.index,
        member: id,
        host: member.host.clone(),
        host_name: host.map_or_else(|| member.slot.service.clone(), |host| host.name.clone()),
        host_up,
        host_since: host.map_or(now, |host| host.since),
        scheduling: host.map_or(Scheduling::Open, |host| host.scheduling),
        addresses: member.addresses.iter().map(|a| (a.network.clone(), a.address)).collect(),
        joins_existing: member.joins_existing,
        seen_since: member.observed_at,
        first_seen: member.last_start.map_or(member.observed_at, |start| start.first_seen),
        runs_since: member
            .last_start
            .map_or(member.observed_at, |start| start.first_seen.max(start.counts_from)),
        started: member.started,
        revision: member.rendering.as_ref().map_or(Revision(0), |r| r.revision),
        current: member.pending.is_none() && member.rendering.is_some() && member.refused().is_none(),
        variant: variant(state, member),
        seen: member.seen().filter(|_| host_up).cloned(),
        stopped: host_up && member.is_halted(),
        missing: host_up && member.is_missing(),
        had_data: member.has_data,
        lost: host_up && member.has_lost_data(),
        fenced: fences::is_held(state, id, member),
        leased: leases::is_leased(state, member),
        was_primary,
        awaited_until: holds::awaited_until(state, &member.host).filter(|_| was_primary),
        kept: host_up && member.is_kept(),
        create_error: create_error(member).filter(|_| host_up).cloned().unwrap_or_default(),
        shut_out: member
            .shut_out
            .map(|since| ShutOut { since, by_all: unconfirmed_host(state, id, member).is_none() }),
    }
}

/// Why the agent cannot create the member's planned container, whether or not an older one exists.
fn create_error(member: &Member) -> Option<&String> {
    let is_due = member.started && member.seen().is_none() && member.is_observed_under_current_plan();
    let last = member.observed.as_ref().filter(|last| is_due && !last.stopped)?;
    Some(if last.running { &last.successor } else { &last.detail })
}

/// The member's configuration variant. While its agent refuses to stop it, the container differs from the rendering, so the
/// container's hash is used.
fn variant(state: &State, member: &Member) -> String {
    if let Some(seen) = member.observed.as_ref().filter(|_| member.refused().is_some()) {
        return seen.container_hash.clone();
    }
    let kind = state.services.get(&member.slot.service).and_then(kind_of);
    let rendering = member.rendering.as_ref();
    kind.zip(rendering).map(|(kind, rendering)| kind.variant(&rendering.rendered)).unwrap_or_default()
}

/// Placed members of a service as their peers see them.
#[must_use]
pub fn peers_of(state: &State, service: &Name) -> Vec<Peer> {
    state.members_of(service).values().filter_map(|(id, member)| peer(state, *id, member)).collect()
}

/// Like [`peers_of`], plus the members that keep running until their replacements serve.
#[must_use]
pub fn peers_and_outgoing(state: &State, service: &Name) -> Vec<Peer> {
    let outgoing = state.members.of(service).filter(|(_, member)| member.phase == Phase::Outgoing);
    let outgoing = outgoing.filter_map(|(id, member)| peer(state, id, member));
    peers_of(state, service).into_iter().chain(outgoing).collect()
}

/// A member as its peers see it; absent if its host is not known.
#[must_use]
pub fn peer(state: &State, id: MemberId, member: &Member) -> Option<Peer> {
    Some(Peer {
        slot: member.slot.index,
        member: id,
        host: state.hosts.get(&member.host)?.name.clone(),
        addresses: member.addresses.iter().map(|a| (a.network.clone(), a.address)).collect(),
        tls: member.rendering.as_ref().is_some_and(|r| r.rendered.files.iter().any(|f| f.path == tls::FILE)),
    })
}

/// A service's family without the [auxiliary](Policy::auxiliary) services, which nothing may wait for.
pub fn serving_family<'a>(state: &'a State, name: &'a Name) -> impl Iterator<Item = (&'a Name, &'a Service)> {
    state.family(name).filter(move |(other, row)| *other == name || !policy_of(row).auxiliary)
}

/// Placed members of a service's children, by role. Auxiliary and one-off ones are no input of any rendering.
#[must_use]
pub fn child_peers(state: &State, service: &Name) -> BTreeMap<Name, Vec<Peer>> {
    state
        .children(service)
        .filter(|(_, row)| !policy_of(row).auxiliary && !jobs::is_one_off(row))
        .filter_map(|(name, row)| Some((row.parent.as_ref()?.role.clone(), peers_of(state, name))))
        .collect()
}

/// The missing secrets that the coordinator has to generate.
#[must_use]
pub fn needed_secrets(state: &State) -> Vec<String> {
    let wanted = state.services.iter().filter(|(_, service)| service.removing.is_none());
    let mut names: Vec<String> =
        wanted.flat_map(|(name, service)| missing_secrets(state, name, service)).collect();
    names.extend(state.operations.values().filter(|op| op.outcome.is_none()).flat_map(|operation| {
        let OperationKind::Procedure(procedure) = &operation.kind else { return Vec::new() };
        rotate::next_values_needed(procedure, &state.secrets)
    }));
    names.extend(secrets::to_generate(state).chain(backups::missing_image_key(state)));
    names.sort();
    names.dedup();
    names
}

/// The names of the secrets that a service's current spec needs.
pub fn secrets_of(name: &Name, service: &Service) -> impl Iterator<Item = String> + use<> {
    let kind = kind_of(service);
    let needs = kind.map(|kind| kind.secrets(name, &service.spec)).unwrap_or_default();
    let shown = kind.filter(|kind| kind.policy(&service.spec).tls != Tls::None).map(|_| tls::secret(name));
    needs.into_iter().map(|need| need.name).chain(shown)
}

fn missing_secrets(state: &State, name: &Name, service: &Service) -> impl Iterator<Item = String> {
    secrets_of(name, service).filter(|name| !state.secrets.contains_key(name))
}

/// Whether the secrets of a service group, and of the services that it uses, exist.
#[must_use]
pub fn has_secrets(state: &State, name: &Name) -> bool {
    let has = |name: &Name, service: &Service| missing_secrets(state, name, service).next().is_none();
    let uses = state.services.get(name).and_then(|s| Some(kind_of(s)?.uses(&s.spec))).unwrap_or_default();
    serving_family(state, name).all(|(name, service)| has(name, service))
        && secrets::missing_at_startup(state, name).is_empty()
        && uses.iter().all(|used| state.services.get(used).is_none_or(|service| has(used, service)))
}

/// The reason for the mass-failure hold, if it is active. After many hosts fail together, nothing is retired or replaced.
#[must_use]
pub fn mass_failure_hold(state: &State) -> Option<String> {
    let allowed = (state.hosts.len() / 3).max(1);
    let mut down: Vec<Timestamp> = state
        .hosts
        .values()
        .filter(|host| !host.is_up() && host.boot.is_some() && !host.resting)
        .map(|host| host.since)
        .filter(|since| state.brake_released.is_none_or(|released| *since > released))
        .collect();
    down.sort();
    let together = |first: &Timestamp| {
        down.iter().filter(|t| **t >= *first && t.since(*first) <= MASS_FAILURE_WINDOW).count()
    };
    let most = down.iter().map(together).max().unwrap_or(0);
    (most > allowed).then(|| {
        format!(
            "{most} hosts went down within a minute (mass-failure hold): no member is retired or replaced until they return; if they are \
             permanently lost, run `muster host release-hold`"
        )
    })
}

/// The receivers in use. The rehearsal of a recovery has none, because it would speak for the real platform.
pub fn receivers(state: &State) -> impl Iterator<Item = (&Name, &ReceiverSpec)> {
    state.spec().filter(|_| !entry::is_rehearsal(state)).into_iter().flat_map(|spec| &spec.notify)
}

/// Whether a slot may be filled. An exclusive slot requires that its previous member has stopped, or that an operator has
/// confirmed its loss.
#[must_use]
pub fn slot_is_clear(state: &State, service: &Name, slot: u32, layout: &Layout) -> bool {
    let mut in_slot = state.members.of(service).filter(|(_, m)| m.slot.index == slot);
    in_slot.all(|(_, m)| match m.phase {
        Phase::Active => false,
        Phase::Incoming | Phase::Outgoing => !layout.exclusive,
        Phase::Retiring { lost, .. } => lost || !layout.exclusive,
    })
}
