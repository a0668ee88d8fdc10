//! Compares the write log with the stored items, to find lost writes and gaps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use serde_json::{Value, json};

use crate::config::Config;
use crate::engine::{self, Item, ReadBack};
use crate::latency;
use crate::ledger::{self, Entries};
use crate::status::GAP_MS;

/// Maximum list length. The result must fit into the 4 KiB that an agent forwards.
const LIST_MAX: usize = 20;
/// Maximum size of one page of samples, in bytes.
const SAMPLES_LEN_MAX: usize = 3_900;
/// Attempts to read the items back, half a second apart.
const TRIES: usize = 60;
/// How long a missing item is retried before it counts as lost. After all S3 servers are killed, they can report an object
/// as missing for several seconds although two of three drives have it.
const DENIED_MAX: Duration = Duration::from_secs(30);
const BETWEEN: Duration = Duration::from_secs(3);

/// Reads every item back and compares.
///
/// # Errors
/// The write log cannot be read, or no server returns the items for half a minute.
pub async fn verify(config: &Config) -> anyhow::Result<Value> {
    // The log is read before the items, so every acknowledged write in it must already be stored.
    let entries = ledger::read(&config.ledger).context("cannot access the write log")?;
    if config.engine == engine::HTTP {
        return Ok(requests(&entries));
    }
    let items: Vec<Item> = entries.iter().map(|(seq, entry)| entry.item(*seq)).collect();
    let ReadBack { mut present, mut unavailable } = read_back(config, &items, 0).await?;
    let mut missing = not_kept(&entries, &present);
    let denied = missing.len();
    let begin = Instant::now();
    let mut round = 0;
    while !missing.is_empty() && begin.elapsed() < DENIED_MAX {
        round += 1;
        tokio::time::sleep(BETWEEN).await;
        let again: Vec<Item> = items.iter().filter(|item| missing.contains(&item.seq)).cloned().collect();
        let found = read_back(config, &again, round).await?;
        present.extend(found.present);
        unavailable = found.unavailable;
        missing = not_kept(&entries, &present);
    }
    let mut report = compare(&entries, &present, &unavailable);
    report["denied_at_first"] = json!(denied);
    Ok(report)
}

/// Requests store nothing, so exactly the successful ones count as present.
fn requests(entries: &Entries) -> Value {
    let succeeded = entries.iter().filter(|(_, entry)| entry.acked_at().is_some());
    let present = succeeded.map(|(seq, entry)| (*seq, entry.value.clone())).collect();
    let mut report = compare(entries, &present, &BTreeSet::new());
    report["protocol"] = json!(engine::HTTP);
    report
}

/// Acknowledged items that are missing or have another value.
fn not_kept(entries: &Entries, present: &BTreeMap<u64, String>) -> Vec<u64> {
    let acked = entries.iter().filter(|(_, entry)| entry.acked_at().is_some());
    acked.filter(|(seq, entry)| present.get(seq) != Some(&entry.value)).map(|(seq, _)| *seq).collect()
}

