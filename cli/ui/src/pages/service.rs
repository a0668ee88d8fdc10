//! One service: its members, logs and revisions.

use futures::future::join_all;
use maud::{Markup, Render, html};
use muster_model::time::Timestamp;
use muster_model::view::{HistoryView, MemberView, RevisionView, ServiceView, TopView, labels};

use super::parts::{
    bullets, clock, dot, empty, health, loaded, missing, or_dash, prose, search, service_link, table,
};
use super::{Page, activity, charts, matrix, operations, problems};
use crate::Action;

const LOG_MEMBERS_MAX: usize = 12;
const LOG_LINES_MAX: usize = 300;

pub async fn render(page: &Page<'_>, name: &str) -> Markup {
    let (view, feeds) = (page.view, page.feeds);
    let Some(service) = view.services.iter().find(|one| one.name.as_str() == name) else {
        return missing("service", name);
    };
    let (name, is_root) = (&service.name, service.owner.is_none());
    let (usage, history, activity, logs) = tokio::join!(
        feeds.usage.get(name.clone(), page.is_current),
        feeds.history.get(name.clone(), page.is_current && is_root),
        activity::render(page, service),
        logs(page, service)
    );
    let usage = usage.get().filter(|_| usage.error.is_none());
    let parts: Vec<_> =
        view.services.iter().filter(|one| one.name == *name || one.owner.as_ref() == Some(name)).collect();
    let rows =
        parts.iter().flat_map(|part| part.members.iter().map(move |one| member(page, part, one, usage)));
    let own: Vec<_> =
        view.entries().filter(|it| problems::location(view, it) == format!("#/services/{name}")).collect();
    let running: Vec<_> =
        view.operations.iter().filter(|it| parts.iter().any(|part| part.name == it.service)).collect();
    html! {
        header {
            h1 { (name) } (health(service))
            span.muted {
                (service.kind) @if let Some(version) = &service.version { " " (version) } ", revision " (service.revision)
                @if let Some(owner) = &service.owner { ", part of " (service_link(owner)) }
            }
            .actions {
                @if service.job.is_none() { (page.button("Restart", &Action::Restart { service: name.clone() })) }
                @if can_switch(service) { (page.button("Switch over", &Action::Switchover { service: name.clone(), to: None })) }
                @if is_root && service.revision.0 > 1 { (page.button("Roll back", &Action::Rollback { service: name.clone(), from: service.revision, to: None })) }
            }
        }
        (problems::cards(page, &own))
        @if !running.is_empty() { section #running { h2 { "In progress" } (operations::table(page, running.into_iter())) } }
        section #members {
            h2 { "Members" }
            @if service.members.is_empty() { (empty(&format!("It has no members. `muster explain {name}` says why."))) }
            @else { (table(["Member", "State", "Role", "Lag", "CPU", "Memory", "Disk", "Started", ""], rows)) }
        }
        (activity)
        section #logs { header { h2 { "Logs" } span.muted { "Times are UTC. Scroll up to pause." } (search("Filter lines")) } (logs) }
        @if is_root {
            section #revisions { h2 { "Revisions" } (loaded(&history, |history| revisions(page, service, history))) }
            section #details { h2 { "Details and guarantees" } (bullets(service.pending.iter().chain(&service.details).chain(&service.promises))) }
        }
    }
}

fn can_switch(service: &ServiceView) -> bool {
    service.owner.is_none()
        && service.members.len() > 1
        && service.members.iter().any(|member| member.primary)
}

fn member(page: &Page<'_>, service: &ServiceView, member: &MemberView, top: Option<&TopView>) -> [Markup; 9] {
    let measured = top.and_then(|top| top.members.iter().find(|one| one.member == member.member));
    let (usage, limit) = (measured.and_then(|it| it.usage), measured.and_then(|it| it.memory_limit_bytes));
    let (tone, state) = matrix::member_state(service, member);
    let promote = Action::Switchover { service: service.name.clone(), to: Some(member.slot.index) };
    [
        html! { a href={ "#/services/" (service.name) } { (member.slot) } small { "on " (member.host) ", revision " (member.revision) } },
        html! { (dot(tone, state)) small { (prose(&member.detail)) } @if let Some(failure) = &member.failure { p.condition { (failure.cause) } } },
        if member.primary && service.owner.is_none() { html! { span.member.good.primary { "primary" } } } else { or_dash(member.role.as_ref()) },
        or_dash(member.caught_up.map(|caught_up| html! {
            @if caught_up { "caught up" } @else { (dot("warn", "behind")) }
            @if let Some(bytes) = measured.and_then(|it| it.lag_bytes) { small { (bytes.div_ceil(1024)) " KiB of WAL" } }
        })),
        or_dash(usage.map(|usage| format!("{:.1}%", f64::from(usage.cpu_millis) / 10.0))),
        or_dash(usage.map(|usage| html! {
            (labels::size(usage.memory_bytes))
            @if let Some(limit) = limit { span.muted { " of " (labels::size(limit)) } (charts::gauge(usage.memory_bytes, limit)) }
        })),
        or_dash(member.disk.map(|disk| html! {
            (labels::size(disk.bytes))
            @if let Some(limit) = disk.limit_bytes { span.muted { " of " (labels::size(limit)) } (charts::gauge(disk.bytes, limit)) }
            @if let Some(growth) = disk.growth.label() { small { (growth) } }
        })),
        html! { (or_dash(member.running_since.map(|at| page.relative(at)))) @if member.restarts > 0 { small { "restarts: " (member.restarts) } } },
        html! { @if can_switch(service) && member.ready && !member.primary { (page.button("Make primary", &promote)) } },
    ]
}

