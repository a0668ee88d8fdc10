//! The scheduler's filters: each accepts a host, or says why it is excluded.

use muster_model::host_mount::HOST_ACCESS_FEATURE;
use muster_model::ids::{HostId, Name, Slot};
use muster_model::observed::{DISK_FULL, DISK_NEARLY_FULL, Encryption, FOUND_MEMBERS};
use muster_model::plan::OPTIONS_FEATURE;
use muster_model::spec::{FailureDomain, PlaceSpec};
use muster_model::view::Scheduling;

use super::{Exclusion, Request};
use crate::facts::{copies, jobs, layout_of, policy_of};
use crate::kind::{Affinity, HostPort, Layout};
use crate::placement::agents::{is_too_old, lacks};
use crate::placement::shared_volumes::{absent_owner, anchor, owners};
use crate::state::{Host, Member, Phase};

type Filter = fn(&Request<'_>, &HostId, &Host) -> Result<(), Exclusion>;

/// All filters, the cheapest and simplest first.
pub const ALL: &[Filter] = &[
    up,
    open,
    adopted,
    disk,
    allowed,
    agent,
    volumes,
    one_per_host,
    apart,
    never_with,
    zones,
    memory,
    cpu,
    ports,
];

/// The filters for the resources of which `now` needs more than `before`.
pub fn of_more(before: &Layout, now: &Layout) -> Vec<Filter> {
    let is_new = |port: &HostPort| !before.host_ports.contains(port);
    let filters: [(Filter, bool); 3] = [
        (memory, now.limits.memory_bytes > before.limits.memory_bytes),
        (cpu, now.limits.cpu_millis > before.limits.cpu_millis),
        (ports, now.host_ports.iter().any(is_new)),
    ];
    filters.into_iter().filter(|(_, more)| *more).map(|(filter, _)| filter).collect()
}

/// The memory reserved for the operating system, the agent and Docker.
pub const MEMORY_RESERVED: u64 = 256 << 20;
/// The factor by which CPU limits may exceed a host's CPUs. A limit is a cap, not a reservation.
const CPU_OVERCOMMIT: u64 = 8;

fn pass_if(fits: bool, why: impl FnOnce() -> Exclusion) -> Result<(), Exclusion> {
    if fits { Ok(()) } else { Err(why()) }
}

/// The member mounts the volumes of its owner's member, so it can run on no other host.
fn is_bound(request: &Request<'_>) -> bool {
    matches!(policy_of(request.row).affinity, Affinity::Bound | Affinity::PlacedAt(_))
}

fn up(_: &Request<'_>, _: &HostId, host: &Host) -> Result<(), Exclusion> {
    pass_if(host.is_up(), || Exclusion::Down)
}

fn open(request: &Request<'_>, _: &HostId, host: &Host) -> Result<(), Exclusion> {
    match host.scheduling {
        Scheduling::Open => Ok(()),
        // It can run only where its volumes are, and they stay: a scheduled job must not stop because of a cordon.
        Scheduling::Cordoned | Scheduling::Draining if !owners(request.row).is_empty() => Ok(()),
        Scheduling::Cordoned | Scheduling::Draining if is_bound(request) => Ok(()),
        Scheduling::Cordoned if policy_of(request.row).per_host => Ok(()),
        Scheduling::Cordoned => Err(Exclusion::Cordoned),
        Scheduling::Draining => Err(Exclusion::Draining),
        Scheduling::Maintenance => Err(Exclusion::Maintenance),
    }
}

/// Excludes hosts that may still run members of a lost platform, which a new member of the same name could displace.
fn adopted(_: &Request<'_>, _: &HostId, host: &Host) -> Result<(), Exclusion> {
    let found = host.conditions.iter().any(|condition| condition.code == FOUND_MEMBERS);
    pass_if(!found, || Exclusion::ForeignMembers)?;
    pass_if(host.inventory.is_none(), || Exclusion::InventoryPending)
}

/// Excludes hosts that are low on disk space, which their existing members may need.
fn disk(request: &Request<'_>, id: &HostId, host: &Host) -> Result<(), Exclusion> {
    // A backup sidecar stores next to nothing, and archives the logs that fill the disk.
    if policy_of(request.row).affinity == Affinity::Bound {
        return Ok(());
    }
    // A job must run beside its app's volumes, or migrates for the version that no longer fills the disk.
    let is_needed_here = |(member, row): (_, &crate::state::Member)| {
        let has_volumes = row.rendering.as_ref().is_some_and(|it| !it.rendered.volumes.is_empty());
        row.host == *id && (has_volumes || request.state.disk_stop(member).is_some())
    };
    let app = jobs::policy(request.row).and(request.row.parent.as_ref());
    if app.is_some_and(|app| request.state.members.of(&app.owner).any(is_needed_here)) {
        return Ok(());
    }
    let short = |code: &str| code == DISK_NEARLY_FULL || code == DISK_FULL;
    let found = host.conditions.iter().any(|condition| short(&condition.code));
    pass_if(!found, || Exclusion::DiskNearlyFull)
}

fn allowed(request: &Request<'_>, id: &HostId, host: &Host) -> Result<(), Exclusion> {
    match not_allowed(&request.row.spec.place, host) {
        _ if is_bound(request) => Ok(()),
        // A member that stays on an unencrypted host still needs its backups and metrics.
        Some(Exclusion::NotEncrypted | Exclusion::EncryptionUnknown)
            if super::beside(request.state, request.row, request.slot) == Some(id) =>
        {
            Ok(())
        }
        why => why.map_or(Ok(()), Err),
    }
}

/// Why the host does not satisfy `place.encrypted`.
pub fn not_encrypted(host: &Host) -> Option<Exclusion> {
    match host.facts.encryption {
        Encryption::Encrypted => None,
        Encryption::NotEncrypted => Some(Exclusion::NotEncrypted),
        Encryption::Unknown => Some(Exclusion::EncryptionUnknown),
    }
}

/// Why `place` excludes a host, if it does.
pub fn not_allowed(place: &PlaceSpec, host: &Host) -> Option<Exclusion> {
    if !place.hosts.is_empty() && !place.hosts.contains(&host.name) {
        return Some(Exclusion::NotListed);
    }
    let missing = place.labels.iter().find(|(key, value)| host.labels.get(*key) != Some(*value));
    let missing =
        missing.map(|(key, value)| Exclusion::MissingLabel { key: key.clone(), value: value.clone() });
    missing.or_else(|| not_encrypted(host).filter(|_| place.encrypted))
}

/// The service's other members show what a new one will need. For its first members, the plan checks the agents.
fn agent(request: &Request<'_>, _: &HostId, host: &Host) -> Result<(), Exclusion> {
    let cannot_run_job = lacks(host, OPTIONS_FEATURE) && jobs::policy(request.row).is_some();
    // Such an agent would get no host plan at all, also for the owner's members.
    let lacks_egress = lacks(host, HOST_ACCESS_FEATURE) && policy_of(request.row).auxiliary;
    let unfit = cannot_run_job
        || lacks_egress
        || lacks(host, muster_model::plan::COMMANDS_FEATURE) && jobs::is_one_off(request.row)
        || request.state.members.of(request.service).any(|(_, member)| is_too_old(host, member));
    pass_if(!unfit, || Exclusion::AgentTooOld)
}

fn volumes(request: &Request<'_>, id: &HostId, host: &Host) -> Result<(), Exclusion> {
    if let Some(parent) = request.row.parent.as_ref().filter(|_| is_bound(request)) {
        let is_here = super::beside(request.state, request.row, request.slot) == Some(id);
        return pass_if(is_here, || Exclusion::WithoutVolumesOf(parent.owner.clone()));
    }
    let owners = owners(request.row);
    let fixed = anchor(request.state, &request.companions).filter(|(_, at)| owners.is_empty() && *at != id);
    if let Some(other) =
        absent_owner(request.state, &owners, id).or_else(|| fixed.map(|(slot, _)| &slot.service))
    {
        return Err(Exclusion::WithoutVolumesOf(other.clone()));
    }
    let mut companions = request.companions.iter().filter(|_| owners.is_empty());
    let refusing = companions.find(|(_, row)| not_allowed(&row.spec.place, host).is_some());
    refusing.map_or(Ok(()), |(name, _)| Err(Exclusion::RefusedBy((*name).clone())))
}

fn one_per_host(request: &Request<'_>, id: &HostId, _: &Host) -> Result<(), Exclusion> {
    // An outgoing member runs until its replacement serves.
    let outgoing =
        || request.state.members_on(id).any(|(_, m)| m.is_of(request.service) && m.phase == Phase::Outgoing);
    let shared =
        request.layout.one_per_host && (request.siblings.iter().any(|m| m.host == *id) || outgoing());
    pass_if(!shared, || Exclusion::HasMemberOf(request.service.clone()))
}

fn apart(request: &Request<'_>, id: &HostId, _: &Host) -> Result<(), Exclusion> {
    let here = request.siblings.iter().filter(|m| m.host == *id);
    let shares = |other: &u32| request.layout.may_share(request.slot, *other, request.row.formed);
    let clash = here.map(|m| m.slot.index).find(|other| !shares(other));
    clash.map_or(Ok(()), |index| Err(Exclusion::HasSlot(Slot { service: request.service.clone(), index })))
}

fn never_with(request: &Request<'_>, id: &HostId, _: &Host) -> Result<(), Exclusion> {
    let never = &request.layout.never_with;
    // A retiring member may still be running.
    let clash = request.state.members.on(id).map(|(_, m)| m).find(|m| never.contains(&m.slot.service));
    clash.map_or(Ok(()), |other| Err(Exclusion::HasSlot(other.slot.clone())))
}

fn zones(request: &Request<'_>, _: &HostId, host: &Host) -> Result<(), Exclusion> {
    if request.row.spec.place.spread != FailureDomain::Zone {
        return Ok(());
    }
    let zone_of = |id: &HostId| request.state.hosts.get(id).map(|h| h.zone.as_str());
    let shared = request.siblings.iter().any(|m| zone_of(&m.host) == Some(host.zone.as_str()));
    pass_if(!shared, || Exclusion::ZoneTaken { zone: host.zone.clone(), service: request.service.clone() })
}

/// The service and layout of each member that uses resources on the host. This includes outgoing and retiring members and
/// standbys, but not the slot's current member, which is removed first.
fn taken<'a>(request: &'a Request<'_>, id: &'a HostId) -> impl Iterator<Item = (&'a Name, Layout)> {
    let goes_first = move |member: &Member| {
        member.phase == Phase::Active && member.slot.index == request.slot && member.is_of(request.service)
    };
    let others =
        request.state.members_on(id).map(|(_, member)| member).chain(copies::expected_on(request.state, id));
    others.filter(move |member| !goes_first(member) && !jobs::is_finished(request.state, member)).filter_map(
        move |member| {
            let service = &member.slot.service;
            let row = request.state.services.get(service)?;
            // A verification must not keep a lost member from being replaced.
            (!policy_of(row).auxiliary || policy_of(request.row).auxiliary).then_some(())?;
            Some((service, layout_of(service, row)?))
        },
    )
}