/// Each round starts at another server.
async fn read_back(config: &Config, items: &[Item], round: usize) -> anyhow::Result<ReadBack> {
    let servers = engine::servers(config)?;
    let mut last = String::new();
    for attempt in 0..TRIES {
        let read = async {
            let mut session = servers[(round + attempt) % servers.len()].connect().await?;
            session.read_back(&config.run, items).await
        };
        match read.await {
            Ok(found) => return Ok(found),
            Err(why) => last = why,
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    bail!("cannot read the written items back: {last}")
}

fn compare(entries: &Entries, present: &BTreeMap<u64, String>, unavailable: &BTreeSet<u64>) -> Value {
    let acked = || entries.iter().filter(|(_, entry)| entry.acked_at().is_some());
    let kept = |seq: &u64, value: &String| present.get(seq) == Some(value);
    let (unavailable, lost): (Vec<u64>, Vec<u64>) =
        not_kept(entries, present).into_iter().partition(|seq| unavailable.contains(seq));
    let unknown = || entries.iter().filter(|(_, entry)| entry.acked_at().is_none());
    let mut acks: Vec<u64> = acked().filter_map(|(_, entry)| entry.acked_at()).collect();
    acks.sort_unstable();
    let mut gaps: Vec<(u64, u64)> = acks.windows(2).map(|pair| (pair[0], pair[1])).collect();
    gaps.sort_by_key(|(from, to)| std::cmp::Reverse(to - from));
    let longest = gaps.first().map_or(0, |(from, to)| to - from);
    gaps.retain(|(from, to)| to - from > GAP_MS);
    let (gap_count, outage) = (gaps.len(), gaps.first().copied());
    gaps.truncate(LIST_MAX);
    gaps.sort_unstable();
    let mut per_endpoint: BTreeMap<&str, u64> = BTreeMap::new();
    acked().for_each(|(_, entry)| *per_endpoint.entry(entry.endpoint.as_str()).or_default() += 1);
    json!({
        "sent": entries.len(),
        "acked": acks.len(),
        "unknown": unknown().count(),
        "lost": lost.len(),
        "unavailable": unavailable.len(),
        "acked_lost": lost.iter().take(LIST_MAX).collect::<Vec<_>>(),
        "acked_lost_count": lost.len(),
        "unacknowledged_present": unknown().filter(|(seq, entry)| kept(seq, &entry.value)).count(),
        "gaps": gaps.iter().map(|(from, to)| json!({"from_ms": from, "to_ms": to, "ms": to - from})).collect::<Vec<_>>(),
        "gap_count": gap_count,
        "max_gap_ms": longest,
        "rto_ms": longest,
        "first_ack_ms": acks.first(),
        "last_ack_ms": acks.last(),
        "latency": latency::series(entries, outage),
        "per_endpoint": per_endpoint.into_iter().take(LIST_MAX).collect::<BTreeMap<_, _>>(),
    })
}

/// Log entries starting at `from`, as `[seq, sent_ms, answered_ms, unknown_why, endpoint]`. `next` starts the next page.
///
/// # Errors
/// The write log cannot be read.
pub fn samples(config: &Config, from: u64, count: usize) -> anyhow::Result<Value> {
    Ok(cut(&ledger::read(&config.ledger).context("cannot access the write log")?, from, count))
}

fn cut(entries: &Entries, from: u64, count: usize) -> Value {
    let mut rows = Vec::new();
    let mut length = 0;
    let mut next = None;
    for (seq, entry) in entries.range(from..) {
        let (at, why) = entry.answer.clone().unzip();
        let row = json!([
            seq,
            entry.sent_at,
            at,
            why.unwrap_or_else(|| Some("no response recorded".to_owned())),
            entry.endpoint
        ]);
        length += row.to_string().len() + 1;
        if rows.len() >= count || length > SAMPLES_LEN_MAX {
            next = Some(seq);
            break;
        }
        rows.push(row);
    }
    json!({ "samples": rows, "next": next })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::Entry;

    fn entry(at: u64, unknown: Option<&str>) -> Entry {
        Entry {
            key: "k".to_owned(),
            value: "h".to_owned(),
            endpoint: "a:5000".to_owned(),
            sent_at: at - 1,
            answer: Some((at, unknown.map(str::to_owned))),
        }
    }

    fn ledger() -> Entries {
        let mut entries: Entries = (1..=100).map(|seq| (seq, entry(1_000 + seq * 20, None))).collect();
        entries.insert(101, entry(3_100, Some("closed")));
        entries.insert(102, entry(3_200, Some("closed")));
        entries.extend((103..=200).map(|seq| (seq, entry(5_000 + (seq - 103) * 20, None))));
        entries
    }

    #[test]
    fn lost_rows_and_gaps_are_found() {
        let mut present: BTreeMap<u64, String> = (1..=200).map(|seq| (seq, "h".to_owned())).collect();
        present.remove(&101);
        let all_there = compare(&ledger(), &present, &BTreeSet::new());
        assert_eq!((&all_there["lost"], &all_there["unacknowledged_present"]), (&json!(0), &json!(1)));
        assert_eq!(all_there["gaps"], json!([{"from_ms": 3_000, "to_ms": 5_000, "ms": 2_000}]));
        assert_eq!((&all_there["rto_ms"], &all_there["acked"]), (&json!(2_000), &json!(198)));
        present.remove(&7);
        present.insert(8, "other".to_owned());
        let lost = compare(&ledger(), &present, &BTreeSet::new());
        assert_eq!((&lost["lost"], &lost["acked_lost"]), (&json!(2), &json!([7, 8])));
    }

    #[test]
    fn an_unavailable_item_is_not_lost() {
        let present = (3..=200).filter(|seq| *seq != 101).map(|seq| (seq, "h".to_owned())).collect();
        let report = compare(&ledger(), &present, &BTreeSet::from([2, 101]));
        assert_eq!(report["acked_lost"], json!([1]));
        assert_eq!(report["unavailable"], 1, "101 was not acknowledged");
    }

    #[test]
    fn failed_requests_are_a_gap_and_no_loss() {
        let report = requests(&ledger());
        let keys = ["rto_ms", "unknown", "lost", "unacknowledged_present"];
        assert_eq!(keys.map(|key| report[key].as_u64().unwrap()), [2_000, 2, 0, 0]);
    }

    #[test]
    fn the_answer_fits_into_what_an_agent_passes_on() {
        let mut entries = Entries::new();
        for seq in 1..=2_000 {
            let mut entry = entry(1_000_000_000_000 + seq * 1_000, None);
            entry.endpoint = format!("192.168.100.{}:65535", seq % 250);
            entries.insert(seq, entry);
        }
        assert!(compare(&entries, &BTreeMap::new(), &BTreeSet::new()).to_string().len() <= 4_096);
        let first = cut(&entries, 1, 10_000);
        assert!(first.to_string().len() <= 4_096);
        let next = first["next"].as_u64().unwrap();
        assert_eq!(cut(&entries, next, 2)["samples"][0][0], json!(next));
        assert_eq!(cut(&entries, 1_999, 10)["next"], Value::Null);
    }
}
