//! The geometry of the HTML page's charts, in the units of their SVG `viewBox`.

use muster_model::time::{Millis, Timestamp};
use serde_json::{Value, json};

use super::history::Trend;
use super::report::{DrillReport, Latency, Measured, Verdict};
use crate::age::utc;

/// The plot area. `page.html` draws the axes around it.
const LEFT: f64 = 52.0;
const RIGHT: f64 = 892.0;
const TOP: f64 = 22.0;
const BOTTOM: f64 = 162.0;
/// Runs in the trend chart.
const TREND_RUNS: usize = 30;
/// Steps in the latency chart. Writers send fewer, but a report can come from a file.
const STEPS_MAX: usize = 1_000;

/// Maps `from..to` linearly to `start..end`, and clamps.
#[derive(Clone, Copy)]
struct Scale {
    from: f64,
    to: f64,
    start: f64,
    end: f64,
}

impl Scale {
    const fn horizontal(from: f64, to: f64) -> Self {
        Self { from, to, start: LEFT, end: RIGHT }
    }

    const fn vertical(to: f64) -> Self {
        Self { from: 0.0, to, start: BOTTOM, end: TOP }
    }

    fn at(self, value: f64) -> f64 {
        let share = ((value - self.from) / (self.to - self.from).max(f64::EPSILON)).clamp(0.0, 1.0);
        round(self.start + share * (self.end - self.start))
    }
}

