//! The replication monitor and the clone script of `defaults: 2`: their files, and what the monitor reports.

use std::collections::BTreeMap;

use muster_model::observed::MemberStatus;
use muster_model::plan::{Ask, OnChange, Rendered};
use muster_model::view::labels::size;
use serde::Deserialize;
use serde_json::{Value, json};

use super::defaults_1;
use super::settings::{Mode, Settings};
use crate::kind::{Peer, RenderContext, parts};

const PROBE: &str = "replication";
/// Starts the monitor unless it is running, and prints its report unless that is stale.
const READ_REPORT: &str = "setsid -f flock -n /tmp/replication.lock /opt/patroni/bin/python -B \
                           /muster/replication/monitor.py </dev/null >/dev/null 2>&1; \
                           find /tmp/replication.json -mmin -1 -exec cat {} +";
const BUILT_IN_CLONE: &str = "\n  create_replica_methods: [basebackup]\n";
const OWN_CLONE: &str = "\n  create_replica_methods: [muster]\n  muster:\n    \
                         command: /opt/patroni/bin/python -B /muster/replication/clone.py\n";

/// Adds the scripts to a member's rendering.
pub fn with_monitor(context: &RenderContext<'_>, settings: &Settings, mut rendered: Rendered) -> Rendered {
    if defaults_1::lacks_replication_monitor(settings.defaults) {
        return rendered;
    }
    let name = |peer: &Peer| parts::member_name(context.service, peer.slot, peer.member);
    let config = json!({
        "member": name(context.me),
        "members": context.peers.iter().map(name).collect::<Vec<_>>(),
        "synchronous": settings.synchronous,
        "logical": settings.logical.enabled,
        "slots": settings.logical.slots,
    });
    for file in rendered.files.iter_mut().filter(|file| file.path == "/muster/patroni.yml") {
        file.content = file.content.replacen(BUILT_IN_CLONE, OWN_CLONE, 1);
    }
    rendered.files.push(parts::file(
        "/muster/replication/config.json",
        format!("{config:#}\n"),
        0o444,
        OnChange::None,
    ));
    super::package::add_to(&mut rendered);
    let argv = ["/bin/sh", "-c", READ_REPORT].map(str::to_owned).to_vec();
    let every_ms = if settings.logical.enabled { 3_000 } else { 10_000 };
    rendered.probes.push(parts::probe(PROBE, every_ms, 5_000, Ask::Exec { argv }));
    rendered
}

/// Adjusts Muster's server parameters. Those of the spec are applied afterwards.
pub fn adjust_parameters(settings: &Settings, parameters: &mut BTreeMap<String, Value>) {
    if defaults_1::lacks_replication_monitor(settings.defaults) {
        return;
    }
    // The monitor sets it from the size of each member's disk.
    parameters.remove("max_slot_wal_keep_size");
    let mut set = |name: &str, value: Value| parameters.insert(name.to_owned(), value);
    if settings.logical.enabled {
        // Not derived from the number of slots, so that adding one needs no switchover.
        set("wal_level", json!("logical"));
        set("max_wal_senders", json!(24));
        set("max_replication_slots", json!(32));
    }
    if settings.mode == Mode::Ha && !settings.logical.slots.is_empty() {
        // The primary must keep the catalog rows that the standbys' copies of the slots need.
        set("hot_standby_feedback", json!("on"));
    }
}

/// Patroni would drop a logical slot as soon as its consumer disconnects.
pub fn with_ignored_slots(settings: &Settings, mut dynamic: Value) -> Value {
    if settings.logical.enabled {
        dynamic["ignore_slots"] = json!([{ "type": "logical" }]);
    }
    dynamic
}

/// What a member's monitor reports.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The state of each declared slot.
    pub slots: BTreeMap<String, String>,
    /// The server's error for each slot in the state `failed`.
    pub errors: BTreeMap<String, String>,
    /// Declared slots without a connected consumer.
    pub idle: Vec<String>,
    /// Logical slots that the spec does not declare.
    pub undeclared: Vec<String>,
    /// The copy or catch-up that is running.
    pub progress: Option<Progress>,
}

impl Report {
    /// Empty if the member has no monitor, or the monitor does not respond.
    pub fn of(status: &MemberStatus) -> Self {
        let report = parts::answer_json(status, PROBE);
        report.and_then(|report| serde_json::from_value(report).ok()).unwrap_or_default()
    }
}

/// The progress of a copy or a catch-up.
#[derive(Debug, Deserialize)]
pub struct Progress {
    /// Bytes left to copy or to replay.
    pub left: u64,
    /// The size of a copy; absent during a catch-up.
    pub total: Option<u64>,
    /// The estimated time left; absent while `left` does not shrink.
    pub seconds: Option<u64>,
    /// It recently got closer to its end than ever before.
    pub advancing: bool,
}

impl std::fmt::Display for Progress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.total.filter(|total| *total > 0) {
            Some(total) => {
                let percent = u128::from(total.saturating_sub(self.left)) * 100 / u128::from(total);
                write!(f, "copied {percent}% of {}", size(total))?;
            }
            None if self.total.is_some() => write!(f, "starting the copy")?,
            None => write!(f, "{} of WAL to replay", size(self.left))?,
        }
        match self.seconds {
            Some(seconds @ ..90) => write!(f, " (about {} s left)", seconds.div_ceil(5).max(1) * 5),
            Some(seconds @ ..7_200) => write!(f, " (about {} min left)", seconds.div_ceil(60)),
            Some(seconds) => write!(f, " (about {} h left)", seconds.div_ceil(3_600)),
            None if self.advancing => Ok(()),
            None => write!(f, " (not advancing)"),
        }
    }
}
