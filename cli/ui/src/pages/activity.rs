//! The statements and locks on a database's page.

use maud::{Markup, Render, html};
use muster_model::time::Millis;
use muster_model::view::{ActivityView, ServiceView, SqlSessionView, StatementView};

use super::Page;
use super::parts::{dot, duration, empty, list, loaded, or_dash, prose, table};
use crate::Action;

const ROWS_MAX: usize = 10;

pub async fn render(page: &Page<'_>, service: &ServiceView) -> Markup {
    if service.stopped || !["postgres", "mariadb"].contains(&service.kind.as_str()) {
        return html! {};
    }
    if !page.session.may_operate {
        return html! { section #queries { h2 { "Queries" } (empty("A viewer cannot read queries.")) } };
    }
    let latest = page.feeds.activity.get(service.name.clone(), page.is_current).await;
    html! {
        section #queries { h2 { "Queries" } (loaded(&latest, statements)) }
        @if let Some(view) = latest.get().filter(|_| latest.error.is_none()) { section #locks { h2 { "Transactions and locks" } (sessions(page, view)) } }
    }
}

fn statements(view: &ActivityView) -> Markup {
    let row = |it: &StatementView| {
        [
            html! { code { (it.query) } small { (or_dash(it.database.as_ref())) } },
            format!("{:.0}\u{a0}ms", it.total_ms).render(),
            html! { (it.calls) @if it.running > 0 { small { (it.running) "\u{a0}running" } } },
            or_dash(it.mean_ms.map(|mean| format!("{mean:.2}\u{a0}ms"))),
            it.rows.render(),
        ]
    };
    html! {
        @if view.statements.is_empty() { (empty("No statement ran.")) }
        @else { (table(["Statement", "Time", "Calls", "Mean", "Rows"], view.statements.iter().take(ROWS_MAX).map(row))) }
        small { "Measured on " (view.slot) " for " (duration(Millis(view.interval_ms.into()))) ". " (prose(&view.advice().unwrap_or_default())) }
    }
}

fn sessions(page: &Page<'_>, view: &ActivityView) -> Markup {
    let Some(oldest) = view.oldest() else { return empty("No transaction is open.") };
    let row = |it: &SqlSessionView| {
        let action =
            Action::Interrupt { slot: view.slot.clone(), session: it.id.clone(), terminate: !it.active };
        [
            html! { (it.id) small { (or_dash(it.user.as_ref())) } },
            or_dash((it.blocks > 0).then(|| dot("warn", it.blocks))),
            html! { (it.state) @if !it.blocked_by.is_empty() { small { "waits for " (list(&it.blocked_by)) } } },
            duration(Millis(it.transaction_ms)).render(),
            html! { @if !it.query.is_empty() { code { (it.query) } } },
            html! { @if it.number > 0 { (page.button(if it.active { "Cancel" } else { "Terminate" }, &action)) } },
        ]
    };
    html! {
        (table(["Session", "Blocks", "State", "Age", "Statement", ""], view.sessions.iter().take(ROWS_MAX).map(row)))
        small { "The oldest transaction is that of " (oldest.id) ", at " (duration(Millis(oldest.transaction_ms))) ". For more: " code { "muster top " (view.slot.service) " --locks" } }
    }
}
