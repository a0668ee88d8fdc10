//! Everything in which `defaults: 1` differs from the current rendering and behavior (ADR 41).

use muster_model::plan::{FileSpec, OnChange};

use crate::kind::defaults::Defaults;
use crate::kind::parts;
use crate::kind::settings::Fields;

/// What `plan` offers with `defaults: 2`.
pub fn missing_fixes() -> Vec<&'static str> {
    vec![
        "proxies keep the sessions of a slow or lagging member, and follow `max_connections`",
        "unless `detection` is `wan`, etcd elects a new leader sooner, which shortens a failover",
        "parallel queries may use all memory that `shared_buffers` leaves",
        "the WAL kept for replicas grows with the disk, and copies get longer timeouts",
        "database owners own their extensions, and users can be given rights such as `createdb`",
    ]
}

/// Refuses fields that only the current script implements.
pub fn refuse_fields(defaults: Defaults, fields: &mut Fields<'_>, keys: &[&str]) {
    for key in keys {
        if has_base_script_only(defaults) && fields.has(key) {
            fields.problem(key, format!("`{key}` needs `defaults: 2`"), "set `defaults: 2` for this service");
        }
    }
}

/// The one script that members have instead of the package.
pub fn script(defaults: Defaults) -> Option<FileSpec> {
    let text = has_base_script_only(defaults).then_some(include_str!("converge.py"))?;
    Some(parts::file("/muster/converge.py", text.to_owned(), 0o444, OnChange::None))
}

/// That script manages no roles or locales, and does not report what it could not create.
pub fn has_base_script_only(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// Members have no replication scripts, and therefore a fixed WAL limit, no logical slots, and an unmodified Patroni.
pub fn lacks_replication_monitor(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// The standby of a hung primary has stopped streaming by the time of the restart, so the lock is not released.
pub fn releases_only_to_streaming_standby(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// The read port does not prefer replicas that stream.
pub fn reads_from_any_replica(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// `/dev/shm` does not grow to the memory that `shared_buffers` leaves.
pub fn has_small_shm(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// `shared_buffers` is only in Patroni's dynamic settings.
pub fn lacks_local_buffers(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// The exporter runs this collector even if the server lacks its columns.
pub fn keeps_bgwriter_collector(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// The proxies do not report their primary, so every connection passes through them.
pub fn lacks_direct_path(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}
