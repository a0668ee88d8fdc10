//! Disk space: the page of a host, and the parts of the other pages.

use muster_model::view::labels::{liveness, size, time_left};
use muster_model::view::{HostView, MemberView, PlatformView, ServiceView};

use super::section;
use crate::output::{Paint, Table, Tone, clean};

/// `muster status HOST`: its members, its problems, and what uses its disk.
#[must_use]
pub fn host(view: &PlatformView, host: &HostView, paint: Paint) -> String {
    let title = paint.tone(Tone::Strong, &format!("host {}", host.name));
    let mut text = format!("{title}   {}   {}\n", clean(&host.address), liveness(host.liveness));
    let all = view.services.iter().flat_map(|service| &service.members);
    let members = Vec::from_iter(all.filter(|member| member.host == host.name).cloned());
    if !members.is_empty() {
        text.push_str(&format!("\n{}", super::members(&members, view.at, paint)));
    }
    let stopped = members.iter().filter(|member| member.disk.is_some_and(|disk| disk.stopped.is_some()));
    let about =
        Vec::from_iter(stopped.map(|member| member.slot.service.as_str()).chain([host.name.as_str()]));
    super::problems::of_services(&mut text, paint, view, &about);
    let Some(disk) = &host.disk else {
        let free = host.facts.disk_free_percent;
        section(
            &mut text,
            paint,
            "Disk",
            [format!("{free}% free; its agent has not reported what uses the space")],
        );
        return text;
    };
    let file_systems = disk.file_systems.iter().map(|it| {
        let (path, free, all, reserve) = (clean(&it.path), size(it.free), size(it.bytes), size(it.reserve));
        format!("{path}: {free} of {all} free, reserve {reserve}, {}% of inodes in use", it.inodes_percent)
    });
    let forecast = disk.full_in_ms.map(|left| format!("full in {} at this growth", time_left(left)));
    let mut table = Table::new(&["USED BY", "SIZE", "GROWTH"]);
    for it in &disk.consumers {
        table
            .row(Tone::Plain, [it.title().to_owned(), size(it.bytes), it.growth.label().unwrap_or_default()]);
    }
    let table = table.render(paint);
    section(&mut text, paint, "Disk", file_systems.chain(forecast).chain(table.lines().map(str::to_owned)));
    text
}

/// The size and growth of a service's largest member; empty if none has been measured.
pub fn largest(service: &ServiceView) -> String {
    let largest = service.members.iter().filter_map(|member| member.disk).max_by_key(|disk| disk.bytes);
    largest.map(|disk| disk.growth.after(disk.bytes)).unwrap_or_default()
}

/// A table of the members that have been measured; no lines if there are none.
pub fn lines<'a>(members: impl Iterator<Item = &'a MemberView>, paint: Paint) -> Vec<String> {
    let measured = Vec::from_iter(members.filter_map(|member| Some((member, member.disk?))));
    let mut table = Table::new(&["SLOT", "HOST", "SIZE", "IN VOLUMES", "GROWTH", "LIMIT"]);
    for (member, disk) in &measured {
        let cells = [
            member.slot.to_string(),
            member.host.to_string(),
            size(disk.bytes),
            size(disk.volume_bytes),
            disk.growth.label().unwrap_or_default(),
            disk.limit_bytes.map(size).unwrap_or_default(),
        ];
        table.row(if disk.stopped.is_some() { Tone::Bad } else { Tone::Plain }, cells);
    }
    table.render(paint).lines().filter(|_| !measured.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use muster_model::view::{DiskGrowth, MemberDiskView};
    use serde_json::json;

    use super::super::sample;
    use super::*;

    fn measured() -> PlatformView {
        let mut view = sample::platform();
        let growth = DiskGrowth { bytes_per_second: 0, bytes_per_day: Some(512 << 20) };
        let disk =
            MemberDiskView { bytes: 3 << 30, volume_bytes: 2 << 30, growth, ..MemberDiskView::default() };
        view.services[2].members[0].disk = Some(disk);
        let disk = json!({
            "file_systems": [{ "path": "/data", "bytes": 20_u64 << 30, "free": 3_u64 << 30, "reserve": 1 << 30, "inodes_percent": 7 }],
            "consumers": [
                { "category": "service", "service": "web", "bytes": 3_u64 << 30, "bytes_per_second": 0, "bytes_per_day": 512 << 20 },
                { "category": "kept", "bytes": 1 << 30, "bytes_per_second": 0 },
            ],
            "full_in_ms": 4 * 86_400_000,
        });
        view.hosts[0].disk = serde_json::from_value(disk).unwrap();
        view
    }

    #[test]
    fn the_page_of_a_host_shows_what_uses_its_disk() {
        let view = measured();
        let text = host(&view, &view.hosts[0], Paint::new(false));
        let expected = "
Disk
  /data: 3.0 GiB of 20.0 GiB free, reserve 1.0 GiB, 7% of inodes in use
  full in about 4 days at this growth
  USED BY     SIZE      GROWTH
  web         3.0 GiB   +512.0 MiB/day
  kept data   1.0 GiB   -
";
        assert!(text.starts_with("host h1   10.0.0.1   ready\n") && text.ends_with(expected), "{text}");
        assert!(text.contains("web/1") && !text.contains("web/2"), "{text}");
    }

    #[test]
    fn the_pages_of_the_platform_and_of_a_service_show_size_and_growth() {
        let (view, paint) = (measured(), Paint::new(false));
        let text = super::super::platform(&view, paint);
        assert!(
            text.contains("REVISION   DISK\n") && text.contains("7          3.0 GiB (+512.0 MiB/day)\n"),
            "{text}"
        );
        let text = super::super::service(&view, &view.services[2], paint);
        assert!(text.contains("\n  web/1   h1     3.0 GiB   2.0 GiB      +512.0 MiB/day   -\n"), "{text}");
    }
}
