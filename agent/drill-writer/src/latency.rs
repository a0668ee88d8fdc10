//! The client's latency around the outage, as a series that is short enough to be stored in a report.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::ledger::Entries;

const STEPS_MAX: u64 = 120;
const STEP_MIN_MS: u64 = 100;
const BEFORE_MS: u64 = 5_000;
const AFTER_MS: u64 = 10_000;

/// For each step, the slowest acknowledged write that was sent in it, and whether one failed. It covers the `outage` (the
/// times of the acknowledgements around it) with a margin, or else the entire log.
pub fn series(entries: &Entries, outage: Option<(u64, u64)>) -> Value {
    let sent = || entries.values().map(|entry| entry.sent_at);
    let (Some(first), Some(last)) = (sent().min(), sent().max()) else { return Value::Null };
    let (from, to) = outage.map_or((first, last), |(from, to)| {
        (from.saturating_sub(BEFORE_MS).clamp(first, last), (to + AFTER_MS).clamp(first, last))
    });
    let step = (to - from + 1).div_ceil(STEPS_MAX).max(STEP_MIN_MS);
    let mut slowest: Vec<Option<u64>> = vec![None; ((to - from) / step + 1) as usize];
    let mut failed = BTreeSet::new();
    for entry in entries.values().filter(|entry| (from..=to).contains(&entry.sent_at)) {
        let index = ((entry.sent_at - from) / step) as usize;
        match entry.acked_at() {
            Some(at) => slowest[index] = slowest[index].max(Some(at.saturating_sub(entry.sent_at))),
            // The log is read while the writer runs, so its last write may still be in flight.
            None if entry.answer.is_none() && entry.sent_at == last => {}
            None => failed.extend([index]),
        }
    }
    json!({ "from_ms": from, "step_ms": step, "max_ms": slowest, "failed": failed })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::Entry;

    fn log(writes: impl IntoIterator<Item = (u64, u64, bool)>) -> Entries {
        let entry = |(sent_at, took, acked): (u64, u64, bool)| {
            let answer = Some((sent_at + took, (!acked).then(String::new)));
            Entry { key: String::new(), value: String::new(), endpoint: String::new(), sent_at, answer }
        };
        (1..).zip(writes.into_iter().map(entry)).collect()
    }

    #[test]
    fn a_step_has_its_slowest_write_and_its_failures() {
        let entries = log([(1_000, 3, true), (1_050, 7, true), (1_100, 90, false), (1_300, 2, true)]);
        let expected =
            json!({ "from_ms": 1_000, "step_ms": 100, "max_ms": [7, null, null, 2], "failed": [1] });
        assert_eq!(series(&entries, None), expected);
        assert_eq!(series(&Entries::new(), None), Value::Null);
    }

    #[test]
    fn a_long_log_is_cut_to_the_outage_or_coarsened() {
        let entries = log((0..10_000).map(|number| (number * 20, 1, true)));
        let around = series(&entries, Some((60_000, 64_000)));
        assert_eq!((&around["from_ms"], &around["step_ms"]), (&json!(55_000), &json!(159)));
        assert_eq!(series(&entries, None)["max_ms"].as_array().unwrap().len(), 120);
    }
}
