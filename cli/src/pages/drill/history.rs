//! Past runs of drills, and the trend of their RTO.

use std::collections::BTreeMap;

use muster_model::time::Millis;

use super::report::{DrillReport, Verdict};
use crate::age::utc;
use crate::output::{Paint, Table, Tone};

/// Runs in a sparkline.
const SPARK_RUNS: usize = 20;

/// The RTO over the completed runs of one drill on one service.
#[derive(Debug, PartialEq, Eq)]
pub struct Trend {
    pub median: Millis,
    pub worst: Millis,
    pub latest: Millis,
    /// The latest run against the median of those before it, in percent.
    pub change: Option<i128>,
}

impl Trend {
    /// From RTOs, oldest first.
    pub fn of(rtos: &[Millis]) -> Option<Self> {
        let (latest, before) = rtos.split_last()?;
        let base = median(before).map(|base| i128::from(base.0)).filter(|base| *base > 0);
        let change = base.map(|base| (i128::from(latest.0) - base) * 100 / base);
        Some(Self { median: median(rtos)?, worst: *rtos.iter().max()?, latest: *latest, change })
    }
}

fn median(spans: &[Millis]) -> Option<Millis> {
    let mut sorted = spans.to_vec();
    sorted.sort_unstable();
    let (low, high) = (sorted.get(sorted.len().checked_sub(1)? / 2)?, sorted.get(sorted.len() / 2)?);
    Some(Millis(low.0.midpoint(high.0)))
}

/// The runs, oldest first, and then one line for each drill and service.
#[must_use]
pub fn history(reports: &[DrillReport], paint: Paint) -> String {
    let heads = ["RUN", "STARTED (UTC)", "DRILL", "SERVICE", "RESULT", "RTO", "LOST", "PHASES"];
    let mut runs = Table::new(&heads);
    let mut series: BTreeMap<(&str, &str), Vec<&DrillReport>> = BTreeMap::new();
    for report in reports {
        series.entry((&report.drill, report.service())).or_default().push(report);
        let cells = [
            cell(report.run),
            cell(report.started.map(utc)),
            report.drill.clone(),
            report.service().to_owned(),
            report.verdict().word().to_owned(),
            cell(report.main.rto_ms),
            cell(report.main.lost.filter(|_| !report.main.is_http())),
            cell(report.main.phase_list()),
        ];
        runs.row(if report.verdict() == Verdict::Passed { Tone::Plain } else { Tone::Bad }, cells);
    }
    let mut trends =
        Table::new(&["DRILL", "SERVICE", "PASSED", "MEDIAN", "WORST", "LATEST", "CHANGE", "TREND"]);
    for ((drill, service), reports) in series {
        let rtos: Vec<Millis> = reports.iter().filter_map(|report| report.measured_rto()).collect();
        let passed = reports.iter().filter(|report| report.verdict() == Verdict::Passed).count();
        let trend = Trend::of(&rtos);
        let trend = trend.as_ref();
        let cells = [
            drill.to_owned(),
            service.to_owned(),
            format!("{passed} of {}", reports.len()),
            cell(trend.map(|trend| trend.median)),
            cell(trend.map(|trend| trend.worst)),
            cell(trend.map(|trend| trend.latest)),
            cell(trend.and_then(|trend| trend.change).map(|percent| format!("{percent:+}%"))),
            sparkline(&rtos[rtos.len().saturating_sub(SPARK_RUNS)..]),
        ];
        trends.row(Tone::Plain, cells);
    }
    format!("{}\n{}", runs.render(paint), trends.render(paint))
}

fn cell(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// The scale starts at zero, so that noise does not look like a trend.
fn sparkline(rtos: &[Millis]) -> String {
    const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let worst = rtos.iter().map(|rto| rto.0).max().unwrap_or(0).max(1) as f64;
    rtos.iter().map(|rto| BARS[(rto.0 as f64 / worst * 7.0).round() as usize]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trend_compares_the_latest_run_with_the_median_before_it() {
        let rtos = [3_000, 20_000, 4_000, 5_000].map(Millis);
        let expected =
            Trend { median: Millis(4_500), worst: Millis(20_000), latest: Millis(5_000), change: Some(25) };
        assert_eq!(Trend::of(&rtos), Some(expected));
        assert_eq!(sparkline(&rtos), "▂█▂▃");
        assert_eq!(Trend::of(&[]), None);
        assert_eq!(Trend::of(&[Millis(0), Millis(u64::MAX)]).unwrap().change, None);
    }
}
