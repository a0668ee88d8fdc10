//! The parameters that Muster knows: their values, whether a running server takes them, and which ones are refused.

use crate::kind::parts::MIB;

const INT_MAX: u64 = i32::MAX as u64;
const SIZE_MAX: u64 = 1 << 40;
/// The largest `busy-reply-threshold`. A server that does not even reply `BUSY` soon after this time is considered
/// hung.
pub const BUSY_AFTER_MAX: u64 = 5_000;

/// The values of a parameter.
#[derive(Debug, Clone, Copy)]
pub enum Values {
    Number(i64, u64),
    Size(u64, u64),
    /// A size, a percentage of `maxmemory`, or 0.
    Share,
    Flag,
    Choice(&'static [&'static str]),
    /// The classes of keyspace notifications.
    Events,
    /// Groups of `CLASS HARD SOFT SECONDS`.
    Buffers,
}

use Values::{Buffers, Choice, Events, Flag, Number, Share, Size};

/// Parameters that are applied to running servers, with the value that a removed one returns to. `tuning` computes the
/// defaults that are absent here.
pub const LIVE: [(&str, Values, Option<&str>); 23] = [
    ("active-expire-effort", Number(1, 10), Some("1")),
    ("auto-aof-rewrite-min-size", Size(MIB, SIZE_MAX), Some("67108864")),
    ("auto-aof-rewrite-percentage", Number(10, 10_000), Some("100")),
    ("busy-reply-threshold", Number(100, BUSY_AFTER_MAX), None),
    ("client-output-buffer-limit", Buffers, None),
    ("client-query-buffer-limit", Size(MIB, SIZE_MAX), Some("1073741824")),
    ("hz", Number(1, 500), Some("10")),
    ("latency-monitor-threshold", Number(0, INT_MAX), Some("0")),
    ("lfu-decay-time", Number(0, INT_MAX), Some("1")),
    ("lfu-log-factor", Number(0, INT_MAX), Some("10")),
    ("loglevel", Choice(&["debug", "verbose", "notice", "warning"]), Some("notice")),
    ("maxclients", Number(100, 60_000), None),
    ("maxmemory-clients", Share, None),
    ("maxmemory-samples", Number(1, 64), Some("5")),
    ("notify-keyspace-events", Events, Some("")),
    ("proto-max-bulk-len", Size(MIB, SIZE_MAX), Some("536870912")),
    ("repl-backlog-size", Size(MIB, SIZE_MAX), None),
    ("repl-backlog-ttl", Number(0, INT_MAX), Some("3600")),
    ("repl-timeout", Number(15, 3_600), None),
    ("slowlog-log-slower-than", Number(-1, INT_MAX), Some("10000")),
    ("slowlog-max-len", Number(0, 100_000), Some("128")),
    ("timeout", Number(0, INT_MAX), Some("0")),
    ("tracking-table-max-keys", Number(0, INT_MAX), Some("1000000")),
];

/// Parameters that Muster's own decisions depend on, so that their values are checked for every image. They need a restart.
pub const RELIED_ON: [(&str, Values); 2] =
    [("appendfsync", Choice(&["everysec", "always"])), ("databases", Number(1, 64))];

