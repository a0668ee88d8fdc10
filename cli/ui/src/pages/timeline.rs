//! Events and audit entries in one list, newest first.

use std::cmp::Reverse;

use maud::{Markup, html};

use super::Page;
use super::parts::{empty, loaded, prose, search, utc};

pub async fn render(page: &Page<'_>) -> Markup {
    let (events, audit) =
        tokio::join!(page.feeds.events.get((), true), page.feeds.audit.get((), page.session.may_audit));
    let list = loaded(&events, |events| {
        let events = events.iter().rev().map(|it| (it.index, it.at, &it.about, &it.text, false));
        let audited =
            audit.get().into_iter().flatten().map(|it| (it.index, it.at, &it.actor, &it.action, true));
        let mut entries: Vec<_> =
            events.chain(audited).filter(|(_, _, who, text, _)| page.matches(&[who, text])).collect();
        entries.sort_by_key(|(index, ..)| Reverse(*index));
        html! {
            @if entries.is_empty() { (empty("No recent entry matches.")) }
            ol.events { @for (_, at, who, text, is_audited) in entries {
                li { time { (utc(at)) } b { (who) } span { @if is_audited { span.tag.busy { "audit" } " " (text) } @else { (prose(text)) } } }
            } }
        }
    });
    html! {
        header { h1 { "Timeline" } span.muted { "The latest events and audit entries, in UTC." } (search("Filter entries")) }
        section {
            @if !page.session.may_audit { p.muted { "Only admins see audit entries." } }
            @else if let Some(error) = &audit.error { p.error { "Audit log: " (prose(error)) } }
            (list)
        }
    }
}
