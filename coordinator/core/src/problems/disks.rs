//! The problems of disks that fill up, and of the members that were stopped for it.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::observed::{DISK_FULL, DISK_NEARLY_FULL, DiskStop, DiskStopCause, FileSystem};
use muster_model::plan::Class;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::labels::{size, time_left};
use muster_model::view::{DiskCategory, DiskConsumer, HostDiskView, ProblemType};

use super::check::{Found, Platform, checks};
use crate::describe::kept;
use crate::facts::disk_space::{self, stop_of};
use crate::facts::{jobs, kind_of};
use crate::kinds::app_volumes;
use crate::state::{Host, Member, Service, State};

/// With less time left, an operator must act now.
const URGENT_WITHIN: Millis = Millis::seconds(12 * 3_600);
/// The number of consumers that are named.
const NAMED_MAX: usize = 4;
/// Kept data and images are worth removing from this share of the disk on.
const MATERIAL_PERCENT: u64 = 5;

checks!(
    /// One problem for all stages, so that a disk that keeps filling is announced again only when that becomes urgent.
    fn disk(Platform { state, view, .. }: &Platform<'_>, found: &mut Found) {
        for (host, shown) in state.hosts.values().zip(&view.hosts) {
            let (name, disk) = (&host.name, shown.disk.as_ref());
            let condition = [DISK_FULL, DISK_NEARLY_FULL]
                .into_iter()
                .find_map(|code| host.conditions.iter().find(|it| it.code == code));
            let is_full = condition.is_some_and(|it| it.code == DISK_FULL);
            let left = disk.and_then(|it| it.full_in_ms).filter(|_| host.receives_plans());
            let stage = match left {
                _ if is_full => "is full".to_owned(),
                Some(left) => format!("will be full in {}", time_left(left)),
                None if condition.is_some() => "is nearly full".to_owned(),
                None => continue,
            };
            let cause = disk.filter(|_| left.is_some()).and_then(fastest);
            let cause =
                cause.map(|it| format!("; the fastest growth is in {}", it.title())).unwrap_or_default();
            let command =
                disk.map_or_else(|| "muster data ls".to_owned(), |_| format!("muster status {name}"));
            found
                .problem(
                    ProblemType::DiskFull,
                    name,
                    format!("the disk of host {name} {stage}{cause}"),
                    command,
                )
                .urgent(is_full || left.is_some_and(|left| left < URGENT_WITHIN))
                .details(disk.into_iter().flat_map(|disk| usage(state, host, disk)))
                .details(condition.map(|it| &it.text));
        }
    }

    /// Background work resumes automatically, and reports its own failure, as a job does.
    fn disk_stop(Platform { state, .. }: &Platform<'_>, found: &mut Found) {
        let mut by_service: BTreeMap<&Name, Vec<(&Member, &DiskStop, Timestamp)>> = BTreeMap::new();
        let stops = state.hosts.values().filter_map(|host| host.disk.as_ref()).flat_map(|disk| &disk.stops);
        for (id, run) in stops {
            let Some((row, stop)) = state.members.get(id).zip(stop_of(state, *id)) else { continue };
            if state.services.get(&row.slot.service).is_some_and(needs_operator) {
                by_service.entry(state.root(&row.slot.service)).or_default().push((row, stop, run.since));
            }
        }
        for (name, mut stops) in by_service {
            stops.sort_by(|a, b| a.0.slot.cmp(&b.0.slot));
            let is_limit = stops.iter().all(|(_, stop, _)| stop.cause == DiskStopCause::Limit);
            let hosts = Vec::from_iter(stops.iter().map(|(row, ..)| state.host_name(&row.host))).join(", ");
            let summary = format!("{name} on {hosts} was {}", disk_space::describe(stops[0].1));
            found
                .problem(ProblemType::DiskFull, name, summary, format!("muster service start {name}"))
                .urgent(true)
                .since(stops.iter().map(|(.., since)| *since).min())
                .details(remedy(state, name, is_limit))
                .details(stops.iter().map(|(row, stop, _)| stop_line(state, row, stop)));
        }
    }
);