fn round(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

/// The smallest of 1, 2, 5, 10, 20 and so on that divides `range` into at most `parts`.
fn tick_step(range: f64, parts: f64) -> f64 {
    let least = (range / parts).max(1.0);
    let power = 10_f64.powi(least.log10().floor() as i32);
    [1.0, 2.0, 5.0].into_iter().map(|it| it * power).find(|step| *step >= least).unwrap_or(10.0 * power)
}

fn tick_label(ms: f64) -> String {
    match ms.abs() {
        0.0 => "0".to_owned(),
        ..1000.0 => format!("{ms}ms"),
        _ => format!("{}s", ms / 1000.0),
    }
}

/// The parts as consecutive ranges of a scale, starting at the value `from`.
fn stack(parts: &[(&'static str, Millis)], mut from: f64, scale: Scale) -> Vec<Value> {
    let range = |(name, span): &(&str, Millis)| {
        let start = scale.at(from);
        from += span.0 as f64;
        let end = scale.at(from);
        json!({ "name": name, "span": span.to_string(), "at": start.min(end), "size": round((end - start).abs()) })
    };
    parts.iter().map(range).collect()
}

/// A service's outage as percentages of `full`.
pub fn bar(measured: &Measured, full: Millis) -> Vec<Value> {
    stack(&measured.parts(), 0.0, Scale { from: 0.0, to: full.0 as f64, start: 0.0, end: 100.0 })
}

/// Latency on a logarithmic scale over the time since the fault, in front of the outage.
pub fn latency(report: &DrillReport) -> Option<Value> {
    let series: &Latency = report.main.writer.as_ref()?.latency.as_ref()?;
    let values = &series.max_ms[..series.max_ms.len().min(STEPS_MAX)];
    let slowest = values.iter().flatten().max()?;
    let zero = report.fault_at.unwrap_or(series.from_ms);
    let since = |at: Timestamp| at.0 as f64 - zero.0 as f64;
    let (from, step) = (since(series.from_ms), series.step_ms.max(1) as f64);
    let x = Scale::horizontal(from, from + step * values.len() as f64);
    let middle = |index: usize| x.at(from + step * (index as f64 + 0.5));
    let decades = (*slowest as f64).log10().ceil().max(2.0);
    let y = Scale::vertical(decades);

    let (mut line, mut is_drawing) = (String::new(), false);
    for (index, value) in values.iter().enumerate() {
        if let Some(ms) = value {
            let point = format!("{} {}", middle(index), y.at((*ms.max(&1) as f64).log10()));
            // A segment without length draws an isolated value as a dot.
            line += &if is_drawing { format!("L{point}") } else { format!("M{point}h0") };
        }
        is_drawing = value.is_some();
    }
    let every = tick_step(x.to - x.from, 10.0);
    let times =
        (0..=10).map(|tick| ((from / every).ceil() + f64::from(tick)) * every).filter(|ms| *ms <= x.to);
    let levels = (0..=decades as i32).map(|power| (f64::from(power), 10_f64.powi(power)));
    let failed = series.failed.iter().filter(|index| **index < values.len()).take(STEPS_MAX);
    let outage = report.main.outage().map(|gap| stack(&report.main.parts(), since(gap.from_ms), x));
    Some(json!({
        "line": line,
        "step": Millis(series.step_ms).to_string(),
        "failed": failed.map(|index| middle(*index)).collect::<Vec<_>>(),
        "outage": outage.unwrap_or_default(),
        "fault": report.fault_at.filter(|_| (x.from..=x.to).contains(&0.0)).map(|_| x.at(0.0)),
        "times": times.map(|ms| json!({ "at": x.at(ms), "label": tick_label(ms) })).collect::<Vec<_>>(),
        "levels": levels.map(|(at, ms)| json!({ "at": y.at(at), "label": tick_label(ms) })).collect::<Vec<_>>(),
    }))
}

/// The RTO of the completed runs of the report's drill and service, up to the report itself. Absent if there is only one.
pub fn trend(report: &DrillReport, all: &[DrillReport]) -> Option<Value> {
    let is_earlier = |other: &&DrillReport| {
        other.drill == report.drill && other.service() == report.service() && other.started < report.started
    };
    let runs = all.iter().filter(is_earlier).chain([report]);
    let runs: Vec<(&DrillReport, Millis)> = runs.filter_map(|run| Some((run, run.measured_rto()?))).collect();
    let runs = &runs[runs.len().saturating_sub(TREND_RUNS)..];
    let trend =
        Trend::of(&runs.iter().map(|(_, rto)| *rto).collect::<Vec<_>>()).filter(|_| runs.len() > 1)?;
    // A distant threshold would flatten the bars.
    let threshold = report.thresholds.rto_ms.filter(|limit| limit.0 / 3 <= trend.worst.0);
    let highest = threshold.map_or(trend.worst, |limit| limit.max(trend.worst)).0 as f64;
    let every = tick_step(highest, 4.0);
    let ticks = (highest / every).ceil().max(1.0);
    let (x, y) = (Scale::horizontal(0.0, runs.len() as f64), Scale::vertical(ticks * every));
    let width = round(((RIGHT - LEFT) / runs.len() as f64 * 0.62).min(44.0));
    let bars = runs.iter().enumerate().map(|(index, (run, rto))| {
        let middle = x.at(index as f64 + 0.5);
        json!({
            "middle": middle,
            "left": round(middle - width / 2.0),
            "top": y.at(rto.0 as f64),
            "parts": stack(&run.main.parts(), 0.0, y),
            "run": run.run,
            "rto": rto.to_string(),
            "started": run.started.map(utc),
            "verdict": run.verdict().word(),
            "current": std::ptr::eq(*run, report),
        })
    });
    let levels = (0..=ticks as i32).map(|tick| f64::from(tick) * every);
    Some(json!({
        "bars": bars.collect::<Vec<_>>(),
        "width": width,
        "passed": runs.iter().filter(|(run, _)| run.verdict() == Verdict::Passed).count(),
        "median": trend.median.to_string(),
        "worst": trend.worst.to_string(),
        "threshold": threshold.map(|limit| y.at(limit.0 as f64)),
        "levels": levels.map(|ms| json!({ "at": y.at(ms), "label": tick_label(ms) })).collect::<Vec<_>>(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latency_line_breaks_where_nothing_was_acknowledged() {
        let series =
            json!({ "from_ms": 9_000, "step_ms": 1_000, "max_ms": [1, 10, null, 100], "failed": [2, 77] });
        let gaps = json!([{ "from_ms": 11_000, "ms": 1_000 }]);
        let report =
            json!({ "fault_at": 11_000, "rto_ms": 1_000, "writer": { "latency": series, "gaps": gaps } });
        let chart = latency(&serde_json::from_value(report).unwrap()).unwrap();
        assert_eq!(chart["line"], "M157 162h0L367 92M787 22h0");
        assert_eq!((&chart["failed"], &chart["fault"]), (&json!([577.0]), &json!(472.0)));
        assert_eq!(
            chart["outage"],
            json!([{ "name": "outage", "span": "1.0s", "at": 472.0, "size": 210.0 }])
        );
    }

    #[test]
    fn ticks_are_round_numbers() {
        let steps = [0.0, 4_000.0, 4_100.0, 21_000.0].map(|range| tick_label(tick_step(range, 4.0)));
        assert_eq!(steps, ["1ms", "1s", "2s", "10s"]);
    }
}
