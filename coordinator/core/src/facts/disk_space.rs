//! Which members fill a disk, and how fast disk usage grows. A fault that a member causes must not move with it.

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::observed::{DiskStop, DiskStopCause, FileSystem, Impairment};
use muster_model::plan::Class;
use muster_model::reason::Reason;
use muster_model::time::Millis;

use super::{jobs, kind_of};
use crate::state::{Forecast, HostDisk, HourlyLows, Member, State};

/// The lengths of the periods whose lows are compared, in hours, each with the time ahead for which its growth is trusted.
pub const PERIODS: [(usize, Millis); 3] =
    [(24, Millis::days(7)), (6, Millis::days(2)), (2, Millis::seconds(12 * 3_600))];

muster_model::reasons! {
    "disk-stop-space" fn no_space() => "stopped because it was filling the disk";
    "disk-stop-inodes" fn no_inodes() => "stopped because it was using up the disk's inodes";
    "disk-stop-limit" fn at_limit() => "stopped at its disk limit";
    "fills-disk" fn fills_disk(member: impl std::fmt::Display) =>
        "{member} ran out of disk space through its own growth, and would do so on another host too";
}

/// The hosts on which a member of the service is outgrowing the disk. The last report of a silent host does not count.
#[must_use]
pub fn outgrown_hosts(state: &State, service: &Name) -> Vec<HostId> {
    let members =
        state.members.of(service).filter(|(id, row)| row.is_planned() && is_outgrowing(state, *id, row));
    let mut hosts: Vec<HostId> = members.map(|(_, row)| row.host.clone()).collect();
    hosts.sort();
    hosts.dedup();
    hosts
}

/// Whether the agent reports that this member of an engine must not grow any further.
#[must_use]
pub fn is_outgrowing(state: &State, id: MemberId, member: &Member) -> bool {
    let host = state.hosts.get(&member.host).filter(|host| host.receives_plans());
    host.and_then(|host| host.disk.as_ref()).is_some_and(|disk| disk.report.outgrowing.contains(&id))
}

/// The stop of a member that would run otherwise. That of a job's finished run does not count.
#[must_use]
pub fn stop_of(state: &State, id: MemberId) -> Option<&DiskStop> {
    state
        .disk_stop(id)
        .filter(|_| state.members.get(&id).is_some_and(|row| row.started))
        .map(|(stop, _)| stop)
}

/// Whether a service has members on this host, and all of them are stopped for disk space.
#[must_use]
pub fn is_stopped_on(state: &State, service: &Name, host: &HostId) -> bool {
    let mut here = state.members.of(service).filter(|(_, row)| row.host == *host).peekable();
    here.peek().is_some() && here.all(|(id, _)| stop_of(state, id).is_some())
}

/// What a stopped member's status says.
#[must_use]
pub fn describe(stop: &DiskStop) -> Reason {
    match stop.cause {
        DiskStopCause::Space => no_space(),
        DiskStopCause::Inodes => no_inodes(),
        DiskStopCause::Limit => at_limit(),
    }
}

/// Checks that a member may be given another host without an operator's request.
///
/// # Errors
/// It was stopped for disk space, or its host is out of service with a disk that it has filled.
pub fn may_move(state: &State, id: MemberId) -> Result<(), Reason> {
    let Some(member) = state.members.get(&id) else { return Ok(()) };
    let impaired = state.hosts.get(&member.host).and_then(|host| host.impaired.as_ref());
    let is_failing = impaired.is_some_and(|it| it.cause == Impairment::DiskFailing);
    let is_cause = class_of(state, member) > Some(Class::Background) && state.disk_stop(id).is_some()
        || is_failing && (has_filled(state, id, member) || is_outgrowing(state, id, member));
    if is_cause { Err(fills_disk(&member.slot)) } else { Ok(()) }
}