fn needs_operator(service: &Service) -> bool {
    let is_background = kind_of(service).is_some_and(|kind| kind.class() == Class::Background);
    service.removing.is_none() && jobs::policy(service).is_none() && !is_background
}

fn stop_line(state: &State, member: &Member, stop: &DiskStop) -> String {
    let rate = match stop.cause {
        DiskStopCause::Inodes => format!("{} files", stop.rate),
        DiskStopCause::Limit | DiskStopCause::Space => size(stop.rate),
    };
    let limit = state.services.get(&member.slot.service).and_then(|row| row.spec.resources.disk);
    let limit = limit.map(|limit| format!(", with a limit of {}", size(limit.0))).unwrap_or_default();
    let (slot, host, bytes) = (&member.slot, state.host_name(&member.host), size(stop.bytes));
    format!("{slot} on {host} had reached {bytes}{limit}, and grew by {rate} per second")
}

fn remedy(state: &State, name: &Name, is_limit: bool) -> [String; 2] {
    let volumes = state.services.get(name).and_then(|row| app_volumes(&row.spec));
    let free = match volumes {
        Some(volumes) if !volumes.is_empty() => {
            let slot = if state.members_of(name).len() > 1 { "/SLOT" } else { "" };
            format!("to free space in its volumes, run `muster run {name}{slot} -- rm FILE`")
        }
        Some(_) => "the files that it wrote are removed with its container when it resumes".to_owned(),
        None => "`muster status HOST` shows what else uses the space".to_owned(),
    };
    let other = if is_limit { ", raise `resources.disk`" } else { "" };
    [
        format!("nothing was deleted; {free}"),
        format!(
            "it stays stopped and on its host until you deploy a fix{other} or run `muster service start {name}`"
        ),
    ]
}

fn fastest(disk: &HostDiskView) -> Option<&DiskConsumer> {
    disk.consumers
        .iter()
        .filter(|it| it.growth.bytes_per_day > Some(0))
        .max_by_key(|it| it.growth.bytes_per_day)
}

/// The free space, the consumers, and what can be removed.
fn usage(state: &State, host: &Host, disk: &HostDiskView) -> Vec<String> {
    let mut lines = Vec::from_iter(
        disk.file_systems
            .iter()
            .map(|it| format!("{} of {} are free in {}", size(it.free), size(it.bytes), it.path)),
    );
    let is_named = |(rank, it): &(usize, &DiskConsumer)| *rank < NAMED_MAX || fastest(disk) == Some(*it);
    let named = disk.consumers.iter().enumerate().filter(is_named);
    let named = Vec::from_iter(named.map(|(_, it)| format!("{} {}", it.title(), it.growth.after(it.bytes))));
    lines.extend((!named.is_empty()).then(|| format!("used by: {}", named.join(", "))));
    // Kept data is on the first file system and images on the last. Only what is on the fullest one frees space there.
    let free_share = |it: &&FileSystem| it.free.saturating_mul(100).checked_div(it.bytes);
    let fullest = disk.file_systems.iter().min_by_key(free_share);
    let least = fullest.map_or(u64::MAX, |it| it.bytes / 100 * MATERIAL_PERCENT);
    for consumer in disk.consumers.iter().filter(|it| it.bytes >= least) {
        lines.extend(match consumer.category {
            DiskCategory::Kept if fullest == disk.file_systems.first() => {
                Some(kept_line(state, host, consumer.bytes))
            }
            DiskCategory::Images if fullest == disk.file_systems.last() => Some(format!(
                "images use {}: `docker system df -v` on the host lists them",
                size(consumer.bytes)
            )),
            _ => None,
        });
    }
    lines
}

fn kept_line(state: &State, host: &Host, bytes: u64) -> String {
    let here = kept::list(state).into_iter().filter(|it| it.hosts.contains(&host.name));
    let largest = here.max_by_key(|it| it.bytes).map(|it| {
        format!(
            "; inspect the largest with `muster data files {0}`, and delete it with `muster data rm {0}`",
            it.id
        )
    });
    format!("kept data uses {}: `muster data ls` lists it{}", size(bytes), largest.unwrap_or_default())
}
