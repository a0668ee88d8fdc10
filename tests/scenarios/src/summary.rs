//! The tally as a table: how often each item ran, what a client waited for, what was lost.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde_json::Value;

use crate::tally::Run;

/// One line for each item, in Markdown.
pub fn table(runs: &[Run]) -> String {
    let mut items: BTreeMap<&str, Vec<&Run>> = BTreeMap::new();
    for run in runs {
        items.entry(&run.item).or_default().push(run);
    }
    let mut out = String::from(
        "| item | right of all runs | longest gap, ms: median (worst) | acknowledged | lost |\n|---|---|---|---|---|\n",
    );
    for (item, runs) in items {
        let right: Vec<&Value> =
            runs.iter().filter(|run| run.result == "ok").map(|run| &run.samples).collect();
        let mut gaps: Vec<u64> = right.iter().filter_map(|samples| gap(samples)).collect();
        gaps.sort_unstable();
        let gap = match (gaps.get(gaps.len() / 2), gaps.last()) {
            (Some(median), Some(worst)) => format!("{median} ({worst})"),
            _ => String::new(),
        };
        let sum = |keys: &[&str]| {
            let found: Vec<u64> = right.iter().filter_map(|samples| number(samples, keys)).collect();
            if found.is_empty() { String::new() } else { found.iter().sum::<u64>().to_string() }
        };
        let (acked, lost) = (sum(&["acked"]), sum(&["acked_lost", "lost"]));
        // Writing to a string cannot fail.
        let _ = writeln!(out, "| `{item}` | {} of {} | {gap} | {acked} | {lost} |", right.len(), runs.len());
    }
    out
}

/// Medians are of the newest runs: what an engine does changes.
const NEWEST: usize = 5;

/// What is done to each engine, and the items that show it: PostgreSQL, MariaDB, Redis Cluster, S3. Empty = the engine has no such
/// thing, or it is no case of its own.
const CELLS: [(&str, [&str; 4]); 11] = [
    ("created", ["bootstrap", "mariadb-create", "redis-create", "s3-create"]),
    (
        "the member that takes writes killed",
        ["kill-primary", "mariadb-kill-writer", "redis-kill-master", "s3-kill-member"],
    ),
    ("its host without power", ["kill-host", "mariadb-kill-host", "redis-kill-host", "s3-kill-host"]),
    ("`service switchover`", ["switchover", "mariadb-switchover", "redis-switchover", ""]),
    (
        "another image, one by one",
        ["rolling-update", "mariadb-rolling-update", "redis-rolling-update", "s3-rolling-update"],
    ),
    (
        "an image that never serves",
        ["broken-image", "mariadb-broken-image", "redis-broken-image", "s3-broken-image"],
    ),
    ("more members, and fewer", ["scale", "mariadb-scale", "redis-replicas", ""]),
    ("a member replaced", ["replace", "mariadb-replace", "redis-replace", "s3-replace"]),
    ("all killed at once", ["full-outage", "mariadb-kill-all", "redis-kill-all", "s3-full-stop"]),
    ("all stopped in order", ["", "mariadb-cold-start", "", ""]),
    ("new passwords", ["secret-rotate", "mariadb-secret-rotate", "redis-secret-rotate", "s3-secret-rotate"]),
];

/// Engines beside each other, in Markdown: the median of the longest gaps of the newest runs, all right runs, and what was lost if
/// anything was.
pub fn engines(runs: &[Run]) -> String {
    let mut out = String::from("| | PostgreSQL | MariaDB | Redis Cluster | S3 |\n|---|---|---|---|---|\n");
    for (what, items) in CELLS {
        let cells: Vec<String> = items.iter().map(|item| cell(runs, item)).collect();
        let _ = writeln!(out, "| {what} | {} |", cells.join(" | "));
    }
    out
}

fn cell(runs: &[Run], item: &str) -> String {
    let right = || runs.iter().filter(|run| run.item == item && run.result == "ok").map(|run| &run.samples);
    let mut gaps: Vec<u64> = right().filter_map(gap).collect();
    gaps.drain(..gaps.len().saturating_sub(NEWEST));
    gaps.sort_unstable();
    let lost: u64 = right().filter_map(|samples| number(samples, &["acked_lost", "lost"])).sum();
    let count = match (item, right().count()) {
        ("", _) => return String::new(),
        (_, 0) => return "not counted".to_owned(),
        (_, 1) => "1 run".to_owned(),
        (_, count) => format!("{count} runs"),
    };
    let gap = gaps.get(gaps.len() / 2).map(|ms| match ms {
        0..1_000 => format!("{ms} ms, "),
        _ => format!("{}.{} s, ", ms / 1_000, ms % 1_000 / 100),
    });
    let lost = if lost > 0 { format!(", **{lost} lost**") } else { String::new() };
    format!("{}{count}{lost}", gap.unwrap_or_default())
}

fn gap(samples: &Value) -> Option<u64> {
    number(samples, &["rto_ms", "max_gap_ms"])
}

/// The first of the keys that is a number, at the top or among what the writer saw.
pub fn number(samples: &Value, keys: &[&str]) -> Option<u64> {
    keys.iter().find_map(|key| samples[key].as_u64().or_else(|| samples["writes"][key].as_u64()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn run(item: &str, result: &str, samples: Value) -> Run {
        Run { at_ms: 0, item: item.to_owned(), result: result.to_owned(), samples }
    }

    #[test]
    fn wrong_runs_are_counted_and_their_numbers_are_not() {
        let runs = [
            run("a", "ok", json!({ "acked": 5, "acked_lost": 0, "max_gap_ms": 30 })),
            run("a", "wrong: late", json!({})),
            run("a", "ok", json!({ "writes": { "acked": 7, "acked_lost": 1, "max_gap_ms": 10 } })),
            run("b", "ok", json!({})),
        ];
        let table = table(&runs);
        assert!(table.contains("| `a` | 2 of 3 | 30 (30) | 12 | 1 |"), "{table}");
        assert!(table.contains("| `b` | 1 of 1 |  |  |  |"), "{table}");
    }

    #[test]
    fn each_engine_has_its_column() {
        let samples = |gap| json!({ "acked": 5, "acked_lost": 0, "rto_ms": gap });
        let runs =
            [run("redis-kill-master", "ok", samples(1_250)), run("redis-kill-master", "wrong", samples(9))];
        let row = "| the member that takes writes killed | not counted | not counted | 1.2 s, 1 run | not counted |";
        assert!(engines(&runs).contains(row), "{}", engines(&runs));
    }

    #[test]
    fn every_cell_names_an_item() {
        let cells = CELLS.iter().flat_map(|(_, items)| items).filter(|item| !item.is_empty());
        for item in cells {
            let known = crate::run::TABLES.iter().flat_map(|table| table.scenarios).any(|s| s.name == *item);
            assert!(known, "{item}");
        }
    }
}
