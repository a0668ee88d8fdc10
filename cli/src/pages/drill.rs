//! A drill's report for people and for CI: as text here, and as a history, an HTML page and JUnit XML below.

mod charts;
mod history;
mod markup;
mod outside;
mod report;

pub use history::history;
pub use markup::{html, junit};
pub use outside::{Attempts, OutsideReport};
pub use report::DrillReport;

use muster_model::time::Millis;

use self::report::{Measured, Verdict};
use super::section;
use crate::age::utc_clock;
use crate::output::{Paint, Table, Tone, clean};

/// The report as text.
#[must_use]
pub fn text(report: &DrillReport, paint: Paint) -> String {
    let verdict = report.verdict();
    let tone = if verdict == Verdict::Passed { Tone::Good } else { Tone::Bad };
    let verdict = match report.problem() {
        Some(problem) => format!("{}: {}", verdict.word(), clean(&problem)),
        None => verdict.word().to_owned(),
    };
    let title = paint.tone(Tone::Strong, &format!("drill {}", clean(&report.drill)));
    let mut text = format!("{title}   {}\n", paint.tone(tone, &verdict));
    for (head, value) in lines(report) {
        text.push_str(&format!("  {head:<15} {}\n", clean(&value)));
    }
    if let Some(outside) = &report.outside {
        let mut table = Table::new(&["ADDRESS", "OUTAGE", "FAILED", "LAST ERROR"]);
        for row in outside.rows() {
            table.row(Tone::Plain, row);
        }
        section(&mut text, paint, "From outside", table.render(paint).lines().map(str::to_owned));
    }
    section(&mut text, paint, "Other services", other_services(&report.services, paint));
    let unmeasured = report.unmeasured.iter().map(|it| clean(&format!("{}: {}", it.service, it.reason)));
    section(&mut text, paint, "Not measured", unmeasured);
    let timeline = report.timeline.iter().map(|(at, about, what)| {
        format!("{}  {}  {}  {}", utc_clock(*at), report.offset(*at), clean(about), clean(what))
    });
    section(&mut text, paint, "Timeline", timeline);
    text
}

fn lines(report: &DrillReport) -> Vec<(&'static str, String)> {
    let main = &report.main;
    let mut lines = vec![("fault", report.what())];
    lines.push(("RTO", known(main.rto_ms, main.rto_meaning())));
    lines.extend(main.phase_list().map(|phases| ("phases", phases)));
    if let Some(outside) = &report.outside {
        let meaning = format!("the longest time in which some address of {} failed", outside.url);
        lines.push(("outside", format!("{} ({meaning})", outside.outage())));
    }
    lines.push((if main.is_http() { "requests" } else { "lost" }, main.losses()));
    if let Some(present) = report.unacknowledged_present.filter(|_| !main.is_http()) {
        lines.push(("unacknowledged", format!("{present} committed without an acknowledgement")));
    }
    if let Some(writer) = &main.writer {
        let gaps: Vec<String> = writer.gaps.iter().map(|gap| gap.ms.to_string()).collect();
        let gaps = if gaps.is_empty() { "none over 500ms".to_owned() } else { gaps.join(", ") };
        lines.push((if main.is_http() { "gaps" } else { "write gaps" }, gaps));
    }
    let healthy = known(report.healthy_after_ms, "from the fault until the service was healthy again");
    lines.push(("healthy after", healthy));
    lines.extend(report.recovery().map(|recovery| ("recovered by", recovery.to_owned())));
    lines.extend(main.fallback_note().map(|note| ("fallback", note)));
    lines
}

fn other_services(services: &[Measured], paint: Paint) -> Vec<String> {
    if services.is_empty() {
        return Vec::new();
    }
    let mut table = Table::new(&["SERVICE", "RTO", "RESULT", "PHASES"]);
    for other in services {
        let tone = if other.has_losses() { Tone::Warn } else { Tone::Plain };
        let phases = other.phase_list().unwrap_or_default();
        table.row(tone, [other.service.clone(), span(other.rto_ms), other.losses(), phases]);
    }
    let note = |other: &Measured| Some(clean(&format!("{}: {}", other.service, other.fallback_note()?)));
    table.render(paint).lines().map(str::to_owned).chain(services.iter().filter_map(note)).collect()
}

fn span(span: Option<Millis>) -> String {
    span.map_or_else(|| "unknown".to_owned(), |span| span.to_string())
}

fn known(span: Option<Millis>, what: &str) -> String {
    span.map_or_else(|| "unknown".to_owned(), |span| format!("{span} ({what})"))
}

#[cfg(test)]
mod tests {
    use super::super::sample::NOW;
    use super::*;
    use serde_json::json;

    #[test]
    fn a_report_shows_rto_losses_and_the_recovery_mechanism() {
        let json = json!({
            "drill": "kill-primary", "service": "pg-main", "fault": "kill-container", "target": "pg-main/1", "host": "h1",
            "started": NOW.0 - 9000, "fault_at": NOW, "healthy_at": NOW.0 + 4000, "healthy_after_ms": 4000,
            "rto_ms": 420, "lost": 0, "unacknowledged_present": 1, "acted": "release",
            "writer": {"acked": 4213, "gaps": [], "endpoint": "x"},
            "timeline": [[NOW.0 - 100, "pg-main/1", "stopped"], [NOW.0 + 350, "pg-main/2", "leader"]],
            "passed": true, "missed": [], "failure": null
        });
        let report: DrillReport = serde_json::from_value(json).unwrap();
        let expected = "\
drill kill-primary   passed
  fault           kill-container of pg-main/1 on h1
  RTO             420ms (the longest time between two acknowledged writes)
  lost            0 of 4213 acknowledged writes lost
  unacknowledged  1 committed without an acknowledgement
  write gaps      none over 500ms
  healthy after   4.0s (from the fault until the service was healthy again)
  recovered by    failover after the agent confirmed the stop

Timeline
  06:28:40  -0.1s  pg-main/1  stopped
  06:28:41  +0.3s  pg-main/2  leader
";
        assert_eq!(text(&report, Paint::new(false)), expected);
        assert_eq!(report.summary(), "RTO 420ms, 0 of 4213 acknowledged writes lost");
    }

    #[test]
    fn a_drill_that_failed_early_has_a_report_too() {
        let json = json!({"drill": "x", "rto_ms": null, "lost": null, "writer": null, "failure": "gave up: no writer"});
        let report: DrillReport = serde_json::from_value(json).unwrap();
        let printed = text(&report, Paint::new(false));
        assert!(printed.starts_with("drill x   failed: gave up: no writer\n"), "{printed}");
    }
}
