//! Warns of what keeps a primary from vacuuming or from removing WAL: old transactions, replication slots, and stopped imports.

use muster_model::ids::Name;
use muster_model::observed::MemberStatus;
use muster_model::plan::{Ask, ProbeSpec};
use muster_model::reason::Reason;
use muster_model::spec::{ServiceSpec, Size, Span};
use serde::Deserialize;
use serde_json::json;

use super::observe::REPLAY_LAG_MAX;
use super::settings::Settings;
use super::{Postgres, REST_PORT, cron_jobs};
use crate::kind::activity::Activity;
use crate::kind::blockers;
use crate::kind::monitor::{Monitor, PROBE, Watched, age, doubling, name};
use crate::kind::parts::{self, MIB};
use crate::kind::statements::Sessions;

/// Returns one [`Report`] on a primary, and nothing on a replica. Only a superuser sees when a transaction started.
const QUERY: &str = include_str!("monitor.sql");
pub(super) const PSQL: [&str; 8] =
    ["psql", "-XAtq", "-h", "/run/postgresql", "-U", "postgres", "-c", "SET statement_timeout = '4s'"];
const PYTHON: &str = "/opt/patroni/bin/python";
const SESSION_ID: &str = "pid || '-' || left(md5(concat(backend_start, xact_start)), 4)";
const SESSION_SECONDS_MAX: u64 = 3_600;
const PREPARED_SECONDS_MAX: u64 = 600;
/// A transaction that is younger than this is never reported, however many IDs were used meanwhile.
const SECONDS_MIN: u64 = 10;
/// The WAL that a slot may hold without a consumer, and with one.
const IDLE_SLOT_MAX: u64 = 256 * MIB;
const ACTIVE_SLOT_MAX: u64 = 1_024 * MIB;
const SLOTS_SHOWN: usize = 5;
/// The transaction ID age at which the server refuses writes.
const WRAPAROUND: u64 = 1 << 31;

muster_model::reasons! {
    "postgres-old-transaction" fn old_transaction(pid: &str, user: &str, database: &str, age: Span) =>
        "the transaction of pid {pid} (user {user}, database {database}) has been open for over {age} and blocks vacuum; \
         end it, or run `SELECT pg_terminate_backend({pid})`";
    "postgres-old-prepared-transaction" fn old_prepared(gid: &str, user: &str, database: &str, age: Span) =>
        "the prepared transaction `{gid}` (user {user}, database {database}) has been open for over {age} and blocks \
         vacuum; end it with COMMIT PREPARED or ROLLBACK PREPARED";
    "postgres-transaction-id-age" fn transaction_id_age(database: &str, ids: u64) =>
        "the transaction ID age of database {database} is over {ids}, and writes stop near 2 billion; end old transactions, \
         then run VACUUM";
    "postgres-slot-holds-wal" fn slot_holds_wal(replication_slot: &str, size: Size, consumer: &str) =>
        "replication slot {replication_slot} holds over {size} of WAL, and its consumer is {consumer}; fix the consumer, or \
         drop the slot";
    "postgres-slot-blocks-vacuum" fn slot_blocks_vacuum(replication_slot: &str, ids: u64) =>
        "replication slot {replication_slot} has blocked vacuum for over {ids} transactions; let its consumer advance, end \
         long queries on its replica, or drop the slot";
    "postgres-import-stopped" fn import_stopped(import: &str) =>
        "the import {import} has stopped, and its source is retaining WAL; run `muster import postgres status` on this service";
}

/// Each `xids` is an age in transaction IDs.
#[derive(Deserialize)]
struct Report {
    freeze_max_age: u64,
    database: Database,
    session: Option<Transaction>,
    prepared: Option<Transaction>,
    /// An import that has neither a running step, which holds an advisory lock, nor a connected subscription.
    stopped_import: Option<String>,
    slots: Vec<Slot>,
}

#[derive(Deserialize)]
struct Database {
    name: String,
    xids: u64,
}

