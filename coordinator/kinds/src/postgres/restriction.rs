//! Makes sessions read-only by default while a disk is running out, and names what holds WAL.

use muster_model::ids::Name;
use muster_model::observed::MemberStatus;
use muster_model::plan::Ask;
use muster_model::reason::Reason;
use muster_model::spec::{ServiceSpec, Size};
use muster_state::model::observed::Observed;
use serde::Deserialize;

use super::Postgres;
use super::observe::LEADER;
use crate::kind::monitor::{doubling, name};
use crate::kind::parts::MIB;
use crate::kind::restriction::{IN_FORCE, Limit, Restriction, SqlServer, is_in_force};
use crate::pgbouncer;

const SERVER: SqlServer = SqlServer {
    python: "/opt/patroni/bin/python",
    directory: "/run/postgresql/restriction",
    engine: include_str!("postgres_restriction.py"),
};
/// Less WAL than this is not reported.
const WAL_MIN: u64 = 128 * MIB;

muster_model::reasons! {
    "postgres-slot-fills-disk" fn slot_fills_disk(replication_slot: &str, size: Size) =>
        "replication slot {replication_slot} holds over {size} of WAL, which deleting data does not free; let its consumer \
         catch up, or run `SELECT pg_drop_replication_slot('{replication_slot}')`";
    "postgres-archive-fills-disk" fn archive_fills_disk(size: Size) =>
        "over {size} of WAL are waiting to be archived, which deleting data does not free; see `muster backup show`, and fix the repository";
}

#[derive(Deserialize, Default)]
struct Wal {
    /// The slot that holds the most.
    slot: String,
    slot_bytes: u64,
    unarchived_bytes: u64,
}

impl Restriction for Postgres {
    fn ask(&self, _service: &Name, limit: Option<Limit>) -> Ask {
        SERVER.ask(limit)
    }

    fn ask_child(&self, child: &ServiceSpec, is_in_force: bool) -> Option<Ask> {
        (child.kind.as_str() == "pgbouncer").then(|| {
            let socket = format!("/tmp/.s.PGSQL.{}", pgbouncer::PORT);
            let state = if is_in_force { "1" } else { "0" };
            let argv = ["perl", "-e", include_str!("../pgbouncer/reconnect.pl"), &socket, state];
            Ask::Exec { argv: argv.map(str::to_owned).to_vec() }
        })
    }

    fn instructions(&self) -> &'static str {
        "sessions are read-only by default; to free space, run `BEGIN READ WRITE; DROP TABLE name; COMMIT`, or TRUNCATE in \
         its place; a connection string must not have `target_session_attrs=read-write`"
    }

    fn command(&self, service: &Name) -> String {
        format!(
            "muster exec {service} -- psql -h /run/postgresql -d DATABASE -c 'BEGIN READ WRITE; DROP TABLE name; COMMIT'"
        )
    }

    fn holders(&self, answer: &str) -> Vec<Reason> {
        let wal: Wal = serde_json::from_str(answer).unwrap_or_default();
        let slot = doubling(wal.slot_bytes, WAL_MIN).map(|it| slot_fills_disk(&name(&wal.slot), Size(it)));
        let archive = doubling(wal.unarchived_bytes, WAL_MIN).map(|it| archive_fills_disk(Size(it)));
        slot.into_iter().chain(archive).collect()
    }
}

/// Adds the fact that the poolers follow.
pub fn observe(mut seen: Observed, status: &MemberStatus) -> Observed {
    if seen.role.as_deref() == Some(LEADER) && is_in_force(status) {
        seen.facts.insert(IN_FORCE.to_owned(), "yes".to_owned());
    }
    seen
}