/// The other parameters of all of Muster's images. They need a restart.
pub const AT_START: [(&str, Values); 28] = [
    ("acllog-max-len", Number(0, 100_000)),
    ("activerehashing", Flag),
    ("cluster-allow-pubsubshard-when-down", Flag),
    ("cluster-link-sendbuf-limit", Size(MIB, SIZE_MAX)),
    ("hash-max-listpack-entries", Number(0, INT_MAX)),
    ("hash-max-listpack-value", Size(0, INT_MAX)),
    ("hll-sparse-max-bytes", Size(0, INT_MAX)),
    ("io-threads", Number(1, 16)),
    ("io-threads-do-reads", Flag),
    ("latency-tracking", Flag),
    ("lazyfree-lazy-eviction", Flag),
    ("lazyfree-lazy-expire", Flag),
    ("lazyfree-lazy-server-del", Flag),
    ("lazyfree-lazy-user-del", Flag),
    ("lazyfree-lazy-user-flush", Flag),
    ("list-compress-depth", Number(0, INT_MAX)),
    ("list-max-listpack-size", Number(-5, INT_MAX)),
    ("maxmemory-eviction-tenacity", Number(0, 100)),
    ("rdbcompression", Flag),
    ("repl-disable-tcp-nodelay", Flag),
    ("repl-diskless-sync-delay", Number(0, 60)),
    ("replica-lazy-flush", Flag),
    ("set-max-intset-entries", Number(0, INT_MAX)),
    ("stream-node-max-bytes", Size(0, INT_MAX)),
    ("stream-node-max-entries", Number(0, INT_MAX)),
    ("tcp-backlog", Number(16, 65_535)),
    ("zset-max-listpack-entries", Number(0, INT_MAX)),
    ("zset-max-listpack-value", Size(0, INT_MAX)),
];

/// Like [`AT_START`], but unknown to Redis 7.0.
pub const SINCE_7_2: [(&str, Values); 2] =
    [("set-max-listpack-entries", Number(0, INT_MAX)), ("set-max-listpack-value", Size(0, INT_MAX))];

/// Parameters that a setting of the service or another parameter replaces. A final `*` matches any ending.
const REPLACED: [(&str, &str); 10] = [
    ("maxmemory", "use the service's `maxmemory` setting"),
    ("maxmemory-policy", "use the service's `eviction` setting"),
    ("min-replicas-*", "use the service's `min_replicas` setting"),
    ("cluster-node-timeout", "use the service's `node_timeout` setting"),
    ("tls-*", "use the service's `tls` setting"),
    ("requirepass", "use the service's `users` setting"),
    ("user", "use the service's `users` setting"),
    ("rename-command", "use `commands` and `read_only` in the service's `users` setting"),
    ("lua-time-limit", "use the parameter `busy-reply-threshold`"),
    ("save", "remove it; the append-only file persists every write"),
];

/// Parameters that the container, failover or the safety of the data depends on.
const MANAGED: [&str; 40] = [
    "acl-pubsub-default",
    "aclfile",
    "aof-disable-auto-gc",
    "aof-load-*",
    "aof-use-rdb-preamble",
    "appenddirname",
    "appendfilename",
    "appendonly",
    "bind*",
    "cluster-*",
    "daemonize",
    "dbfilename",
    "dir",
    "enable-*",
    "extended-redis-compatibility",
    "import-mode",
    "include",
    "logfile",
    "master*",
    "no-appendfsync-on-rewrite",
    "oom-score-adj*",
    "pidfile",
    "port",
    "primary*",
    "propagation-error-behavior",
    "protected-mode",
    "rdbchecksum",
    "repl-diskless-load",
    "repl-ping-*",
    "replica-announce*",
    "replica-ignore-*",
    "replica-read-only",
    "replica-serve-stale-data",
    "replicaof",
    "sanitize-dump-payload",
    "shutdown-*",
    "stop-writes-on-bgsave-error",
    "supervised",
    "tcp-keepalive",
    "unixsocket*",
];

/// What to do instead of setting a parameter that Muster manages; absent if it does not manage it.
pub fn managed(name: &str) -> Option<&'static str> {
    let matches =
        |pattern: &str| pattern.strip_suffix('*').map_or(pattern == name, |it| name.starts_with(it));
    if AT_START.iter().any(|(known, _)| *known == name) {
        return None;
    }
    if name.contains("slave") {
        return Some("use the name with `replica` in place of `slave`");
    }
    let replaced = REPLACED.iter().find(|(pattern, _)| matches(pattern)).map(|(_, instead)| *instead);
    replaced.or_else(|| MANAGED.iter().any(|pattern| matches(pattern)).then_some("remove it"))
}