#[derive(Deserialize)]
struct Transaction {
    /// The pid of a session, or the identifier of a prepared transaction.
    name: String,
    user: Option<String>,
    database: String,
    seconds: u64,
    xids: u64,
}

#[derive(Deserialize)]
struct Slot {
    name: String,
    active: bool,
    bytes: u64,
    /// Until `max_slot_wal_keep_size`; negative beyond it.
    bytes_left: Option<i64>,
    xids: u64,
}

impl Monitor for Postgres {
    fn probe(&self, _service: &Name, _spec: &ServiceSpec) -> Option<ProbeSpec> {
        let argv = PSQL.into_iter().chain(["-c", QUERY]).map(str::to_owned).collect();
        Some(parts::probe(PROBE, 15_000, 5_000, Ask::Exec { argv }))
    }

    fn watches(&self, member: &Watched<'_>) -> Vec<ProbeSpec> {
        let request = json!({
            "client": Vec::from_iter(PSQL.into_iter().chain(["-c"])),
            "id": SESSION_ID,
            "needed": member.is_needed,
            "synchronous": Settings::of(member.spec).synchronous,
            "lag_max": REPLAY_LAG_MAX,
            "patroni": format!("127.0.0.1:{REST_PORT}"),
        });
        let blockers = blockers::probe(PYTHON, include_str!("blockers.py"), request);
        [blockers].into_iter().chain(cron_jobs::probe(Settings::of(member.spec))).collect()
    }

    fn activity(&self) -> Option<Activity> {
        Some(Activity {
            client: PSQL.into_iter().chain(["-v", "ON_ERROR_STOP=1", "-f", "-"]).collect(),
            report: include_str!("activity.sql"),
            cancel: include_str!("cancel.sql"),
            id: SESSION_ID,
        })
    }

    fn sessions(&self) -> Option<Sessions> {
        Some(Sessions {
            python: PYTHON,
            client: PSQL.into_iter().chain(["-c"]).collect(),
            list: "SELECT json_build_array(pid, usename, host(client_addr) || ':' || client_port, \
                   extract(epoch FROM now() - query_start)) FROM pg_stat_activity \
                   WHERE backend_type = 'client backend' AND state = 'active' AND client_addr IS NOT NULL",
            kill: "SELECT pg_terminate_backend({})",
        })
    }

    fn warnings(&self, status: &MemberStatus) -> Vec<Reason> {
        // The output can start with the server's warnings.
        let body = parts::answer(status, PROBE).and_then(|answer| answer.body.get(answer.body.find('{')?..));
        let report = body.and_then(|body| serde_json::from_str::<Report>(body).ok());
        let own = report.iter().flat_map(Report::warnings);
        own.chain(blockers::warnings(status)).chain(cron_jobs::warnings(status)).collect()
    }
}

impl Report {
    fn warnings(&self) -> Vec<Reason> {
        let xids_max = self.freeze_max_age / 2;
        // Every snapshot reaches back to the oldest prepared transaction, through no fault of its session.
        let inherited = self.prepared.as_ref().map_or(0, |prepared| prepared.xids + 1);
        let session =
            self.session.as_ref().filter(|it| it.is_old(SESSION_SECONDS_MAX, xids_max.max(inherited)));
        let prepared = self.prepared.as_ref().filter(|it| it.is_old(PREPARED_SECONDS_MAX, xids_max));
        // Autovacuum only starts at `autovacuum_freeze_max_age`.
        let age_max = self.freeze_max_age.saturating_mul(2).min(self.freeze_max_age.midpoint(WRAPAROUND));
        let of_server = [
            session.map(|it| it.describe(old_transaction)),
            prepared.map(|it| it.describe(old_prepared)),
            doubling(self.database.xids, age_max)
                .map(|ids| transaction_id_age(&name(&self.database.name), ids)),
            self.stopped_import.as_deref().map(|import| import_stopped(&name(import))),
        ];
        let of_slots = self.slots.iter().filter_map(|slot| slot.warning(xids_max)).take(SLOTS_SHOWN);
        of_server.into_iter().flatten().chain(of_slots).collect()
    }
}

