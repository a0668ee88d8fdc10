//! Markup that several pages use.

use std::fmt::Display;

use maud::{Markup, Render, html};
use muster_model::ids::Name;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{HealthWord, ServiceView, labels};

use crate::feeds::Latest;

pub fn duration(span: Millis) -> String {
    labels::age(Timestamp(span.0), Timestamp(0))
}

/// `2026-11-24 06:28:41`
pub fn utc(at: Timestamp) -> String {
    format(at, "%F %T")
}

pub fn clock(at: Timestamp) -> String {
    format(at, "%T")
}

fn format(at: Timestamp, pattern: &str) -> String {
    let at = i64::try_from(at.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    at.map(|at| at.strftime(pattern).to_string()).unwrap_or_default()
}

pub fn list(items: &[impl Display]) -> String {
    if items.is_empty() {
        "none".to_owned()
    } else {
        items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    }
}

/// One of Muster's messages, whose commands are in backticks.
pub fn prose(text: &str) -> Markup {
    html! { @for (index, part) in text.split('`').enumerate() { @if index % 2 == 1 { code { (part) } } @else { (part) } } }
}

pub fn bullets<'a>(lines: impl IntoIterator<Item = &'a String>) -> Markup {
    html! { ul { @for line in lines { li { (prose(line)) } } } }
}

pub fn or_dash(value: Option<impl Render>) -> Markup {
    html! { @if let Some(value) = value { (value) } @else { span.muted { "–" } } }
}

pub fn empty(text: &str) -> Markup {
    html! { p.empty { (prose(text)) } }
}

pub fn missing(what: &str, name: &str) -> Markup {
    html! { .blank { h1 { "Not found" } p { "There is no " (what) " " code { (name) } "." } a href="#/" { "Back to the overview" } } }
}

/// A state in words, with a mark whose shape and color follow `tone`.
pub fn dot(tone: &str, label: impl Render) -> Markup {
    html! { span class={ "dot " (tone) } { (label) } }
}

pub fn health(service: &ServiceView) -> Markup {
    let (label, level) = labels::health_label(service);
    let tone = match level {
        None => "idle",
        Some(HealthWord::Healthy) => "good",
        Some(HealthWord::Degraded | HealthWord::Critical) => "warn",
        Some(HealthWord::Down | HealthWord::Unknown) => "bad",
    };
    dot(tone, label)
}

pub fn service_link(name: &Name) -> Markup {
    html! { a href={ "#/services/" (name) } { (name) } }
}

pub fn search(label: &str) -> Markup {
    html! { input #filter type="search" placeholder=(label) aria-label=(label) maxlength="200"; }
}

pub fn figure(title: &str, value: impl Render, note: impl Render) -> Markup {
    html! { div { dt { (title) } dd { (value) small { (note) } } } }
}

/// A table whose rows become cards on a narrow screen.
pub fn table<const N: usize>(titles: [&str; N], rows: impl IntoIterator<Item = [Markup; N]>) -> Markup {
    html! {
        table.list {
            thead { tr { @for title in titles { th scope="col" { (title) } } } }
            tbody { @for row in rows { tr { @for (title, cell) in titles.iter().zip(row) { td data-title=(title) { div { (cell) } } } } } }
        }
    }
}

/// The content for a view that may still be loading, have failed, or be outdated.
pub fn loaded<V>(latest: &Latest<V>, content: impl FnOnce(&V) -> Markup) -> Markup {
    html! {
        @if let Some(error) = &latest.error {
            p.error.lines { (prose(error)) @if latest.get().is_some() { " The data below is " (duration(latest.age().into())) " old." } }
        }
        @if let Some(value) = latest.get() { (content(value)) } @else if latest.error.is_none() { p.loading { "Loading" } }
    }
}