async fn logs(page: &Page<'_>, service: &ServiceView) -> Markup {
    if !page.session.may_operate {
        return empty("A viewer cannot read logs.");
    }
    let mut members: Vec<_> = service.members.iter().filter(|member| member.state != "retiring").collect();
    members.sort_by_key(|member| member.failure.is_none());
    members.truncate(LOG_MEMBERS_MAX);
    let read = members
        .iter()
        .map(|member| page.feeds.logs.get((member.slot.clone(), member.member), page.is_current));
    let read = join_all(read.collect::<Vec<_>>()).await;
    let all = members.iter().zip(&read).flat_map(|(member, latest)| {
        latest.get().into_iter().flatten().map(move |line| (&member.slot, line))
    });
    let mut lines: Vec<_> =
        all.filter(|(slot, line)| page.matches(&[&line.text, &slot.to_string()])).collect();
    lines.sort_by_key(|(_, line)| line.at_ns);
    html! {
        @if !page.is_current {
            p.error { "Logs need a quorum. Read them on the hosts:" }
            pre.command { @for it in members.iter().filter(|it| it.failure.is_some() || !["waiting", "starting"].contains(&it.state.as_str())) {
                @let address = page.view.hosts.iter().find(|host| host.name == it.host).map(|host| &host.address);
                "ssh " (or_dash(address)) " docker logs --tail 100 muster-" (it.slot.service) "-" (it.slot.index) "-m" (it.member) "\n"
            } }
        } @else {
            @for (member, latest) in members.iter().zip(&read) { @if let Some(error) = &latest.error { p.error { (member.slot) ": " (prose(error)) } } }
        }
        @if !lines.is_empty() {
            .log id={ "log/" (service.name) "/" (page.filter) } tabindex="0" role="group" aria-label="Log lines" {
                @for (slot, line) in &lines[lines.len().saturating_sub(LOG_LINES_MAX)..] {
                    div { time { (or_dash(line.at_ns.map(|ns| clock(Timestamp(ns / 1_000_000))))) } " " b class={ "slot" (slot.index % 4) } { (slot) } " " (line.text) }
                }
            }
        } @else if read.iter().any(|latest| latest.get().is_none() && latest.error.is_none()) { p.loading { "Loading" } }
        @else if page.is_current { (empty("No recent lines.")) }
        small { "The last lines of up to " (LOG_MEMBERS_MAX) " members. For all of them: " code { "muster logs " (service.name) " -f" } }
    }
}

fn revisions(page: &Page<'_>, service: &ServiceView, history: &HistoryView) -> Markup {
    let row = |one: &RevisionView| {
        let back = Action::Rollback {
            service: service.name.clone(),
            from: service.revision,
            to: Some(one.revision),
        };
        let is_newest = one.revision >= service.revision;
        let state = match one.served {
            _ if is_newest && history.rolled_out => Some(dot("good", "current")),
            _ if is_newest => Some(dot("busy", "not rolled out")),
            _ if one.reverted => Some(dot("warn", "rolled back")),
            served => served.map(|served| dot("idle", if served { "served" } else { "never served" })),
        };
        [
            one.revision.to_string().render(),
            or_dash(state),
            or_dash(labels::revision_change(one)),
            or_dash(one.commit.as_ref()),
            html! { (or_dash(one.at.map(|at| page.relative(at)))) @if let Some(actor) = &one.actor { small { (actor) } } },
            html! { @if one.restorable && !is_newest { (page.button(&format!("Roll back to {}", one.revision), &back)) } },
        ]
    };
    table(["Revision", "State", "Change", "Commit", "Created", ""], history.revisions.iter().map(row))
}
