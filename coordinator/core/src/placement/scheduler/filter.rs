//! The filters of the scheduler: each lets a host pass or says, in words that follow the host's name, why not.

use muster_model::ids::{HostId, Name};
use muster_model::observed::{DISK_FULL, DISK_NEARLY_FULL, FOUND_MEMBERS};
use muster_model::spec::{FailureDomain, PlaceSpec, Size};
use muster_model::view::Scheduling;

use super::{Request, Unfit};
use crate::facts::layout_of;
use crate::kind::{HostPort, Layout};
use crate::state::{Host, Member, Phase};

type Filter = fn(&Request<'_>, &HostId, &Host) -> Result<(), Unfit>;

/// All of them, the cheapest and plainest first.
pub const ALL: &[Filter] =
    &[up, open, adopted, disk, allowed, one_per_host, apart, never_with, zones, memory, cpu, ports];

/// The filters of what members use up on a host, as far as a service asks for more of it than before.
pub fn of_more(before: &Layout, now: &Layout) -> Vec<Filter> {
    let is_new = |port: &HostPort| !before.host_ports.contains(port);
    let filters: [(Filter, bool); 3] = [
        (memory, now.limits.memory_bytes > before.limits.memory_bytes),
        (cpu, now.limits.cpu_millis > before.limits.cpu_millis),
        (ports, now.host_ports.iter().any(is_new)),
    ];
    filters.into_iter().filter(|(_, more)| *more).map(|(filter, _)| filter).collect()
}

/// Memory that stays with the system, the agent and the Docker Engine.
const MEMORY_RESERVED: u64 = 256 << 20;
/// How often the CPU of a host may be promised: a limit is a cap, not a reservation.
const CPU_OVERCOMMIT: u64 = 8;

fn pass_if(fits: bool, why: impl FnOnce() -> String) -> Result<(), Unfit> {
    if fits { Ok(()) } else { Err(Unfit { why: why(), field: None }) }
}

/// The same for what a setting of the service asks for.
fn asked(field: &'static str, fits: bool, why: impl FnOnce() -> String) -> Result<(), Unfit> {
    if fits { Ok(()) } else { Err(Unfit { why: why(), field: Some(field) }) }
}

fn up(_: &Request<'_>, _: &HostId, host: &Host) -> Result<(), Unfit> {
    pass_if(host.is_up(), || "down".to_owned())
}

fn open(_: &Request<'_>, _: &HostId, host: &Host) -> Result<(), Unfit> {
    pass_if(host.scheduling == Scheduling::Open, || format!("{:?}", host.scheduling).to_lowercase())
}

/// Members of a lost platform run on there: something of the same name beside them could take their place.
fn adopted(_: &Request<'_>, _: &HostId, host: &Host) -> Result<(), Unfit> {
    let found = host.conditions.iter().any(|condition| condition.code == FOUND_MEMBERS);
    pass_if(!found, || "with members of another platform".to_owned())?;
    pass_if(host.inventory.is_none(), || "not settled after a recovery".to_owned())
}

/// What runs there stays; it may need the rest.
fn disk(_: &Request<'_>, _: &HostId, host: &Host) -> Result<(), Unfit> {
    let short = |code: &str| code == DISK_NEARLY_FULL || code == DISK_FULL;
    let found = host.conditions.iter().any(|condition| short(&condition.code));
    pass_if(!found, || "with a disk that is nearly full".to_owned())
}

fn allowed(request: &Request<'_>, _: &HostId, host: &Host) -> Result<(), Unfit> {
    not_allowed(&request.row.spec.place, host).map_or(Ok(()), Err)
}

/// Why `place` keeps a service off a host; absent = it does not.
pub fn not_allowed(place: &PlaceSpec, host: &Host) -> Option<Unfit> {
    if !place.hosts.is_empty() && !place.hosts.contains(&host.name) {
        return Some(Unfit { why: "not among `place.hosts`".to_owned(), field: Some("place.hosts") });
    }
    let missing = place.labels.iter().find(|(key, value)| host.labels.get(*key) != Some(*value));
    missing.map(|(key, value)| Unfit {
        why: format!("without label {key}={value}"),
        field: Some("place.labels"),
    })
}

fn one_per_host(request: &Request<'_>, id: &HostId, _: &Host) -> Result<(), Unfit> {
    // Whose slot it is given runs there until it serves.
    let outgoing =
        || request.state.members_on(id).any(|(_, m)| m.is_of(request.service) && m.phase == Phase::Outgoing);
    let shared =
        request.layout.one_per_host && (request.siblings.iter().any(|m| m.host == *id) || outgoing());
    pass_if(!shared, || format!("already with a member of {}", request.service))
}

fn apart(request: &Request<'_>, id: &HostId, _: &Host) -> Result<(), Unfit> {
    let here = request.siblings.iter().filter(|m| m.host == *id);
    let shares = |other: &u32| request.layout.may_share(request.slot, *other, request.row.formed);
    let clash = here.map(|m| m.slot.index).find(|other| !shares(other));
    clash.map_or(Ok(()), |other| pass_if(false, || format!("already with {}/{other}", request.service)))
}

fn never_with(request: &Request<'_>, id: &HostId, _: &Host) -> Result<(), Unfit> {
    let never = &request.layout.never_with;
    // One that is being retired may still run.
    let clash = request.state.members.on(id).map(|(_, m)| m).find(|m| never.contains(&m.slot.service));
    clash.map_or(Ok(()), |other| pass_if(false, || format!("already with {}", other.slot)))
}

fn zones(request: &Request<'_>, _: &HostId, host: &Host) -> Result<(), Unfit> {
    if request.row.spec.place.spread != FailureDomain::Zone {
        return Ok(());
    }
    let zone_of = |id: &HostId| request.state.hosts.get(id).map(|h| h.zone.as_str());
    let shared = request.siblings.iter().any(|m| zone_of(&m.host) == Some(host.zone.as_str()));
    asked("place.spread", !shared, || {
        format!("in zone {}, already with a member of {}", host.zone, request.service)
    })
}

/// What the members take whose containers may exist on the host beside the new one, by their service. Who is in its slot now is gone
/// before it is placed; one that runs on until it serves, or is still being stopped, counts.
fn taken<'a>(request: &'a Request<'_>, id: &'a HostId) -> impl Iterator<Item = (&'a Name, Layout)> {
    let goes_first = move |member: &Member| {
        member.phase == Phase::Active && member.slot.index == request.slot && member.is_of(request.service)
    };
    let others = request.state.members_on(id).map(|(_, member)| member);
    others.filter(move |member| !goes_first(member)).filter_map(move |member| {
        let service = &member.slot.service;
        Some((service, layout_of(service, request.state.services.get(service)?)?))
    })
}

