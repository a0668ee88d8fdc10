//! Stores a host's disk report, and extends its history.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_model::ids::{BootId, HostId, MemberId};
use muster_model::observed::{DiskReport, DiskStop, DiskStopCause};
use muster_model::spec::Size;

use super::host::require_current_boot;
use super::{Refusal, event, touch_services_on, unknown};
use crate::state::command::LogMeta;
use crate::state::{DiskHistory, Forecast, HostDisk, HourlyLows, State, StoppedRun};

const HOUR_MS: u64 = 3_600_000;
/// More than a week for file systems, so that a weekly rotation is in the history.
const FILE_SYSTEM_HOURS: usize = 192;
const CONSUMER_HOURS: usize = 96;

muster_model::reasons! {
    "member-stopped-for-disk-space" fn stopped(host: &str, size: Size) =>
        "stopped at {size}, because it was filling the disk of host {host}";
    "member-stopped-at-disk-limit" fn stopped_at_limit(size: Size) => "stopped at {size}, above its disk limit";
}

/// Without a report, everything about the host's disk is forgotten.
pub fn record(
    state: &mut State,
    id: &HostId,
    boot: &BootId,
    report: &Option<Box<DiskReport>>,
    forecast: Option<Forecast>,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let report = report.as_deref();
    let host = state.hosts.get(id).ok_or_else(|| unknown("host", id))?;
    require_current_boot(host, boot)?;
    let before = host.disk.clone().unwrap_or_default();
    let after = report.map(|report| HostDisk {
        report: report.clone(),
        at: meta.at,
        stops: stops(state, &before, report, meta),
        forecast,
        history: history(&before, report, (meta.at.0 / HOUR_MS).saturating_sub(before.at.0 / HOUR_MS)),
    });
    let (old, none) = (&before.report, DiskReport::default());
    let new = report.unwrap_or(&none);
    if old.stopped != new.stopped || old.outgrowing != new.outgrowing {
        // A failover that was decided before the stop must not be applied after it.
        touch_services_on(state, id, meta.index);
    }
    for stop in new.stopped.iter().filter(|stop| !old.stopped.contains(stop)) {
        let Some(slot) = state.members.get(&stop.member).map(|row| row.slot.to_string()) else { continue };
        let size = Size(stop.bytes >> 20 << 20);
        let text = match stop.cause {
            DiskStopCause::Limit => stopped_at_limit(size),
            DiskStopCause::Space | DiskStopCause::Inodes => stopped(&state.host_name(id), size),
        };
        event(state, meta, &slot, &text);
    }
    if let Some(host) = state.hosts.get_mut(id) {
        host.disk = after.map(Arc::new);
    }
    Ok(())
}

fn stops(
    state: &State,
    before: &HostDisk,
    report: &DiskReport,
    meta: LogMeta,
) -> BTreeMap<MemberId, StoppedRun> {
    let run = |stop: &DiskStop| {
        let is_known = before.report.stopped.iter().any(|old| (old.member, old.at) == (stop.member, stop.at));
        if let Some(known) = before.stops.get(&stop.member).filter(|_| is_known) {
            return Some(known.clone());
        }
        let row = state.members.get(&stop.member)?;
        let container_hash = row.rendering.as_ref()?.container_hash.clone();
        Some(StoppedRun { since: meta.at, restarts: row.restarts, container_hash })
    };
    report.stopped.iter().filter_map(|stop| Some((stop.member, run(stop)?))).collect()
}

/// `hours` is the number of hours that have begun since the previous report.
fn history(before: &HostDisk, report: &DiskReport, hours: u64) -> DiskHistory {
    let old = &before.history;
    let consumer = |lows: Option<&HourlyLows>, bytes| extended(lows, bytes, hours, CONSUMER_HOURS);
    let used = report.file_systems.iter().map(|new| {
        let index = before.report.file_systems.iter().position(|old| old.path == new.path);
        let lows = index.and_then(|index| old.used.get(index));
        extended(lows, new.bytes.saturating_sub(new.free), hours, FILE_SYSTEM_HOURS)
    });
    let members = report.members.iter();
    DiskHistory {
        used: used.collect(),
        members: members.map(|it| (it.member, consumer(old.members.get(&it.member), it.bytes()))).collect(),
        kept: consumer(Some(&old.kept), report.other.kept),
        copies: consumer(Some(&old.copies), report.other.copies),
        images: consumer(Some(&old.images), report.other.images),
        foreign: consumer(Some(&old.foreign), report.other.foreign),
    }
}

/// An hour without a report repeats the one before it.
fn extended(lows: Option<&HourlyLows>, bytes: u64, hours: u64, kept: usize) -> HourlyLows {
    let (mut lows, mib) = (lows.cloned().unwrap_or_default().0, bytes >> 20);
    match (lows.pop_back(), usize::try_from(hours).map_or(kept, |hours| hours.min(kept))) {
        (None, _) => lows.push_back(mib),
        (Some(last), 0) => lows.push_back(last.min(mib)),
        (Some(last), hours) => lows.extend(std::iter::repeat_n(last, hours).chain([mib])),
    }
    lows.drain(..lows.len().saturating_sub(kept));
    HourlyLows(lows)
}
