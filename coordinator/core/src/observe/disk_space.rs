//! Decides when a host's disk report is stored, and whether its disk will be full within days.
//!
//! Stops and outgrowing members are stored at once. Sizes change all the time, so they wait for [`refresh`].

use muster_model::capabilities::DISK_SPACE;
use muster_model::ids::{HostId, MemberId};
use muster_model::observed::{DiskReport, FileSystem, MemberSpace, OtherSpace, Report};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::DiskGrowth;

use crate::facts::disk_space::{PERIODS, at_daily_peak, growth_over, is_short, time_left, used_bytes};
use crate::state::command::{Command, CommandKind};
use crate::state::format::FORMAT_6;
use crate::state::{Forecast, Host, HostDisk, HourlyLows, State};

/// The shortest time between two entries of a host: for a material change on a disk that has run out, for a material
/// change, for any change, and without one. The last keeps the history and the forecast current.
const WHEN_SHORT: Millis = Millis::seconds(5);
const WHEN_MATERIAL: Millis = Millis::seconds(60);
const WHEN_CHANGED: Millis = Millis::seconds(600);
const ALWAYS: Millis = Millis::seconds(1_800);

const FILE_SYSTEMS_MAX: usize = 2;
const PATH_LEN_MAX: usize = 256;

/// The command for a change that decisions depend on.
pub(super) fn urgent(state: &State, id: &HostId, host: &Host, report: &Report) -> Option<Command> {
    let Some(new) = accepted(state, id, host, report) else {
        // The agent was downgraded, so nothing stays stopped, and the sizes would never change again.
        let is_obsolete = host.disk.is_some() && !DISK_SPACE.is_supported_by(&report.facts);
        return is_obsolete.then(|| command(id, report, None, None));
    };
    let is_same = |old: &DiskReport| old.stopped == new.stopped && old.outgrowing == new.outgrowing;
    let stored = host.disk.as_deref();
    stored.is_none_or(|disk| !is_same(&disk.report)).then(|| {
        let forecast = stored.and_then(|disk| forecast(disk, &new));
        command(id, report, Some(new), forecast)
    })
}

/// The command that stores the present sizes, if that is due.
#[must_use]
pub fn refresh(state: &State, id: &HostId, report: &Report, now: Timestamp) -> Option<Command> {
    let is_present = |host: &&Host| host.receives_plans() && host.boot.as_ref() == Some(&report.boot);
    let host = state.hosts.get(id).filter(is_present)?;
    let disk = host.disk.as_deref().filter(|disk| now.since(disk.at) >= WHEN_SHORT)?;
    let (old, new) = (&disk.report, accepted(state, id, host, report)?);
    let has_run_out = old.file_systems.iter().chain(&new.file_systems).any(is_short);
    let interval = match differs_materially(old, &new) {
        true if has_run_out => WHEN_SHORT,
        true => WHEN_MATERIAL,
        false if growing(old).ne(growing(&new)) => WHEN_MATERIAL,
        false if *old != new => WHEN_CHANGED,
        false => ALWAYS,
    };
    (now.since(disk.at) >= interval).then(|| {
        let forecast = forecast(disk, &new);
        command(id, report, Some(new), forecast)
    })
}

fn command(id: &HostId, report: &Report, disk: Option<DiskReport>, forecast: Option<Forecast>) -> Command {
    let (host, boot) = (id.clone(), report.boot.clone());
    Command::internal(CommandKind::HostDisk { host, boot, report: disk.map(Box::new), forecast })
}

