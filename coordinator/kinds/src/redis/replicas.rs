//! What a primary reports about its replicas: which of them it confirms as in sync, and the progress of a full sync.
//! Only members with `defaults: 2` are asked for it.

use std::net::Ipv4Addr;

use muster_state::model::observed::Observed;
use serde_json::Value;

use crate::kind::parts::MIB;
use crate::kind::{MemberFacts, progress};

/// A primary's fact: the addresses of the replicas that are in sync, separated by commas.
pub const CONFIRMED: &str = "confirmed";
/// A primary's fact: the progress of the full sync that it is sending, as text.
pub const COPY: &str = "copy";
/// A primary's fact: the addresses that it lists more than once, separated by commas. Absent if there are none.
const LISTED_TWICE: &str = "listed-twice";
/// Lines of `INFO` that describe a replica: one for each possible member, and some for connections that are being closed.
const LINES: usize = 8;
/// A replica that has not acknowledged anything for more seconds is not in sync.
const LAG_MAX: u64 = 10;
/// Replicas acknowledge once a second, so under load they always seem behind. The backlog's size counts if it is larger.
const BEHIND_MAX: u64 = 32 * MIB;
/// The step in which a replica's progress is recorded.
const RECEIVED_STEP: u64 = 16 * MIB;

/// The fields of `INFO` that are read here.
pub fn fields() -> impl Iterator<Item = String> {
    let named = [
        "master_repl_offset",
        "repl_backlog_size",
        "current_save_keys_processed",
        "current_save_keys_total",
        "rdb_current_bgsave_time_sec",
        "master_sync_read_bytes",
        "loading_loaded_perc",
        "loading_eta_seconds",
    ];
    named.map(str::to_owned).into_iter().chain((0..LINES).map(|line| format!("slave{line}")))
}

fn number(info: &Value, field: &str) -> Option<u64> {
    info[field].as_str()?.split('.').next()?.parse().ok()
}

/// One value of a line such as `ip=172.31.20.5,port=6379,state=online,offset=42,lag=0`.
fn part<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

/// Records what a primary's `INFO` says about its replicas.
pub fn observe_primary(seen: &mut Observed, info: &Value) {
    let Some(offset) = number(info, "master_repl_offset") else { return };
    let behind_max = number(info, "repl_backlog_size").unwrap_or_default().max(BEHIND_MAX);
    let lines = (0..LINES).filter_map(|line| info[format!("slave{line}")].as_str());
    // A client that only fetches an RDB file, as a backup does, announces no port.
    let lines: Vec<&str> = lines.filter(|line| part(line, "port") != Some("0")).collect();
    let in_sync = |line: &&str| {
        let value = |name: &str| part(line, name)?.parse::<u64>().ok();
        let close = offset.saturating_sub(value("offset")?) <= behind_max && value("lag")? <= LAG_MAX;
        part(line, "ip")?.parse::<Ipv4Addr>().ok().filter(|_| close && part(line, "state") == Some("online"))
    };
    let mut confirmed: Vec<String> = lines.iter().filter_map(in_sync).map(|ip| ip.to_string()).collect();
    confirmed.sort();
    seen.facts.insert(CONFIRMED.to_owned(), confirmed.join(","));
    let addresses: Vec<&str> = lines.iter().filter_map(|line| part(line, "ip")).collect();
    let is_repeated =
        |address: &String| addresses.iter().filter(|other| **other == address.as_str()).count() > 1;
    confirmed.dedup();
    confirmed.retain(is_repeated);
    if !confirmed.is_empty() {
        seen.facts.insert(LISTED_TWICE.to_owned(), confirmed.join(","));
    }
    if lines.iter().any(|line| part(line, "state") != Some("online")) {
        seen.facts.extend(sent(info).map(|text| (COPY.to_owned(), text)));
    }
}

fn sent(info: &Value) -> Option<String> {
    let (done, all) =
        (number(info, "current_save_keys_processed")?, number(info, "current_save_keys_total")?);
    let elapsed = number(info, "rdb_current_bgsave_time_sec")?;
    let percent = done.saturating_mul(100).checked_div(all)?;
    let left = elapsed.saturating_mul(all.saturating_sub(done)).checked_div(done);
    // The first moments say little about the rate.
    Some(estimate(percent, left.filter(|_| elapsed > 0 && percent > 0)))
}

/// Rounded, so that it does not change with every health check.
fn estimate(percent: u64, seconds_left: Option<u64>) -> String {
    let percent = percent.min(100) / 10 * 10;
    match seconds_left {
        None => format!("{percent}%"),
        Some(seconds @ ..=50) => format!("{percent}%, about {} s left", seconds.div_ceil(10).max(1) * 10),
        Some(seconds) => format!("{percent}%, about {} min left", seconds.div_ceil(60)),
    }
}

/// Adds the progress to the detail of a server that is loading its data.
pub fn observe_loading(seen: &mut Observed, info: &Value) {
    if let Some(percent) = number(info, "loading_loaded_perc") {
        seen.detail = format!("{}: {}", seen.detail, estimate(percent, number(info, "loading_eta_seconds")));
        progress::record(seen, percent);
    }
}

/// Adds the progress to the detail of a replica that is receiving a full sync.
pub fn observe_receiving(seen: &mut Observed, info: &Value) {
    let steps = number(info, "master_sync_read_bytes").unwrap_or_default() / RECEIVED_STEP;
    if steps > 0 {
        seen.detail = format!("{}: {}MiB received", seen.detail, steps * RECEIVED_STEP / MIB);
        progress::record(seen, steps);
    }
}

/// Whether the primary was asked about its replicas, and does not list the one at this address as in sync.
pub fn denies(primary: &MemberFacts, replica: Ipv4Addr) -> bool {
    primary.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(CONFIRMED) && !confirms(seen, replica))
}

/// Whether the primary still has the connection of a replica that lost power and has returned. Until `repl-timeout` has
/// closed it, `FAILOVER` waits for that connection, and pauses writes in vain.
pub fn has_stale_link(primary: &MemberFacts, replica: Ipv4Addr) -> bool {
    let listed = primary.seen.as_ref().and_then(|seen| seen.facts.get(LISTED_TWICE));
    listed.is_some_and(|list| list.split(',').any(|address| address.parse() == Ok(replica)))
}

/// Whether this report of a primary lists the replica at this address as in sync.
pub fn confirms(primary: &Observed, replica: Ipv4Addr) -> bool {
    let confirmed = primary.facts.get(CONFIRMED);
    confirmed.is_some_and(|list| list.split(',').any(|address| address.parse() == Ok(replica)))
}
