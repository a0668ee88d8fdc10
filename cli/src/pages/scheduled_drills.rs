//! The scheduled drills on the status pages.

use muster_model::ids::Name;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{DrillRun, DrillScheduleView, DrillVerdict, PlatformView};

use crate::age::{age, utc};
use crate::output::{Paint, Table, Tone, clean};

/// A table of all drills, or those of one service, and a line for each skip. Empty without drills.
#[must_use]
pub fn lines(view: &PlatformView, service: Option<&Name>, paint: Paint) -> Vec<String> {
    let mut table = Table::new(&["NAME", "SERVICE", "LAST RESULT", "NEXT (UTC)"]);
    let mut skips = Vec::new();
    for drill in view.drills.iter().filter(|drill| service.is_none_or(|name| drill.service == *name)) {
        let has_failed = drill.last.as_ref().is_some_and(|last| last.result != DrillVerdict::Passed);
        let last = drill.last.as_ref().map_or_else(|| "none yet".to_owned(), |last| result(last, view.at));
        table.row(
            if has_failed || drill.overdue { Tone::Warn } else { Tone::Plain },
            [drill.name.to_string(), drill.service.to_string(), last, next(drill, view.at)],
        );
        skips.extend(drill.skipped.as_ref().map(|skip| {
            let line =
                format!("{} was skipped {} ago: {}", drill.name, age(view.at, skip.at), clean(&skip.text));
            paint.tone(Tone::Warn, &line)
        }));
    }
    if table.is_empty() {
        return Vec::new();
    }
    table.render(paint).lines().map(str::to_owned).chain(skips).collect()
}

fn result(last: &DrillRun, now: Timestamp) -> String {
    let rto = last.rto_ms.map(|rto| format!(", RTO {}", Millis(rto))).unwrap_or_default();
    let lost = last.lost.map(|lost| format!(", {lost} lost")).unwrap_or_default();
    format!("{} {} ago{rto}{lost}", last.result.name(), age(now, last.ended))
}

fn next(drill: &DrillScheduleView, now: Timestamp) -> String {
    match (drill.running, drill.next) {
        (Some(operation), _) => format!("running (operation {operation})"),
        (None, Some(next)) if next > now => format!("{} (in {})", utc(next), age(next, now)),
        (None, Some(_)) => "after the current drill".to_owned(),
        (None, None) => "not scheduled".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use muster_model::ids::OperationId;
    use muster_model::view::DrillSkip;

    use super::super::sample;
    use super::*;

    #[test]
    fn a_drill_shows_its_last_result_its_skip_and_its_next_run() {
        let mut view = sample::platform();
        assert_eq!(lines(&view, None, Paint::new(false)), Vec::<String>::new());
        let ago = |seconds: u64| Timestamp(view.at.0 - seconds * 1_000);
        let last = DrillRun {
            operation: OperationId(7),
            ended: ago(10_800),
            result: DrillVerdict::Missed,
            rto_ms: Some(6_200),
            lost: Some(0),
            detail: String::new(),
        };
        let skip = DrillSkip { at: ago(300), code: "drill-host-down".into(), text: "host h3 is down".into() };
        view.drills = vec![DrillScheduleView {
            name: sample::name("hourly"),
            service: sample::name("pg-main"),
            schedule: "0 * * * *".to_owned(),
            next: Some(view.at.after(Millis::seconds(600))),
            running: None,
            last: Some(last),
            skipped: Some(skip),
            overdue: false,
        }];
        let expected = [
            "NAME     SERVICE   LAST RESULT                       NEXT (UTC)",
            "hourly   pg-main   missed 3h ago, RTO 6.2s, 0 lost   2026-11-24 06:38:41 (in 10m)",
            "hourly was skipped 5m ago: host h3 is down",
        ];
        assert_eq!(lines(&view, None, Paint::new(false)), expected);
        assert!(lines(&view, Some(&sample::name("web")), Paint::new(false)).is_empty());
    }
}
