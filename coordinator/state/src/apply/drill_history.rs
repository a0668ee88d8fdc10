//! Bounds the stored drill reports, so that a frequent drill does not displace the history of a rare one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use muster_model::ids::Name;
use serde_json::Value;

use crate::state::{DrillReport, State};

/// Reports kept in all.
const REPORTS_KEPT: usize = 200;
/// The newest reports of a series keep their timeline and latency, which are most of their size.
const DETAILS_KEPT: usize = 10;

/// Adds a report.
pub fn store(state: &mut State, report: DrillReport) {
    state.drills.push_back(Arc::new(report));
    // Coordinators of 0.1 drop the oldest report, and all replicas must agree.
    let by_series = state.pins_images();
    if by_series {
        trim(&mut state.drills);
    }
    if state.drills.len() > REPORTS_KEPT {
        let index = if by_series { oldest_of_longest_series(&state.drills) } else { 0 };
        state.drills.remove(index);
    }
}

/// The runs of one drill on one service form a series.
fn series(row: &DrillReport) -> (&Name, Option<&str>) {
    (&row.service, row.report["drill"].as_str())
}

/// Removes the details of the report that the newest one has pushed beyond [`DETAILS_KEPT`].
fn trim(reports: &mut VecDeque<Arc<DrillReport>>) {
    let Some(newest) = reports.back().cloned() else { return };
    let mut runs = reports.iter_mut().rev().filter(|row| series(row) == series(&newest));
    let Some(report) = runs.nth(DETAILS_KEPT).and_then(|row| Arc::make_mut(row).report.as_object_mut())
    else {
        return;
    };
    report.insert("timeline".to_owned(), Value::Array(Vec::new()));
    report.insert("trimmed".to_owned(), true.into());
    if let Some(writer) = report.get_mut("writer").and_then(Value::as_object_mut) {
        writer.remove("latency");
    }
}

fn oldest_of_longest_series(reports: &VecDeque<Arc<DrillReport>>) -> usize {
    let mut lengths = BTreeMap::new();
    for row in reports {
        *lengths.entry(series(row)).or_insert(0_usize) += 1;
    }
    let longest = lengths.values().max();
    reports.iter().position(|row| lengths.get(&series(row)) == longest).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use muster_model::ids::OperationId;
    use serde_json::json;

    use super::*;
    use crate::state::format::PINS_FORMAT;

    fn name(text: &str) -> muster_model::ids::Name {
        text.parse().unwrap()
    }

    /// Three runs of a rare drill, then 300 of a frequent one.
    fn history(format: u32) -> Vec<Arc<DrillReport>> {
        let mut state = State { format, ..State::default() };
        for run in 1..=303 {
            let report = json!({
                "drill": if run <= 3 { "monthly" } else { "hourly" }, "rto_ms": 900,
                "timeline": [[1, "h1", "down"]], "writer": { "acked": 7, "latency": { "max_ms": [2] } }
            });
            let (operation, service) = (OperationId(run), name("pg-main"));
            let row = DrillReport { operation, service, index: state.index, at: state.at, report };
            store(&mut state, row);
        }
        state.drills.into()
    }

    #[test]
    fn a_frequent_drill_displaces_only_its_own_runs_and_old_runs_keep_their_figures() {
        let kept = history(PINS_FORMAT);
        let runs: Vec<u64> = kept.iter().map(|row| row.operation.0).collect();
        assert_eq!(runs, (1..=3).chain(107..=303).collect::<Vec<u64>>());
        let detailed = kept.iter().filter(|row| row.report["trimmed"].is_null()).map(|row| row.operation.0);
        assert_eq!(detailed.collect::<Vec<_>>(), (1..=3).chain(294..=303).collect::<Vec<u64>>());
        let figures = json!({ "drill": "hourly", "rto_ms": 900, "timeline": [], "writer": { "acked": 7 }, "trimmed": true });
        assert_eq!(kept[3].report, figures);
    }

    #[test]
    fn an_older_format_keeps_the_newest_reports_unchanged() {
        let kept = history(PINS_FORMAT - 1);
        assert_eq!((kept.len(), kept[0].operation.0), (REPORTS_KEPT, 104));
        assert!(kept.iter().all(|row| row.report["trimmed"].is_null()));
    }
}
