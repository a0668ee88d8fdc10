//! Bars as SVG, because the content security policy allows no `style` attribute.

use std::ops::Range;

use maud::{Markup, html};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{Gap, OperationView, Window};

use crate::DrillResult;

const TREND_RUNS: usize = 20;

fn percent(part: u64, whole: u64) -> String {
    format!("{:.1}%", (part as f64 * 100.0 / whole.max(1) as f64).min(100.0))
}

pub fn gauge(used: u64, limit: u64) -> Markup {
    html! { svg.gauge aria-hidden="true" { rect class=(if used > limit / 20 * 17 { "bad" } else { "busy" }) width=(percent(used, limit)) height="100%" {} } }
}

/// A restorable window on an axis that all services share.
pub fn window(axis: Range<Timestamp>, window: Window, gaps: &[Gap]) -> Markup {
    let whole = axis.end.since(axis.start).0;
    // A single backup is still visible.
    let least = whole / 100;
    let span = |class: &str, from: Timestamp, to: Timestamp| {
        html! {
            rect class=(class) x=(percent(from.since(axis.start).0.min(whole - least), whole)) width=(percent(to.since(from).0.max(least), whole)) height="100%" {}
        }
    };
    html! {
        svg.bar aria-hidden="true" {
            (span(if window.continuous { "reconnection" } else { "promotion" }, window.from, window.to))
            @for gap in gaps { (span("bad", gap.from, gap.to.unwrap_or(axis.end))) }
        }
    }
}

pub fn phases(phases: &[(&str, Millis)]) -> Markup {
    let sum = |phases: &[(&str, Millis)]| phases.iter().map(|(_, span)| span.0).sum();
    html! {
        @if !phases.is_empty() {
            svg.bar aria-hidden="true" { @for (index, (name, span)) in phases.iter().enumerate() {
                rect class=(name) x=(percent(sum(&phases[..index]), sum(phases))) width=(percent(span.0, sum(phases))) height="100%" {}
            } }
            p.phases { @for (name, span) in phases { span class=(name) { (name) " " b { (span) } } } }
        }
    }
}

/// One column for each run, oldest first.
pub fn trend(runs: &[(&OperationView, &DrillResult)]) -> Markup {
    let runs = &runs[runs.len().saturating_sub(TREND_RUNS)..];
    let highest = runs.iter().filter_map(|(_, result)| result.rto).max().unwrap_or_default().0.max(1);
    html! {
        svg.trend width=(TREND_RUNS * 11) height="36" { @for (index, (operation, result)) in runs.iter().enumerate() {
            @let height = 3 + result.rto.unwrap_or_default().0 * 33 / highest;
            a href={ "#/operations/" (operation.id) } {
                title { "run " (operation.id) ": " (result.verdict) @if let Some(rto) = result.rto { ", " (rto) } }
                rect class=(if result.problem.is_none() { "promotion" } else { "bad" }) x=(index * 11) y=(36 - height) width="8" height=(height) rx="1" {}
            }
        } }
    }
}
