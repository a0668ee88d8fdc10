//! Hosts and coordinators.

use std::net::SocketAddr;

use maud::{Markup, Render, html};
use muster_model::view::{CoordinatorView, HostView, Liveness, ProblemType, Scheduling, labels};

use super::Page;
use super::parts::{dot, empty, or_dash, prose, table};

/// The tone and the word for a host's condition.
pub fn state(page: &Page<'_>, host: &HostView) -> (&'static str, &'static str) {
    let is_impaired = page
        .view
        .problems
        .iter()
        .any(|it| it.code == ProblemType::HostImpaired && it.about == host.name.as_str());
    match (&page.view.stale, host.liveness) {
        (Some(stale), _) if stale.reachable_hosts.contains(&host.name) => ("good", "in contact"),
        (Some(_), _) => ("bad", "no contact"),
        _ if !page.is_current => ("idle", "unknown"),
        _ if is_impaired => ("bad", "impaired"),
        (_, Liveness::Down) if !host.rests => ("bad", labels::liveness(host.liveness)),
        _ if host.scheduling != Scheduling::Open => ("idle", labels::scheduling(host.scheduling)),
        (_, liveness) => {
            (if liveness == Liveness::Ready { "good" } else { "warn" }, labels::liveness(liveness))
        }
    }
}

/// By name, with `vps-2` before `vps-10`.
pub fn sorted<'a>(page: &Page<'a>) -> Vec<&'a HostView> {
    let mut hosts: Vec<_> = page.view.hosts.iter().collect();
    hosts.sort_by_key(|host| {
        let name = host.name.as_str();
        (name.trim_end_matches(char::is_numeric), name.len(), name)
    });
    hosts
}

pub fn of_coordinator<'a>(page: &Page<'a>, coordinator: &CoordinatorView) -> Option<&'a str> {
    let address = coordinator.endpoint.parse::<SocketAddr>().ok()?.ip().to_string();
    page.view.hosts.iter().find(|host| host.address == address).map(|host| host.name.as_str())
}

pub fn render(page: &Page<'_>) -> Markup {
    let hosts = sorted(page);
    let coordinator = |one: &CoordinatorView| {
        let role = if one.leader {
            "leader"
        } else if one.voter {
            "voter"
        } else {
            "non-voting"
        };
        let state = one
            .reachable
            .map(|reached| if reached { dot("good", "reachable") } else { dot("bad", "unreachable") });
        [one.endpoint.render(), or_dash(state), or_dash(of_coordinator(page, one)), role.render()]
    };
    html! {
        h1 { "Hosts" }
        section {
            @if hosts.is_empty() { (empty("No hosts yet. Add one with `muster host add USER@HOST`.")) }
            @else { (table(["Host", "State", "Zone", "Members", "Size", "Disk", "Agent", ""], hosts.iter().map(|host| row(page, host)))) }
        }
        @if hosts.iter().any(|host| host.disk.is_some()) {
            section #disks { h2 { "Disk space" } (table(["Host", "Free", "Used by"], hosts.iter().filter_map(|host| disk_row(host)))) }
        }
        section { h2 { "Coordinators" } (table(["Address", "State", "Host", "Role"], page.view.coordinators.iter().map(coordinator))) }
    }
}

fn disk_row(host: &HostView) -> Option<[Markup; 3]> {
    let disk = host.disk.as_ref()?;
    Some([
        html! { b { (host.name) } },
        html! {
            @for it in &disk.file_systems { div { (labels::size(it.free)) span.muted { " of " (labels::size(it.bytes)) } } }
            @if let Some(left) = disk.full_in_ms { p.condition { "Full in " (labels::time_left(left)) } }
        },
        html! { @for it in &disk.consumers { div { (it.title()) " " span.muted { (it.growth.after(it.bytes)) } } } },
    ])
}

fn row(page: &Page<'_>, host: &HostView) -> [Markup; 8] {
    let ((tone, word), facts) = (state(page, host), &host.facts);
    let used = 100_u8.saturating_sub(facts.disk_free_percent);
    [
        html! { b { (host.name) } small { (host.address) } },
        html! {
            (dot(tone, word))
            @if page.is_current && host.liveness == Liveness::Down { small { "lost " (page.relative(host.since)) } }
            @for condition in &host.conditions { p.condition { (prose(&condition.text)) } }
        },
        html! { (host.zone) @for (key, value) in &host.labels { small { (key) "=" (value) } } },
        host.members.render(),
        html! { (facts.cpu_millis as f64 / 1000.0) " CPU, " (labels::size(facts.memory_bytes)) small { (facts.architecture) } },
        or_dash((facts.disk_bytes > 0).then(|| html! { (used) "% of " (labels::size(facts.disk_bytes)) (super::charts::gauge(used.into(), 100)) })),
        facts.agent_version.render(),
        html! { a href={ "#/without/" (host.name) } { "If it is lost" } },
    ]
}
