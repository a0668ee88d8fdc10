//! Names the statement that blocks the writes of a Galera cluster, and has a fenced member evicted.

use muster_model::ids::Name;
use muster_model::observed::MemberStatus;
use muster_model::plan::{Ask, ProbeSpec};
use muster_model::reason::Reason;
use muster_model::spec::{ServiceSpec, Span};
use serde::Deserialize;
use serde_json::json;

use super::settings::{Mode, Settings};
use super::supervisor::EVICTION;
use super::{CHECK_PORT, Mariadb};
use crate::kind::activity::Activity;
use crate::kind::monitor::{Monitor, PROBE, Watched, age, name};
use crate::kind::statements::Sessions;
use crate::kind::{blockers, parts};

/// Returns the oldest [`Statement`] of at least 10 s, if there is one. Of its text, only a known keyword leaves the server.
const QUERY: &str = include_str!("monitor.sql");
const CLIENT: &str = "mariadb --no-defaults --skip-ssl --socket=/run/mysqld/mysqld.sock --user=mysql --batch --raw --skip-column-names";
const SESSION_ID: &str =
    "CONCAT(p.id, '-', LEFT(MD5(CONCAT(@@hostname, COALESCE(t.trx_started, p.query_id))), 4))";
/// The kind of an applier that is changing rows.
const ROWS: &str = "ROWS";
/// The first request can arrive before the fence is in place.
const EVICT_EVERY_MS: u64 = 200;

muster_model::reasons! {
    "mariadb-blocking-statement" fn blocking_statement(id: u64, kind: &str, user: &str, duration: Span) =>
        "the {kind} statement of connection {id} (user {user}) has run for over {duration}, and blocks the writes of all \
         members until it ends";
    "mariadb-slow-write-set" fn slow_write_set(id: u64, duration: Span) =>
        "applier thread {id} has been applying one transaction for over {duration}, which can block the writes of all \
         members; look for a large change, or a table without a primary key";
}

#[derive(Deserialize)]
struct Statement {
    id: u64,
    user: String,
    seconds: u64,
    kind: String,
}

impl Monitor for Mariadb {
    fn probe(&self, _service: &Name, spec: &ServiceSpec) -> Option<ProbeSpec> {
        (Settings::of(spec).mode == Mode::Ha).then(|| {
            let argv = CLIENT.split(' ').chain(["--execute", QUERY]).map(str::to_owned).collect();
            parts::probe(PROBE, 10_000, 5_000, Ask::Exec { argv })
        })
    }

    fn watches(&self, member: &Watched<'_>) -> Vec<ProbeSpec> {
        let is_cluster = Settings::of(member.spec).mode == Mode::Ha;
        let request =
            json!({ "id": SESSION_ID, "cluster": is_cluster, "needed": member.is_needed && is_cluster });
        let can_evict = is_cluster && (EVICTION.is_in)(member.rendered);
        let evictions = member.fenced_peers.iter().filter(|_| can_evict).map(|address| {
            let ask = Ask::Http(parts::http("POST", CHECK_PORT, &format!("/fenced/{address}")));
            parts::probe(&format!("{PROBE}-evict-{}", address.to_bits()), EVICT_EVERY_MS, 3_000, ask)
        });
        evictions.chain([blockers::probe("python3", include_str!("blockers.py"), request)]).collect()
    }

    fn activity(&self) -> Option<Activity> {
        Some(Activity {
            client: CLIENT.split(' ').chain(["--default-character-set=utf8mb4"]).collect(),
            report: include_str!("activity.sql"),
            cancel: include_str!("cancel.sql"),
            id: SESSION_ID,
        })
    }

    fn sessions(&self) -> Option<Sessions> {
        Some(Sessions {
            python: "python3",
            client: CLIENT
                .split(' ')
                .chain(["--init-command=SET SESSION wsrep_sync_wait = 0", "--execute"])
                .collect(),
            list: "SELECT JSON_ARRAY(id, user, host, time) FROM information_schema.processlist \
                   WHERE command IN ('Query', 'Execute', 'Bulk_execute')",
            kill: "KILL CONNECTION {}",
        })
    }

    fn warnings(&self, status: &MemberStatus) -> Vec<Reason> {
        let mut lines = parts::answer(status, PROBE).into_iter().flat_map(|answer| answer.body.lines());
        let warning = |Statement { id, user, seconds, kind }| match kind.as_str() {
            ROWS => slow_write_set(id, age(seconds)),
            _ => blocking_statement(id, &name(&kind), &name(&user), age(seconds)),
        };
        let statement = lines.find_map(|line| serde_json::from_str(line).ok()).map(warning);
        statement.into_iter().chain(blockers::warnings(status)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::running;

    #[test]
    fn a_blocking_statement_is_named_by_kind_id_user_and_duration() {
        let warnings = |body| Mariadb.warnings(&running("shop", 1, 1, &[(PROBE, true, body)]));
        let of = |kind: &str| warnings(json!({ "id": 19, "user": "app", "seconds": 42, "kind": kind }));
        assert!(
            of("ALTER")[0]
                .text()
                .starts_with("the ALTER statement of connection 19 (user app) has run for over 30s")
        );
        assert_eq!(of(ROWS)[0].code(), "mariadb-slow-write-set");
        assert_eq!(warnings(json!("")), []);
    }
}
