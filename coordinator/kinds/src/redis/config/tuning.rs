//! The configuration that `defaults: 2` adds: limits derived from the member's memory, and the owner's parameters.

use std::collections::BTreeMap;

use super::parameter_names::{BUSY_AFTER_MAX, LIVE};
use crate::kind::parts::MIB;
use crate::redis::settings::{Mode, Settings};

const TUNING: &str = include_str!("tuning.conf");
/// The smallest limit of client or replica buffers.
const BUFFERS_MIN: u64 = 8 * MIB;
/// `repl-timeout` in seconds: its minimum, its increase for each GiB of data, and its maximum.
const TIMEOUT: (u64, u64, u64) = (30, 15, 600);

/// A member's memory in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Memory {
    /// The container's limit.
    pub limit: u64,
    /// `maxmemory`.
    pub data: u64,
}

impl Memory {
    /// The given tenths of what the data leaves free.
    fn buffers(self, tenths: u64) -> u64 {
        (self.limit.saturating_sub(self.data) / 10 * tenths).max(BUFFERS_MIN)
    }
}

/// The milliseconds after which a server that runs a script answers `BUSY`. Until then it does not answer the cluster bus
/// either, so in a cluster that must happen before the other members hold an election.
pub fn busy_after(settings: &Settings) -> u64 {
    match settings.mode {
        Mode::Cluster => (settings.node_timeout.0 / 5 * 4).min(BUSY_AFTER_MAX),
        Mode::Single | Mode::Replicated => BUSY_AFTER_MAX,
    }
}

/// The end of `redis.conf`.
pub fn at_start(settings: &Settings, address: std::net::Ipv4Addr) -> String {
    let lines = settings.parameters.at_start.iter().map(|(name, words)| line(name, words));
    TUNING.replace("@ADDRESS@", &address.to_string()) + &lines.collect::<String>()
}

/// `parameters.conf`. It always sets every live parameter, so that a removed one returns to its default.
pub fn live(settings: &Settings, memory: Memory) -> String {
    let (clients, replicas) = (memory.buffers(4), memory.buffers(5));
    let (least, per_gib, most) = TIMEOUT;
    let computed = [
        ("busy-reply-threshold", busy_after(settings)),
        ("maxclients", settings.max_clients().into()),
        ("maxmemory-clients", clients),
        ("repl-backlog-size", (memory.data / 16).max(MIB)),
        ("repl-timeout", (least + per_gib * (memory.data >> 30)).min(most)),
    ];
    let mut values: BTreeMap<&str, String> =
        LIVE.iter().filter_map(|(name, _, default)| Some((*name, (*default)?.to_owned()))).collect();
    values.extend(computed.map(|(name, value)| (name, value.to_string())));
    values.extend(settings.parameters.live.iter().map(|(name, value)| (name.as_str(), value.clone())));
    // `maxmemory-clients` is checked between commands; the limit of the class also ends a single huge reply.
    let one_client = match settings.parameters.get("maxmemory-clients") {
        None => clients,
        Some(share) => share.strip_suffix('%').map_or_else(
            || share.parse().unwrap_or(clients),
            |percent| memory.data / 100 * percent.parse::<u64>().unwrap_or(100),
        ),
    };
    let classes =
        format!("normal {one_client} 0 0 replica {replicas} 0 0 pubsub {} {} 60", 32 * MIB, 8 * MIB);
    // Of two groups for one class, the server takes the later.
    values
        .entry("client-output-buffer-limit")
        .and_modify(|written| *written = format!("{classes} {written}"))
        .or_insert(classes);
    values.into_iter().map(|(name, value)| line(name, &[value])).collect()
}

/// A directive with quoted arguments, which the server and `redis-cli` read alike.
fn line(name: &str, words: &[String]) -> String {
    let quoted = words.iter().map(|word| format!(" \"{}\"", word.replace('\\', "\\\\").replace('"', "\\\"")));
    format!("{name}{}\n", quoted.collect::<String>())
}
