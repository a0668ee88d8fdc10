//! The picture of services by hosts.

use maud::{Markup, html};
use muster_model::view::{HostView, LossView, MemberView, ServiceView, WhatIfView, labels};

use super::parts::{dot, health, prose, service_link};
use super::{Page, hosts};

/// With more hosts, each member names its host instead of being in its column.
const COLUMNS_MAX: usize = 10;

/// `loss` is the prediction for the `selected` host.
pub fn render(
    page: &Page<'_>,
    services: &[&ServiceView],
    selected: &str,
    loss: Option<&WhatIfView>,
) -> Markup {
    let hosts = hosts::sorted(page);
    let has_columns = hosts.len() <= COLUMNS_MAX;
    let columns = if has_columns { &hosts[..] } else { &[] };
    let is_failed: Vec<bool> = columns.iter().map(|host| hosts::state(page, host).0 == "bad").collect();
    html! {
        @if !has_columns { .hosts { @for one in &hosts { (host(page, one, selected)) } } }
        .scroll { table #matrix {
            thead { tr {
                th scope="col" { "Service" }
                @for (one, is_failed) in columns.iter().zip(&is_failed) { th.failed[*is_failed] scope="col" { (host(page, one, selected)) } }
                @if !has_columns { th scope="col" { "Members" } }
                @if loss.is_some() { th.loss scope="col" { "If " (selected) " is lost" } }
            } }
            tbody { @for service in services {
                tr id={ "row/" (service.name) } .child[service.owner.is_some()] {
                    th scope="row" { div { (service_link(&service.name)) small { (service.kind) } (health(service)) } }
                    @for (one, is_failed) in columns.iter().zip(&is_failed) {
                        td.failed[*is_failed].selected[one.name.as_str() == selected] {
                            @for it in service.members.iter().filter(|it| it.host == one.name) { (member(service, it, None)) }
                        }
                    }
                    @if !has_columns { td { @for it in &service.members { (member(service, it, Some(selected))) } } }
                    @if let Some(loss) = loss {
                        td.loss { @if let Some(one) = loss.services.iter().find(|one| one.service == service.name) { (effect(one)) } }
                    }
                }
            } }
        } }
    }
}

fn host(page: &Page<'_>, host: &HostView, selected: &str) -> Markup {
    let ((tone, state), is_selected) = (hosts::state(page, host), host.name.as_str() == selected);
    let is_entry =
        page.view.entry_points.iter().any(|entry| entry.hosts.iter().any(|name| name == host.name.as_str()));
    html! {
        a.host id={ "host-" (host.name) } aria-current=[is_selected.then_some("true")]
            href={ "#/" @if !is_selected { "without/" (host.name) } } title={ "What would the loss of " (host.name) " stop?" } {
            b { (host.name) } (dot(tone, state)) @if is_entry { span.tag.idle { "entry" } }
        }
    }
}

/// The tone and the word for a member's condition.
pub fn member_state<'a>(service: &ServiceView, member: &'a MemberView) -> (&'static str, &'a str) {
    let word = labels::member_state(member);
    match member.state.as_str() {
        _ if member.ready => ("good", "ready"),
        _ if service.stopped || service.job.is_some() => ("idle", word),
        "resting" | "retiring" => ("idle", word),
        "unknown" if service.is_last_known() => ("idle", word),
        "unknown" => ("bad", "unreachable"),
        _ if member.failure.is_some() => ("bad", "failing"),
        "running" => ("warn", "not ready"),
        _ => ("warn", word),
    }
}

/// Without columns, it gets the selected host, and is labelled with its own.
fn member(service: &ServiceView, member: &MemberView, selected: Option<&str>) -> Markup {
    let (tone, state) = member_state(service, member);
    let is_primary = member.primary && service.owner.is_none();
    let role = if is_primary { Some("primary") } else { member.role.as_deref() };
    html! {
        span.member.(tone).primary[is_primary].selected[selected == Some(member.host.as_str())]
            title={ (member.slot) " on " (member.host) ": " (state) " " (member.detail) } {
            b { @if selected.is_some() { (member.host) } @else { "#" (member.slot.index) } }
            @if is_primary && service.is_last_known() { " was primary" } @else if !member.ready { " " (state) } @else if let Some(role) = role { " " (role.replace('_', " ")) } @else if selected.is_none() { " ready" }
        }
    }
}

fn effect(loss: &LossView) -> Markup {
    let (tone, what) = match (loss.writes, loss.reads) {
        (false, false) => ("bad", "stops"),
        (false, true) => ("bad", "writes stop"),
        (true, false) => ("bad", "reads stop"),
        _ if loss.moves => ("warn", "pauses for a failover"),
        _ => ("good", "continues"),
    };
    html! { (dot(tone, what)) small { (prose(&loss.why)) } @if !loss.may_lose.is_empty() { small { "may lose " (loss.may_lose) } } }
}
