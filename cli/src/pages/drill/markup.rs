//! A drill's report as a self-contained HTML page, and as JUnit XML. The template engine escapes every value.

use anyhow::Result;
use minijinja::value::Serde;
use minijinja::{AutoEscape, Environment, UndefinedBehavior};
use muster_model::time::Millis;
use serde_json::{Value, json};

use super::report::{DrillReport, Measured};
use super::{charts, span};
use crate::age::{utc, utc_clock};
use crate::output::{Paint, clean};

/// The page. Its trend is drawn from the earlier runs among `all`.
///
/// # Errors
/// The template is faulty.
pub fn html(report: &DrillReport, all: &[DrillReport]) -> Result<String> {
    let measured = || report.services.iter().chain([&report.main]);
    let longest = measured().filter_map(|service| service.rto_ms).max().unwrap_or_default();
    let timeline = report.timeline.iter().map(|(at, about, text)| {
        json!({ "clock": utc_clock(*at), "offset": report.offset(*at), "about": about, "text": text })
    });
    let mut values = common(report);
    values["main"] = service(&report.main, report.main.rto_ms.unwrap_or_default());
    values["others"] = report.services.iter().map(|other| service(other, longest)).collect();
    values["unmeasured"] = json!(report.unmeasured);
    let outside = report.outside.as_ref();
    values["outside"] =
        outside.map(|it| json!({ "url": it.url, "outage": it.outage(), "rows": it.rows() })).into();
    values["what"] = report.what().into();
    values["threshold"] = report.thresholds.rto_ms.map(|limit| limit.to_string()).into();
    values["healthy_after"] = span(report.healthy_after_ms).into();
    values["latency"] = charts::latency(report).into();
    values["trend"] = charts::trend(report, all).into();
    values["timeline"] = timeline.collect();
    values["trimmed"] = report.trimmed.into();
    render(&include_str!("page.html").replace("/* theme */\n", muster_ui::THEME), values)
}

/// One test suite with the run as its test case.
///
/// # Errors
/// The template is faulty.
pub fn junit(report: &DrillReport) -> Result<String> {
    let main = &report.main;
    let figure =
        |name: String, value: Option<u64>| value.map(|value| json!({ "name": name, "value": value }));
    let outside = report.outside.as_ref().map(|it| it.outage_ms);
    let spans =
        [("rto", main.rto_ms), ("healthy_after", report.healthy_after_ms), ("outside", outside)].into_iter();
    let spans =
        spans.chain(main.all_phases()).map(|(name, it)| figure(format!("{name}_ms"), it.map(|it| it.0)));
    let counts = [("run", report.run), ("lost", main.lost)].map(|(name, it)| figure(name.to_owned(), it));
    let rto = main.rto_ms.unwrap_or_default().0;
    let mut values = common(report);
    values["properties"] = counts.into_iter().chain(spans).flatten().collect();
    values["seconds"] = format!("{}.{:03}", rto / 1000, rto % 1000).into();
    values["lines"] = super::text(report, Paint::new(false)).lines().collect();
    render(include_str!("junit.xml"), values)
}

fn common(report: &DrillReport) -> Value {
    json!({
        "drill": report.drill,
        "service": report.service(),
        "run": report.run,
        "started": report.started.map(utc),
        "verdict": report.verdict().word(),
        "problem": report.problem(),
        "recovery": report.recovery(),
    })
}

/// One service, with a bar whose full width stands for `full`.
fn service(measured: &Measured, full: Millis) -> Value {
    let writer = measured.writer.as_ref();
    json!({
        "service": measured.service,
        "rto": span(measured.rto_ms),
        "http": measured.is_http(),
        "lost": measured.lost,
        "acked": writer.and_then(|writer| writer.acked),
        "unknown": writer.and_then(|writer| writer.unknown),
        "losses": measured.losses(),
        "phases": measured.phase_list(),
        "bar": charts::bar(measured, full),
        "fallback": measured.fallback_note(),
    })
}

fn render(template: &str, mut values: Value) -> Result<String> {
    remove_controls(&mut values);
    let mut environment = Environment::new();
    environment.set_auto_escape_callback(|_| AutoEscape::Html);
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    Ok(environment.render_str(template, Serde(&values))? + "\n")
}

/// XML cannot represent control characters, even escaped.
fn remove_controls(value: &mut Value) {
    match value {
        Value::String(text) => *text = clean(text).replace(['\u{fffe}', '\u{ffff}'], " "),
        Value::Array(items) => items.iter_mut().for_each(remove_controls),
        Value::Object(fields) => fields.values_mut().for_each(remove_controls),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