/// Whether an app's member was stopped for disk space, or is a main cause of a full disk. The second holds where the
/// disk filled before the agent could stop anything.
#[must_use]
pub fn has_filled(state: &State, id: MemberId, member: &Member) -> bool {
    let Some(disk) = state.hosts.get(&member.host).and_then(|host| host.disk.as_deref()) else {
        return false;
    };
    let is_main_cause = |(file_system, used): (&FileSystem, &HourlyLows)| {
        let bytes = disk.report.members.iter().find(|it| it.member == id).map_or(0, |it| it.bytes());
        // A new member may be measured for the first time when it has grown already.
        let is_new = disk.at.since(member.placed_at) < Millis::seconds(3_600);
        let lows = disk.history.members.get(&id).filter(|_| !is_new);
        let (own, all) =
            (lows.map_or(bytes, |lows| recent(lows, bytes)), recent(used, used_bytes(file_system)));
        is_short(file_system) && own >= (all / 4).max(file_system.bytes / 100)
    };
    class_of(state, member) == Some(Class::App)
        && (state.disk_stop(id).is_some()
            || disk.report.file_systems.iter().zip(&disk.history.used).any(is_main_cause))
}

/// Absent for a job, whose run is not repeated on another host.
fn class_of(state: &State, member: &Member) -> Option<Class> {
    let service = state.services.get(&member.slot.service).filter(|row| jobs::policy(row).is_none());
    Some(kind_of(service?)?.class())
}

/// Whether only the reserve of a file system is left, or less.
#[must_use]
pub const fn is_short(file_system: &FileSystem) -> bool {
    file_system.free <= file_system.reserve
}

#[must_use]
pub const fn used_bytes(file_system: &FileSystem) -> u64 {
    file_system.bytes.saturating_sub(file_system.free)
}

/// The growth to `bytes` within this hour and the one before.
fn recent(lows: &HourlyLows, bytes: u64) -> u64 {
    lows.0.iter().rev().take(2).min().map_or(0, |low| bytes.saturating_sub(low << 20))
}

/// The lasting growth in bytes per day: the smallest rise between the lows of the last four periods of this length. One
/// import causes at most two of those rises, and a sawtooth none. Absent while the history is shorter.
#[must_use]
pub fn growth_over(lows: &HourlyLows, hours: usize) -> Option<u64> {
    lows.0.len().checked_sub(4 * hours)?;
    let low = |period: usize| lows.0.iter().rev().skip(period * hours).take(hours).min().copied();
    let rise = (0..3).filter_map(|period| Some(low(period)?.saturating_sub(low(period + 1)?))).min()?;
    Some((rise << 20).saturating_mul(24) / hours as u64)
}

/// The fastest lasting growth over any of [`PERIODS`], in bytes per day.
#[must_use]
pub fn growth(lows: &HourlyLows) -> Option<u64> {
    PERIODS.iter().filter_map(|(hours, _)| growth_over(lows, *hours)).max()
}

/// The time until only the reserve is left.
#[must_use]
pub fn time_left(file_system: &FileSystem, bytes_per_day: u64) -> Option<Millis> {
    let spare = u128::from(file_system.free.saturating_sub(file_system.reserve));
    let left = (spare * u128::from(Millis::days(1).0)).checked_div(bytes_per_day.into())?;
    Some(Millis(u64::try_from(left).unwrap_or(u64::MAX)))
}

/// The file system at its fullest in the last day, so that a forecast does not follow a daily rotation.
#[must_use]
pub fn at_daily_peak(lows: &HourlyLows, file_system: &FileSystem) -> FileSystem {
    let peak = lows.0.iter().rev().take(24).max().map_or(0, |mib| mib << 20);
    FileSystem { free: file_system.free.min(file_system.bytes.saturating_sub(peak)), ..file_system.clone() }
}

/// The time that a host's stored forecast leaves.
#[must_use]
pub fn full_in(disk: &HostDisk) -> Option<Millis> {
    let Forecast { file_system: index, bytes_per_day, .. } = disk.forecast?;
    time_left(
        &at_daily_peak(disk.history.used.get(index)?, disk.report.file_systems.get(index)?),
        bytes_per_day,
    )
}