impl Transaction {
    const fn is_old(&self, seconds_max: u64, xids_max: u64) -> bool {
        self.seconds >= seconds_max || self.seconds >= SECONDS_MIN && self.xids >= xids_max
    }

    fn describe(&self, reason: fn(&str, &str, &str, Span) -> Reason) -> Reason {
        let user = name(self.user.as_deref().unwrap_or("unknown"));
        reason(&name(&self.name), &user, &name(&self.database), age(self.seconds))
    }
}

impl Slot {
    fn warning(&self, xids_max: u64) -> Option<Reason> {
        let is_half_used = self.bytes_left.is_some_and(|left| left.max(0).unsigned_abs() < self.bytes);
        let (most, consumer) =
            if self.active { (ACTIVE_SLOT_MAX, "lagging") } else { (IDLE_SLOT_MAX, "not connected") };
        let held = doubling(self.bytes, 16 * MIB).filter(|_| is_half_used || self.bytes >= most);
        held.map(|bytes| slot_holds_wal(&name(&self.name), Size(bytes), consumer))
            .or_else(|| Some(slot_blocks_vacuum(&name(&self.name), doubling(self.xids, xids_max)?)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::golden::running;

    fn warnings(changed: &Value) -> Vec<Reason> {
        let mut report = json!({ "freeze_max_age": 100_000, "database": { "name": "shop", "xids": 120_000 }, "slots": [] });
        report.as_object_mut().unwrap().extend(changed.as_object().unwrap().clone());
        Postgres.warnings(&running("db", 1, 1, &[(PROBE, true, report)]))
    }

    fn codes(changed: &Value) -> Vec<String> {
        warnings(changed).iter().map(|it| it.code().replace("postgres-", "")).collect()
    }

    fn open(seconds: u64, xids: u64) -> Value {
        json!({ "name": "4711", "user": "shop\u{1b}[2J", "database": "shop", "seconds": seconds, "xids": xids })
    }

    #[test]
    fn an_old_transaction_is_named_and_its_warning_does_not_change_with_every_sample() {
        let sample = |seconds, xids| json!({ "session": open(seconds, xids), "database": { "name": "shop", "xids": xids } });
        let found = warnings(&sample(70, 1_000_000));
        assert!(
            found[0].text().contains("pid 4711 (user shop, database shop) has been open for over 1m"),
            "{found:?}"
        );
        assert!(found[1].text().contains("database shop is over 800000"), "{found:?}");
        assert_eq!(warnings(&sample(100, 1_500_000)), found);
        assert_eq!(codes(&sample(3_600, 5)), ["old-transaction"]);
        assert_eq!([codes(&sample(3_599, 5)), codes(&sample(2, 60_000))].concat(), [""; 0]);
    }

    #[test]
    fn a_session_is_not_blamed_for_a_prepared_transaction() {
        let both = json!({ "session": open(20, 60_000), "prepared": open(40, 60_000) });
        assert_eq!(codes(&both), ["old-prepared-transaction"]);
    }

    #[test]
    fn a_slot_is_reported_by_what_it_holds() {
        let slot = |active, mib: u64, left_mib: Option<i64>, xids: u64| {
            let left = left_mib.map(|it| it << 20);
            codes(
                &json!({ "slots": [{ "name": "s", "active": active, "bytes": mib * MIB, "bytes_left": left, "xids": xids }] }),
            )
        };
        assert_eq!([slot(true, 300, Some(2_000), 9), slot(false, 100, None, 0)].concat(), [""; 0]);
        for found in [slot(false, 300, None, 0), slot(true, 1_100, None, 0), slot(true, 40, Some(-8), 0)] {
            assert_eq!(found, ["slot-holds-wal"]);
        }
        assert_eq!(slot(true, 0, None, 50_000), ["slot-blocks-vacuum"]);
    }
}
