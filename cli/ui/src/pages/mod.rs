//! The frame around every page, and the choice of page. `html!` escapes every value.

mod activity;
mod charts;
mod dialog;
mod hosts;
mod matrix;
mod operations;
mod overview;
mod parts;
mod problems;
mod recovery;
mod service;
mod timeline;

use std::time::Duration;

use maud::{Markup, html};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{OperationState, PlatformView};
use serde::Deserialize;

pub use self::dialog::dialog;
use self::parts::{duration, list, missing, prose};
use crate::feeds::{Feeds, Latest};
use crate::{Action, Session};

pub const READ_ONLY: &str = "A viewer cannot change the platform.";
pub const NOT_CURRENT: &str = "Actions need the current state from a quorum of coordinators.";
/// An older status is marked as stale.
const FRESH: Duration = Duration::from_secs(5);
const SECTIONS: [(&str, &str); 5] = [
    ("", "Overview"),
    ("hosts", "Hosts"),
    ("operations", "Operations"),
    ("timeline", "Timeline"),
    ("recovery", "Recovery"),
];

/// What a tab shows.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Location {
    path: String,
    /// The text in the page's search field.
    filter: String,
}

/// What every page is rendered from.
struct Page<'a> {
    feeds: &'a Feeds,
    session: &'a Session,
    view: &'a PlatformView,
    is_current: bool,
    /// The platform's time. It is later than the view's if that is stale.
    now: Timestamp,
    filter: String,
}

impl Page<'_> {
    fn matches(&self, texts: &[&str]) -> bool {
        self.filter.is_empty() || texts.iter().any(|text| text.to_lowercase().contains(&self.filter))
    }

    /// Why actions are disabled.
    fn obstacle(&self) -> Option<&'static str> {
        (!self.session.may_operate).then_some(READ_ONLY).or_else(|| (!self.is_current).then_some(NOT_CURRENT))
    }

    fn button(&self, label: &str, action: &Action) -> Markup {
        let obstacle = self.obstacle();
        html! { button type="button" data-action=(serde_json::json!(action)) disabled[obstacle.is_some()] title=[obstacle] { (label) } }
    }

    /// `3m ago` or `in 2d`.
    fn relative(&self, at: Timestamp) -> Markup {
        html! {
            time title={ (parts::utc(at)) " UTC" } {
                @if at > self.now.after(Millis::seconds(2)) { "in " (duration(at.since(self.now))) }
                @else { (duration(self.now.since(at))) " ago" }
            }
        }
    }
}

pub fn is_current(status: &Latest<PlatformView>) -> bool {
    status.error.is_none() && status.age() < FRESH && status.get().is_some_and(|view| view.stale.is_none())
}

pub async fn render(feeds: &Feeds, session: &Session, location: &Location) -> Markup {
    let status = feeds.status.get((), true).await;
    let path = location.path.trim_matches('/');
    let (section, name) = path.split_once('/').unwrap_or((path, ""));
    let Some(view) = status.get() else {
        return html! {
            (navigation(session, section, &status))
            main #content tabindex="-1" {
                @if let Some(error) = &status.error {
                    .blank role="alert" { h1 { "The platform cannot be read" } p.lines { (prose(error)) } p { "The console keeps trying." } }
                } @else {
                    .blank { h1 { "Connecting to " (session.platform) } p.loading { "Waiting for a coordinator" } }
                }
            }
        };
    };
    let now = view
        .at
        .after(status.age().into())
        .after(view.stale.as_ref().map(|stale| stale.age_ms).unwrap_or_default());
    let is_current = is_current(&status);
    let last_known = (!is_current).then(|| {
        let mut view = view.clone();
        view.withdraw_health();
        view
    });
    let page = Page {
        feeds,
        session,
        view: last_known.as_ref().unwrap_or(view),
        is_current,
        now,
        filter: location.filter.trim().to_lowercase(),
    };
    let content = match (section, name) {
        ("" | "without", host) => overview::render(&page, host).await,
        ("services", name) => service::render(&page, name).await,
        ("hosts", _) => hosts::render(&page),
        ("operations", "") => operations::list(&page).await,
        ("operations", id) => operations::one(&page, id).await,
        ("timeline", _) => timeline::render(&page).await,
        ("recovery", _) => recovery::render(&page).await,
        _ => missing("page", path),
    };
    html! {
        (navigation(session, section, &status))
        @if !page.is_current { (stale_banner(&page, status.error.as_deref())) }
        main #content .stale[!page.is_current] tabindex="-1" { (content) }
    }
}

fn navigation(session: &Session, section: &str, status: &Latest<PlatformView>) -> Markup {
    let operations = status.get().into_iter().flat_map(|view| &view.operations);
    let paused = operations.filter(|operation| operation.state == OperationState::NeedsOperator).count();
    let section = if ["without", "services"].contains(&section) { "" } else { section };
    html! {
        header #top {
            a.brand href="#/" { img src="/icon.svg" alt="Muster" width="20" height="20"; (session.platform) }
            nav aria-label="Pages" {
                @for (path, title) in SECTIONS {
                    a href={ "#/" (path) } aria-current=[(path == section).then_some("page")] {
                        (title)
                        @if path == "operations" && paused > 0 { span.count title="Paused operations" { (paused) } }
                    }
                }
            }
            span.muted { (session.operator) }
            @if is_current(status) { span.dot.good.live { "Live" } } @else { span.dot.warn { "Not live" } }
        }
    }
}

fn stale_banner(page: &Page<'_>, error: Option<&str>) -> Markup {
    let stale = page.view.stale.as_ref().filter(|_| error.is_none());
    let coordinators = &page.view.coordinators;
    let (initial, rest) = stale.map_or("no current status", |stale| stale.title(coordinators)).split_at(1);
    html! {
        aside #stale .banner {
            h2 {
                span role="alert" { (initial.to_uppercase()) (rest) ". " }
                "This is the last known state, " span #age { (duration(page.now.since(page.view.at))) } " old."
            }
            @if let Some(stale) = stale {
                p { "It is from coordinator " (stale.coordinator) ". Hosts in contact now: " b { (list(&stale.reachable_hosts)) } "." }
                p { b { "Next: " } (prose(&stale.hint(coordinators))) }
            } @else {
                p.lines { (prose(error.unwrap_or("Waiting for a coordinator."))) }
            }
        }
    }
}