/// The report within bounds, with one entry for each member of the host. A member that a restarted agent has not measured yet
/// keeps its size.
fn accepted(state: &State, id: &HostId, host: &Host, report: &Report) -> Option<DiskReport> {
    let new = report.disk.as_ref().filter(|_| state.format >= FORMAT_6)?;
    let ids = || state.members_on(id).map(|(member, _)| member);
    let known = || new.members.iter().chain(host.disk.iter().flat_map(|disk| &disk.report.members));
    let bounded =
        |it: &FileSystem| FileSystem { path: it.path.chars().take(PATH_LEN_MAX).collect(), ..it.clone() };
    Some(DiskReport {
        file_systems: new.file_systems.iter().take(FILE_SYSTEMS_MAX).map(bounded).collect(),
        members: ids().filter_map(|id| known().find(|it| it.member == id)).cloned().collect(),
        other: new.other,
        stopped: ids().filter_map(|id| new.stopped.iter().find(|it| it.member == id)).cloned().collect(),
        outgrowing: ids().filter(|id| new.outgrowing.contains(id)).collect(),
    })
}

fn growing(report: &DiskReport) -> impl Iterator<Item = MemberId> {
    report.members.iter().filter(|it| it.rate >= DiskGrowth::FAST).map(|it| it.member)
}

/// Whether other members are measured, or any size differs by a hundredth of the smallest file system.
fn differs_materially(old: &DiskReport, new: &DiskReport) -> bool {
    let sizes = |report: &DiskReport| {
        let OtherSpace { kept, copies, images, foreign } = report.other;
        let free = report.file_systems.iter().map(|it| it.free);
        Vec::from_iter(
            free.chain(report.members.iter().map(MemberSpace::bytes)).chain([kept, copies, images, foreign]),
        )
    };
    let step = new.file_systems.iter().map(|it| it.bytes / 100).min().unwrap_or(u64::MAX).max(1);
    old.members.iter().map(|it| it.member).ne(new.members.iter().map(|it| it.member))
        || old.file_systems.len() != new.file_systems.len()
        || sizes(old).into_iter().zip(sizes(new)).any(|(old, new)| old.abs_diff(new) >= step)
}

/// The growth that fills a file system first, if it does so soon. A forecast ends only at twice the time at which it begins.
fn forecast(disk: &HostDisk, new: &DiskReport) -> Option<Forecast> {
    let all = new.file_systems.iter().zip(&disk.history.used).enumerate();
    let found = all.flat_map(|(index, (file_system, lows))| {
        let open = disk.forecast.filter(|it| it.file_system == index);
        // The history does not have this report yet, and space may just have been freed.
        let mut lows = lows.clone();
        if let Some(last) = lows.0.back_mut() {
            *last = (used_bytes(file_system) >> 20).min(*last);
        }
        PERIODS.into_iter().filter_map(move |(hours, ahead)| {
            let bytes_per_day = growth_over(&lows, hours)?;
            let left = time_left(&at_daily_peak(&lows, file_system), bytes_per_day)?;
            let is_soon = left.0 < ahead.0 * if open.is_some() { 2 } else { 1 };
            let is_lasting =
                open.is_some_and(|it| it.hours == hours) || !is_rotation(&lows, hours, file_system);
            (is_soon && is_lasting).then_some((left, Forecast { file_system: index, hours, bytes_per_day }))
        })
    });
    found.min_by_key(|(left, _)| *left).map(|(_, forecast)| forecast)
}

/// Whether the usage has fallen materially before, and is not far above the level from which it fell. Growth over periods of
/// this length is then the rising edge of a daily or weekly rotation.
fn is_rotation(lows: &HourlyLows, hours: usize, file_system: &FileSystem) -> bool {
    let (used, material) = (used_bytes(file_system) >> 20, (file_system.bytes / 50) >> 20);
    // The lows of whole days do not show a daily rotation, which therefore does not hide the growth below it.
    let (hourly, mut peak) = (Vec::from(lows.0.clone()), 0);
    let lows = hourly.rchunks_exact(if hours < 24 { 1 } else { hours }).rev();
    lows.filter_map(|period| period.iter().min().copied()).any(|low| {
        peak = low.max(peak);
        peak - low > material && used < peak + (peak - low) / 2
    })
}
