//! The overview: what is broken, and what runs where.

use maud::{Markup, html};
use muster_model::view::{Handling, HealthWord, ProblemView, UpdateView, WhatIfView};

use super::parts::{empty, figure, list, loaded, prose, search, table};
use super::{Page, hosts, matrix, operations, problems};

pub async fn render(page: &Page<'_>, selected: &str) -> Markup {
    let view = page.view;
    let loss = match view.hosts.iter().find(|host| host.name.as_str() == selected) {
        Some(host) => Some(page.feeds.what_if.get(host.name.clone(), page.is_current).await),
        None => None,
    };
    let services: Vec<_> =
        view.services.iter().filter(|one| page.matches(&[one.name.as_str(), one.kind.as_str()])).collect();
    let roots = problems::roots(&view.problems);
    html! {
        h1 { (headline(page, &roots)) }
        (figures(page))
        (problems::cards(page, &roots))
        @if !view.operations.is_empty() { section #running { h2 { "In progress" } (operations::table(page, view.operations.iter())) } }
        section #placement {
            header { h2 { "Services by host" } span.muted { "Select a host to see what its loss would stop." } (search("Filter services")) }
            @if let Some(loss) = &loss { #loss { (loaded(loss, prediction)) } }
            @if view.hosts.is_empty() { (empty("No hosts yet. Add one with `muster host add USER@HOST`.")) }
            @else if view.services.is_empty() { (empty("No services yet. `muster init` prints a spec to start from, and `muster apply` runs it.")) }
            @else if services.is_empty() { (empty("No service matches the filter.")) }
            @else { (matrix::render(page, &services, selected, loss.as_ref().and_then(|it| it.get()))) }
        }
        @if !view.updates.is_empty() {
            section #updates {
                header { h2 { "Pending updates" } span.muted { (prose("Take them with `muster update`.")) } }
                (table(["Update", "Severity", "Cost", "Reason"], view.updates.iter().map(update_row)))
            }
        }
        (problems::advice(page))
    }
}

fn update_row(update: &UpdateView) -> [Markup; 4] {
    [
        html! { code { (update.name()) } },
        html! { (update.severity.label()) },
        html! { (update.terms()) },
        prose(&update.reason),
    ]
}

fn headline(page: &Page<'_>, roots: &[&ProblemView]) -> String {
    match roots.iter().filter(|problem| problem.handling != Handling::Planned).count() {
        _ if !page.is_current => "Last known state".to_owned(),
        0 if page.view.services.iter().any(|service| service.creating) => "Services are starting".to_owned(),
        0 if !roots.is_empty() => "Planned work in progress".to_owned(),
        0 => "No problems".to_owned(),
        1 => "1 problem".to_owned(),
        count => format!("{count} problems"),
    }
}

fn figures(page: &Page<'_>) -> Markup {
    let view = page.view;
    let share =
        |part: usize, all: usize| html! { span.short[part < all] { (part) } span.of { " of " (all) } };
    // A stale status still tells which hosts and coordinators are in contact now.
    let has_contacts = page.is_current || view.stale.is_some();
    let known_share = |part, all| {
        if has_contacts {
            share(part, all)
        } else {
            html! { "unknown" }
        }
    };
    let services =
        || view.services.iter().filter(|one| one.owner.is_none() && !one.stopped && one.job.is_none());
    let up_to = |worst| services().filter(|one| one.health.word <= worst).count();
    let hosts = view.hosts.iter().filter(|host| hosts::state(page, host).0 != "bad").count();
    let coordinators = view.coordinators.iter().filter(|one| one.reachable != Some(false)).count();
    let leader = view.coordinators.iter().find(|one| one.leader);
    html! {
        dl.figures {
            @if page.is_current {
                (figure("Services available", share(up_to(HealthWord::Critical), services().count()), format!("{} healthy", up_to(HealthWord::Healthy))))
            } @else {
                (figure("Services available", "unknown", "the state is not current"))
            }
            (figure("Hosts up", known_share(hosts, view.hosts.len()), format!("{} members", view.hosts.iter().map(|host| host.members).sum::<u32>())))
            (figure("Coordinators", known_share(coordinators, view.coordinators.len()), html! {
                @if let Some(leader) = leader { "leader: " (hosts::of_coordinator(page, leader).unwrap_or(&leader.endpoint)) } @else { "no leader" }
            }))
            @for entry in &view.entry_points {
                (figure(&format!("Entry point ({})", entry.gateway), html! { span.words title=(list(&entry.names)) { (list(&entry.addresses)) } },
                    if entry.managed { "Muster moves it when a host fails" } else { "Muster does not move it" }))
            }
        }
    }
}

fn prediction(loss: &WhatIfView) -> Markup {
    let stopped: Vec<_> =
        loss.services.iter().filter(|one| !one.writes || !one.reads).map(|one| &one.service).collect();
    html! {
        p { b { "The loss of " (loss.host) " would stop " @if stopped.is_empty() { "no service" } @else { (list(&stopped)) } "." } " " a href="#/" { "Clear selection" } }
        @if let Some(line) = &loss.control_plane { p.muted { (prose(line)) } }
    }
}
