//! What members and hosts use of their disks, and how fast that grows.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::{DiskReport, MemberSpace};
use muster_model::view::{DiskCategory, DiskConsumer, DiskGrowth, HostDiskView, MemberDiskView};

use crate::facts::disk_space::{full_in, growth, stop_of};
use crate::state::{Host, HostDisk, State};

/// Absent until the member has been measured or stopped. `live` is a newer report of its host than the stored one.
#[must_use]
pub fn member(state: &State, id: MemberId, live: Option<&DiskReport>) -> Option<MemberDiskView> {
    let row = state.members.get(&id)?;
    let disk = state.hosts.get(&row.host)?.disk.as_deref()?;
    let space = live.into_iter().chain([&disk.report]).flat_map(|it| &it.members).find(|it| it.member == id);
    let stop = stop_of(state, id);
    // A member can be stopped between two measurements.
    let bytes = space.map(MemberSpace::bytes).or_else(|| Some(stop?.bytes))?;
    Some(MemberDiskView {
        bytes,
        volume_bytes: space.map_or(0, |it| it.volumes),
        limit_bytes: state.services.get(&row.slot.service)?.spec.resources.disk.map(|size| size.0),
        growth: DiskGrowth {
            bytes_per_second: space.filter(|_| stop.is_none()).map_or(0, |it| it.rate),
            bytes_per_day: disk.history.members.get(&id).and_then(growth),
        },
        stopped: stop.map(|stop| stop.cause),
    })
}

/// Absent unless the host's agent measures its disk space.
#[must_use]
pub fn host(state: &State, host: &Host) -> Option<HostDiskView> {
    let disk = host.disk.as_deref()?;
    Some(HostDiskView {
        file_systems: disk.report.file_systems.clone(),
        consumers: consumers(state, disk),
        full_in_ms: full_in(disk),
    })
}

fn consumers(state: &State, HostDisk { report, history, .. }: &HostDisk) -> Vec<DiskConsumer> {
    let mut services: BTreeMap<&Name, (u64, DiskGrowth)> = BTreeMap::new();
    for id in report.members.iter().map(|it| it.member) {
        let Some((row, view)) = state.members.get(&id).zip(member(state, id, None)) else { continue };
        let (bytes, sum) = services.entry(state.root(&row.slot.service)).or_default();
        *bytes = bytes.saturating_add(view.bytes);
        sum.bytes_per_second = sum.bytes_per_second.saturating_add(view.growth.bytes_per_second);
        sum.bytes_per_day =
            sum.bytes_per_day.into_iter().chain(view.growth.bytes_per_day).reduce(u64::saturating_add);
    }
    let services = services.into_iter().map(|(name, (bytes, growth))| DiskConsumer {
        category: DiskCategory::Service,
        service: Some(name.clone()),
        bytes,
        growth,
    });
    let others = [
        (DiskCategory::Kept, report.other.kept, &history.kept),
        (DiskCategory::Copies, report.other.copies, &history.copies),
        (DiskCategory::Images, report.other.images, &history.images),
        (DiskCategory::Other, report.other.foreign, &history.foreign),
    ];
    let others = others.into_iter().filter(|(_, bytes, _)| *bytes > 0).map(|(category, bytes, lows)| {
        let growth = DiskGrowth { bytes_per_second: 0, bytes_per_day: growth(lows) };
        DiskConsumer { category, service: None, bytes, growth }
    });
    let mut all: Vec<DiskConsumer> = services.chain(others).collect();
    all.sort_by_key(|it| Reverse(it.bytes));
    all
}
