//! Which services must refuse to grow because a disk is running out (ADR 58).

use muster_model::ids::{HostId, Name};
use muster_model::observed::{FileSystem, MemberSpace};
use muster_model::reason::Reason;

use super::disk_space::outgrown_hosts;
use super::kind_of;
use crate::kind::parts::MIB;
use crate::kind::restriction::{self, IN_FORCE, Limit, Restriction};
use crate::state::format::FORMAT_6;
use crate::state::{Host, Member, State};

muster_model::reasons! {
    "writes-refused-for-disk" fn writes_refused(hosts: &str) =>
        "it refuses writes because the disk of {hosts} is nearly full; reads and deletions work, and writes resume \
         automatically when there is space";
}

/// How a service refuses to grow, if it can.
#[must_use]
pub fn of_kind(state: &State, name: &Name) -> Option<&'static dyn Restriction> {
    kind_of(state.services.get(name).filter(|_| state.format >= FORMAT_6)?)?.restriction()
}

/// The hosts whose disks make a service refuse writes. Empty if it accepts them.
#[must_use]
pub fn causes(state: &State, name: &Name) -> Vec<HostId> {
    let is_formed = state.services.get(name).is_some_and(|row| row.formed);
    let hosts =
        if is_formed && of_kind(state, name).is_some() { outgrown_hosts(state, name) } else { Vec::new() };
    match hosts.as_slice() {
        [host] if is_fault_of_host(state, name, host) => Vec::new(),
        _ => hosts,
    }
}

/// The limit that a service is under.
#[must_use]
pub fn limit(state: &State, name: &Name) -> Option<Limit> {
    let sizes = causes(state, name).into_iter().map(|host| disk(state, &host).map_or(0, |disk| disk.bytes));
    Some(Limit { allowance: (sizes.min()? / 100 / MIB).clamp(16, 1_024) * MIB })
}

/// Why a service refuses writes.
#[must_use]
pub fn refusal(state: &State, name: &Name) -> Option<Reason> {
    let hosts: Vec<String> = causes(state, name).iter().map(|host| state.host_name(host)).collect();
    let warnings =
        state.members.of(name).filter(|(_, row)| is_current(state, row)).filter_map(|(_, row)| row.seen());
    let mut warnings = warnings.flat_map(|seen| &seen.findings.warnings);
    match hosts.is_empty() {
        true => warnings.find(|warning| restriction::is_not_lifted(warning)).cloned(),
        false => Some(writes_refused(&hosts.join(", "))),
    }
}

/// Whether a service's primary reports that its restriction is in force.
#[must_use]
pub fn is_in_force(state: &State, name: &Name) -> bool {
    let members = state.members.of(name).filter(|(_, row)| is_current(state, row));
    members.filter_map(|(_, row)| row.seen()).any(|seen| seen.facts.contains_key(IN_FORCE))
}

fn is_current(state: &State, member: &Member) -> bool {
    member.is_planned() && state.hosts.get(&member.host).is_some_and(Host::works)
}

/// Whether something else has filled the disk of one host, while two other members are ready and have plenty of space.
/// The service survives the loss of that member, and one host must not stop its writes.
fn is_fault_of_host(state: &State, name: &Name, host: &HostId) -> bool {
    let data = bytes_on(state, name, host);
    // Only this host's sizes are current, so the others are assumed to have grown as much.
    let has_space = |other: &HostId| {
        let growth = data.saturating_sub(bytes_on(state, name, other));
        disk(state, other).is_some_and(|disk| disk.free.saturating_sub(growth) >= disk.bytes / 5)
    };
    let is_sound = |row: &Member| {
        is_current(state, row) && row.seen().is_some_and(|seen| seen.ready) && has_space(&row.host)
    };
    let members = state.members.of(name).map(|(_, row)| row);
    let others: Vec<&Member> = members.filter(|row| row.is_planned() && row.host != *host).collect();
    // An agent marks the member that fills a disk at the reserve, and one that only grows beside the cause at half of it.
    disk(state, host).is_some_and(|disk| data < disk.bytes / 2 && disk.free < disk.reserve / 4 * 3)
        && others.len() >= 2
        && others.into_iter().all(is_sound)
}

/// The size of a service's members on a host.
fn bytes_on(state: &State, name: &Name, host: &HostId) -> u64 {
    let all = state.hosts.get(host).and_then(|row| row.disk.as_ref()).map(|it| &it.report.members);
    let own = all.into_iter().flatten().filter(|it| state.members.of(name).any(|(id, _)| id == it.member));
    own.map(MemberSpace::bytes).sum()
}

/// The file system of a host's volumes.
fn disk<'a>(state: &'a State, host: &HostId) -> Option<&'a FileSystem> {
    state.hosts.get(host)?.disk.as_ref()?.report.file_systems.first()
}