/// The sum of one resource limit over the host's members.
fn reserved_total(
    request: &Request<'_>,
    id: &HostId,
    amount: impl Fn(&muster_model::plan::Limits) -> u64,
) -> u64 {
    taken(request, id).map(|(_, layout)| amount(&layout.limits)).sum()
}

fn memory(request: &Request<'_>, id: &HostId, host: &Host) -> Result<(), Exclusion> {
    let has = host.facts.memory_bytes;
    pass_if(has > 0, || Exclusion::CapacityUnknown)?;
    // The services that share its volumes can run nowhere else.
    let follow = request
        .companions
        .iter()
        .filter(|(name, _)| request.state.members_on(id).all(|(_, m)| !m.is_of(name)));
    let followers: u64 =
        follow.filter_map(|(name, row)| layout_of(name, row)).map(|it| it.limits.memory_bytes).sum();
    let wanted = request.layout.limits.memory_bytes.saturating_add(followers);
    let free =
        has.saturating_sub(MEMORY_RESERVED).saturating_sub(reserved_total(request, id, |l| l.memory_bytes));
    pass_if(wanted <= free, || Exclusion::Memory { free: whole_mib(free), wanted: whole_mib(wanted) })
}

const fn whole_mib(bytes: u64) -> u64 {
    bytes >> 20 << 20
}

fn cpu(request: &Request<'_>, id: &HostId, host: &Host) -> Result<(), Exclusion> {
    let has = host.facts.cpu_millis * CPU_OVERCOMMIT;
    let used = reserved_total(request, id, |l| u64::from(l.cpu_millis));
    let wanted = u64::from(request.layout.limits.cpu_millis);
    pass_if(wanted <= host.facts.cpu_millis, || Exclusion::TooFewCores {
        millis: host.facts.cpu_millis,
        wanted,
    })?;
    pass_if(used + wanted <= has, || Exclusion::CpuOvercommitted { used, limit: has })
}

fn ports(request: &Request<'_>, id: &HostId, _: &Host) -> Result<(), Exclusion> {
    let wanted = &request.layout.host_ports;
    let clash = taken(request, id)
        .find_map(|(by, layout)| Some((wanted.iter().find(|port| layout.host_ports.contains(port))?, by)));
    clash.map_or(Ok(()), |(port, by)| Err(Exclusion::PortTaken { port: *port, by: by.clone() }))
}
