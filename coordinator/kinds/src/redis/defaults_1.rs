//! Everything in which `defaults: 1` differs from the current rendering and behavior (ADR 41).

use muster_model::spec::ServiceSpec;
use muster_model::time::Millis;

use super::settings::{Mode, Settings};
use crate::kind::defaults::Defaults;

/// What `plan` offers with `defaults: 2`.
pub fn missing_fixes(spec: &ServiceSpec) -> Vec<&'static str> {
    let mut changes = vec![
        "client buffers are bounded, so that slow clients cannot exhaust the server's memory",
        "if a rewrite exhausts the memory, the rewrite is ended and not the server",
        "users may run CLIENT LIST and RESTORE, and `parameters` can be set",
        super::render::AOF_REPAIR.summary,
    ];
    let mode = Settings::of(spec).mode;
    if mode != Mode::Single {
        changes.push("replication buffers and timeouts grow with `maxmemory`");
        changes.push("a replica counts as in sync only if its primary confirms it");
    }
    if mode == Mode::Cluster {
        changes.push("after a host is lost and fenced, the election does not wait for `node_timeout`");
    }
    if mode == Mode::Replicated {
        changes.push("the proxies keep sessions open while the primary is busy");
        changes.push(super::front::READ_REPLICAS.summary);
    }
    changes
}

/// Buffers and timeouts are not tuned, and members have no files or action for `parameters`.
pub fn lacks_tuning(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// A member does not start while its append-only file ends with zeros.
pub fn lacks_aof_repair(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// Users cannot run the additional commands that job queues and migration tools need.
pub fn lacks_tool_commands(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// A primary does not report which replicas are in sync, which a fence and an automatic failover require.
pub fn lacks_replica_report(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// The timeouts of the status check and the write check.
pub fn probe_timeouts_ms(defaults: Defaults) -> Option<(u64, u64)> {
    (defaults == Defaults::V1).then_some((2_000, 2_000))
}

/// The grace period for a hung server, which the shorter timeouts report 2 s sooner.
pub fn grace_hung(defaults: Defaults) -> Option<Millis> {
    (defaults == Defaults::V1).then_some(Millis::seconds(15))
}

/// The read port also leads to the primary while replicas are in sync.
pub fn reads_from_primary(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// What the proxies expect from a primary. Any other reply, even BUSY, is a refusal.
pub fn primary_check(defaults: Defaults) -> Option<&'static [&'static str]> {
    (defaults == Defaults::V1).then_some(&["rstring role:master"])
}
