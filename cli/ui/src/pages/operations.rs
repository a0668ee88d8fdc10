//! Operations, their questions, and drills while they run.

use maud::{Markup, Render, html};
use muster_model::view::{OperationState, OperationView, labels, operation_name};

use super::parts::{
    self, clock, dot, duration, empty, figure, loaded, missing, or_dash, prose, service_link,
};
use super::{Page, charts, matrix};
use crate::{Action, DrillResult};

const ENDED_MAX: usize = 100;

fn state(operation: &OperationView) -> Markup {
    let tone = match operation.state {
        OperationState::Running => "busy",
        OperationState::Done => "good",
        OperationState::Cancelled => "idle",
        OperationState::NeedsOperator | OperationState::RolledBack => "warn",
        OperationState::Failed => "bad",
    };
    dot(tone, labels::operation_word(operation.state))
}

pub fn verdict(result: &DrillResult) -> Markup {
    dot(if result.problem.is_none() { "good" } else { "bad" }, result.verdict)
}

pub fn table<'a>(page: &Page<'_>, operations: impl Iterator<Item = &'a OperationView>) -> Markup {
    let row = |one: &OperationView| {
        let title =
            html! { a href={ "#/operations/" (one.id) } { (operation_name(&one.kind)) " " (one.id) } };
        [title, service_link(&one.service), state(one), page.relative(one.started), prose(&one.step)]
    };
    parts::table(["Operation", "Service", "State", "Started", "Step"], operations.map(row))
}

pub async fn list(page: &Page<'_>) -> Markup {
    let (open, all) = (&page.view.operations, page.feeds.operations.get((), page.is_current).await);
    html! {
        h1 { "Operations" }
        @for operation in open { (question(page, operation)) }
        section #running { h2 { "In progress" } @if open.is_empty() { (empty("No operation is in progress.")) } @else { (table(page, open.iter())) } }
        section #ended {
            h2 { "Finished" }
            (loaded(&all, |all| {
                let mut ended = all.iter().rev().map(|(one, _)| one).filter(|one| one.ended.is_some()).take(ENDED_MAX).peekable();
                if ended.peek().is_none() { empty("Updates, switchovers, restores and drills will be listed here.") } else { table(page, ended) }
            }))
        }
    }
}

fn question(page: &Page<'_>, operation: &OperationView) -> Markup {
    let OperationView { id, step, .. } = operation;
    html! {
        @if operation.state == OperationState::NeedsOperator {
            article.problem.warn id={ "question/" (id) } {
                header { h2 { "Operation " (id) " on " (operation.service) " is paused" } span {} span.tag.warn { "Waiting for you" } }
                p { (prose(step)) }
                @if let Some(hint) = &operation.remedy { p.muted { (prose(hint)) } }
                p.actions {
                    (page.button("Continue", &Action::Continue { id: *id, question: step.clone() }))
                    (page.button("Cancel operation", &Action::Cancel { id: *id }))
                }
            }
        }
    }
}

pub async fn one(page: &Page<'_>, id: &str) -> Markup {
    let Ok(number) = id.parse::<u64>() else { return missing("operation", id) };
    let all = page.feeds.operations.get((), page.is_current).await;
    if let Some(open) = page.view.operations.iter().find(|one| one.id.0 == number) {
        return details(page, open, None);
    }
    loaded(&all, |all| match all.iter().find(|(one, _)| one.id.0 == number) {
        Some((one, result)) => details(page, one, result.as_ref()),
        None if all.iter().all(|(one, _)| one.id.0 < number) => {
            html! { p.loading { "Waiting for operation " (number) } }
        }
        None => missing("operation", id),
    })
}

fn details(page: &Page<'_>, operation: &OperationView, result: Option<&DrillResult>) -> Markup {
    let OperationView { id, service, .. } = operation;
    let parts: Vec<_> = page
        .view
        .services
        .iter()
        .filter(|one| one.name == *service || one.owner.as_ref() == Some(service))
        .collect();
    html! {
        header {
            h1 { (operation_name(&operation.kind)) " " (id) " of " (service_link(service)) }
            span #state { (result.map_or_else(|| state(operation), verdict)) }
            span.muted {
                "started " (page.relative(operation.started))
                @if let Some(ended) = operation.ended { ", took " (duration(ended.since(operation.started))) }
            }
            @if operation.state == OperationState::Running { (page.button("Cancel operation", &Action::Cancel { id: *id })) }
        }
        (question(page, operation))
        @if let Some(result) = result { (drill(operation, result)) }
        @if let Some(member) = &operation.failure {
            section #failure { h2 { (member.slot) ": " (member.failure.cause) } pre.command { (member.failure.log.join("\n")) } }
        }
        @if !parts.is_empty() { section #placement { h2 { "Members now" } (matrix::render(page, &parts, "", None)) } }
        section #steps {
            h2 { "Steps" }
            ol.events { @for (at, line) in &operation.log { li { time { (clock(*at)) } span { (prose(line)) } } } }
            @if operation.ended.is_none() || operation.log.last().is_none_or(|(_, line)| *line != operation.step) {
                p.loading[operation.state == OperationState::Running] { (prose(&operation.step)) }
            }
        }
    }
}

fn drill(operation: &OperationView, result: &DrillResult) -> Markup {
    html! {
        dl.figures {
            (figure("Recovery time (RTO)", or_dash(result.rto.map(|rto| rto.to_string())), html! { @if let Some(limit) = result.limit { "threshold " (limit) } }))
            (figure("Data", html! { span.words { (result.losses) } }, ""))
            (figure("Fault", html! { span.words { (result.fault) } }, result.drill.render()))
        }
        section #outage {
            h2 { "The outage" }
            @if let Some(problem) = &result.problem { p.error { (prose(problem)) } }
            (charts::phases(&result.phases))
            small { "The full report: " code { "muster drill show " (operation.id) " --html report.html" } }
        }
    }
}
