//! The server variables of `defaults: 2`. The owner's `parameters` override them.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::router::choice::Router;
use super::settings::{Mode, Settings};
use crate::kind::parts::MIB;

const COLLATION: &str = "utf8mb4_unicode_ci";
/// The server's maximum is just below 2 GiB.
const WRITE_SET_MAX_MIB: u64 = 2_047;
/// Every member holds about 150 bytes for each key that a transaction changes. The rows themselves are buffered on disk.
const ROWS_PER_MIB: u64 = 2_000;
/// The highest limit that the server accepts. It is too low for large members, which get none.
const ROWS_MAX: u64 = 1_048_576;
const ROWS_UNLIMITED_MIB: u64 = 8_192;

/// Whether members other than the writer refuse writes. Other routers select a writer of their own.
pub fn replicas_are_read_only(settings: &Settings) -> bool {
    settings.mode == Mode::Ha && settings.router == Router::Haproxy
}

/// Whether the owner left the event scheduler on.
pub fn runs_events(settings: &Settings) -> bool {
    settings.parameters.get("event_scheduler").is_none_or(|value| match value {
        Value::String(text) => ["on", "true", "1"].contains(&text.to_ascii_lowercase().as_str()),
        other => *other == true || *other == 1,
    })
}

/// The Performance Schema with only statement digests and metadata locks, unless the owner has configured it.
pub fn statistics(settings: &Settings) -> Vec<(String, Value)> {
    const UNUSED: &str = "accounts_size hosts_size users_size session_connect_attrs_size max_cond_instances max_file_instances \
        max_mutex_instances max_rwlock_instances max_socket_instances max_table_handles max_table_instances max_index_stat \
        max_table_lock_stat max_program_instances max_prepared_statements_instances max_sql_text_length max_memory_classes";
    if !settings.query_statistics
        || settings.parameters.keys().any(|name| name.contains("performance_schema"))
    {
        return Vec::new();
    }
    let histories = ["stages", "statements", "transactions", "waits"]
        .map(|it| [format!("events_{it}_history_size"), format!("events_{it}_history_long_size")]);
    let unused = UNUSED.split(' ').map(str::to_owned).chain(histories.into_iter().flatten());
    let used = [
        ("", json!(true)),
        ("_digests_size", json!(5_000)),
        ("_instrument", json!("wait/lock/metadata/sql/mdl=ON")),
    ];
    let used = used.map(|(name, value)| (format!("performance_schema{name}"), value));
    unused.map(|name| (format!("performance_schema_{name}"), json!(0))).chain(used).collect()
}

/// All variables that depend on the settings, including the owner's.
pub fn variables(settings: &Settings, memory_bytes: u64) -> BTreeMap<String, Value> {
    let memory = memory_bytes / MIB;
    let size = |mib: u64| json!(format!("{mib}M"));
    let mut ours = vec![
        ("innodb_buffer_pool_size", size(if memory >= 2_048 { memory / 2 } else { memory / 4 })),
        // A state transfer fails if the donor's log wraps around before it is copied.
        ("innodb_log_file_size", size((memory / 8).clamp(64, 4_096))),
        ("table_open_cache", json!((memory / 2).clamp(400, 8_000))),
        ("performance_schema", json!(false)),
        // The restriction protects statement-based replication, and the format is always ROW.
        ("log_bin_trust_function_creators", json!(true)),
        ("event_scheduler", json!(true)),
        // On by default since 11.6: REPEATABLE READ then fails with error 1020, which most applications do not retry.
        ("loose_innodb_snapshot_isolation", json!(false)),
    ];
    let written = |name: &str| settings.parameters.get(name).and_then(Value::as_str);
    let charset = written("character_set_server").filter(|charset| !charset.eq_ignore_ascii_case("utf8mb4"));
    if let Some(collation) = written("collation_server").or_else(|| charset.is_none().then_some(COLLATION)) {
        let charset = collation.split('_').next().unwrap_or_default();
        ours.extend([("character_set_server", json!(charset)), ("collation_server", json!(collation))]);
        if charset == "utf8mb4" && settings.engine.version.is_none_or(|version| version.name != "10.11") {
            // Otherwise `CHARSET=utf8mb4` selects another collation than the database has.
            ours.push(("loose_character_set_collations", json!(format!("utf8mb4={collation}"))));
        }
    }
    if settings.mode == Mode::Ha {
        ours.push(("wsrep_slave_threads", json!(4)));
        let rows = if memory >= ROWS_UNLIMITED_MIB { 0 } else { (memory * ROWS_PER_MIB).min(ROWS_MAX) };
        ours.push(("wsrep_max_ws_rows", json!(rows)));
        ours.push(("wsrep_max_ws_size", size(memory.min(WRITE_SET_MAX_MIB))));
    }
    ours.retain(|(name, _)| !settings.parameters.contains_key(name.trim_start_matches("loose_")));
    let mut all: BTreeMap<String, Value> =
        ours.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    all.extend(settings.parameters.clone());
    // The supervisor changes these two on the writer.
    if settings.mode == Mode::Ha {
        all.insert("event_scheduler".to_owned(), json!(false));
    }
    if replicas_are_read_only(settings) {
        all.insert("read_only".to_owned(), json!(true));
    }
    all
}