/// Sum of a limit over them.
fn promised(request: &Request<'_>, id: &HostId, amount: impl Fn(&muster_model::plan::Limits) -> u64) -> u64 {
    taken(request, id).map(|(_, layout)| amount(&layout.limits)).sum()
}

fn memory(request: &Request<'_>, id: &HostId, host: &Host) -> Result<(), Unfit> {
    let has = host.facts.memory_bytes;
    pass_if(has > 0, || "without a first report of its size".to_owned())?;
    let wanted = request.layout.limits.memory_bytes;
    let free = has.saturating_sub(MEMORY_RESERVED).saturating_sub(promised(request, id, |l| l.memory_bytes));
    asked("resources.memory", wanted <= free, || {
        format!("short of memory ({} free, {} wanted)", whole(free), whole(wanted))
    })
}

fn whole(bytes: u64) -> Size {
    Size(bytes >> 20 << 20)
}

fn cpu(request: &Request<'_>, id: &HostId, host: &Host) -> Result<(), Unfit> {
    let has = host.facts.cpu_millis * CPU_OVERCOMMIT;
    let used = promised(request, id, |l| u64::from(l.cpu_millis));
    let wanted = u64::from(request.layout.limits.cpu_millis);
    // Docker refuses to create a container whose limit exceeds the number of cores.
    asked("resources.cpus", wanted <= host.facts.cpu_millis, || {
        let cores = |millis: u64| millis as f64 / 1_000.0;
        format!("short of CPU (has {}, one member needs {})", cores(host.facts.cpu_millis), cores(wanted))
    })?;
    asked("resources.cpus", used + wanted <= has, || {
        format!("short of CPU ({used} of {has} thousandths promised)")
    })
}

fn ports(request: &Request<'_>, id: &HostId, _: &Host) -> Result<(), Unfit> {
    let wanted = &request.layout.host_ports;
    let clash = taken(request, id)
        .find_map(|(by, layout)| Some((wanted.iter().find(|port| layout.host_ports.contains(port))?, by)));
    clash.map_or(Ok(()), |(port, by)| asked("ports", false, || format!("with port {port} taken by {by}")))
}
