//! Status and decisions for an occupied server, and for replicas that their primary does or does not confirm.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::reason::Reason;
use muster_model::spec::ServiceSpec;
use muster_model::time::Timestamp;
use muster_model::view::HealthWord;
use muster_state::model::observed::Observed;
use serde_json::{Value, json};

use super::{Redis, reason};
use crate::golden::{facts, member, name, running, spec};
use crate::kind::{Failover, Kind, MemberFacts, Procedures, ServiceFacts, progress};

const SPEC: &str = r#"{"kind":"redis","network":"dbnet","mode":"replicated","version":"8.0","defaults":2}"#;
const BUSY: &str = "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";
const FULL: &str = "172.31.10.1:6379: ERR max number of clients reached";
const IN_SYNC: &str = "ip=172.31.10.2,port=6379,state=online,offset=99999000,lag=0";

fn observe(info: Value, beat: Value) -> Observed {
    let answers =
        [("redis", true, json!({ "info": info, "term": "1 1" })), ("write", true, json!({ "beat": beat }))];
    Redis.interpret(&spec(SPEC), &running("cache", 1, 1, &answers))
}

fn merged(mut info: Value, more: &Value) -> Value {
    info.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    info
}

fn primary(more: &Value) -> Observed {
    let info = json!({ "role": "master", "loading": "0", "master_repl_offset": "100000000", "slave0": IN_SYNC,
        "maxclients": "10000", "connected_clients": "5" });
    observe(merged(info, more), json!(7))
}

fn replica(more: &Value) -> Observed {
    let info = json!({ "role": "slave", "loading": "0", "master_host": "172.31.10.1", "master_link_status": "up",
        "master_sync_in_progress": "0", "master_last_io_seconds_ago": "1", "master_repl_offset": "99999000" });
    observe(merged(info, more), json!({ "error": "READONLY" }))
}

fn refusing(error: &str) -> Observed {
    observe(json!({ "error": error }), json!({ "error": error }))
}

struct Pair {
    name: Name,
    spec: ServiceSpec,
    records: BTreeMap<String, String>,
    members: Vec<MemberFacts>,
}

impl Pair {
    fn of(primary: Observed, replica: Observed) -> Self {
        let placed = |(slot, seen): (u8, Observed)| MemberFacts {
            seen: Some(seen),
            seen_since: Timestamp(0),
            addresses: [(name("dbnet"), [172, 31, 10, slot].into())].into(),
            ..member(slot.into(), "", true)
        };
        let members: Vec<MemberFacts> = [(1, primary), (2, replica)].map(placed).to_vec();
        let records = [("master".to_owned(), format!("1 {}", members[0].member))].into();
        Self { name: name("cache"), spec: spec(SPEC), records, members }
    }

    fn after(&self, seconds: u64) -> ServiceFacts<'_> {
        let facts = facts(&self.name, &self.spec, self.members.clone());
        ServiceFacts {
            records: &self.records,
            formed: true,
            slots: 2,
            now: Timestamp(seconds * 1_000),
            ..facts
        }
    }

    fn health(&self, seconds: u64) -> (HealthWord, Vec<Reason>) {
        let health = Redis.health(&self.after(seconds));
        (health.word, health.reasons)
    }

    fn due(&self, seconds: u64) -> Option<String> {
        Redis.due(&self.after(seconds)).map(|procedure| procedure.name)
    }
}

#[test]
fn a_primary_keeps_its_role_during_a_long_script_but_not_forever() {
    let busy = Redis.carry_over(&primary(&json!({})), refusing(BUSY));
    assert_eq!(Redis.carry_over(&busy, refusing(BUSY)), busy, "a repeated report changes nothing");
    let pair = Pair::of(busy, replica(&json!({ "master_last_io_seconds_ago": "12" })));
    assert_eq!(pair.health(8), (HealthWord::Degraded, vec![reason::script_running("cache/1 on host-1")]));
    assert_eq!((Redis.leader(&pair.after(60)), pair.due(60)), (Some(1), None));
    assert_eq!(pair.health(60).0, HealthWord::Down);
    assert_eq!(pair.due(120).as_deref(), Some("promote"));
}

#[test]
fn a_primary_without_free_connections_is_named_and_never_replaced() {
    let full = Pair::of(Redis.carry_over(&primary(&json!({})), refusing(FULL)), replica(&json!({})));
    let why = reason::connections_exhausted("cache/1 on host-1", 10_000);
    assert_eq!((full.health(600), full.due(600)), ((HealthWord::Critical, vec![why]), None));
    assert_eq!(
        Pair::of(refusing(FULL), replica(&json!({}))).due(600),
        None,
        "also if its role was never seen"
    );
    let crowded = Pair::of(primary(&json!({ "connected_clients": "9000" })), replica(&json!({})));
    assert_eq!(crowded.health(0).1, [reason::connections_low("cache/1 on host-1", 10_000)]);
}

#[test]
fn nothing_is_carried_over_a_restart_or_silence() {
    let restarted = Observed { started_at: Some(Timestamp(987_654)), ..refusing(BUSY) };
    assert_eq!(Redis.carry_over(&primary(&json!({})), restarted).role, None);
    let silent = Redis.carry_over(&primary(&json!({})), refusing("connection refused"));
    assert_eq!(Pair::of(silent, replica(&json!({}))).due(0).as_deref(), Some("promote"));
    let busy_replica = Pair::of(primary(&json!({})), Redis.carry_over(&replica(&json!({})), refusing(BUSY)));
    assert_eq!(Redis.switchover_candidate(&busy_replica.after(0), 1), None);
}

#[test]
fn a_replica_is_in_sync_only_if_its_primary_confirms_it() {
    let listed = |line: &str| Pair::of(primary(&json!({ "slave0": line })), replica(&json!({})));
    assert_eq!(listed(IN_SYNC).health(0), (HealthWord::Healthy, Vec::new()));
    assert_eq!(Redis.switchover_candidate(&listed(IN_SYNC).after(0), 1), Some(2));
    for (from, to) in [("lag=0", "lag=11"), ("99999000", "5"), ("online", "wait_bgsave"), ("10.2,", "10.22,")]
    {
        let pair = listed(&IN_SYNC.replace(from, to));
        let reasons = vec![reason::single_copy(), reason::replica_unconfirmed("cache/2 on host-2")];
        assert_eq!(pair.health(0), (HealthWord::Critical, reasons), "{to}");
        assert_eq!(Redis.switchover_candidate(&pair.after(0), 1), None, "{to}");
    }
}

#[test]
fn a_switchover_waits_while_the_primary_has_an_earlier_connection_of_its_target() {
    let more = json!({ "slave0": IN_SYNC.replace("lag=0", "lag=20"), "slave1": IN_SYNC });
    let pair = Pair::of(primary(&more), replica(&json!({})));
    assert_eq!(pair.health(0), (HealthWord::Healthy, Vec::new()));
    assert_eq!(Redis.switchover(&pair.after(0), Some(2)).err(), Some(reason::stale_link("cache/2")));
}

#[test]
fn a_backup_that_fetches_an_rdb_file_is_not_a_full_sync() {
    let sending = json!({ "slave1": "ip=172.31.10.9,port=0,state=wait_bgsave,offset=0,lag=0",
        "current_save_keys_processed": "2500", "current_save_keys_total": "10000", "rdb_current_bgsave_time_sec": "50" });
    assert_eq!(Pair::of(primary(&sending), replica(&json!({}))).health(0), (HealthWord::Healthy, Vec::new()));
}

#[test]
fn a_full_sync_shows_its_progress() {
    let sending = json!({ "slave0": "ip=172.31.10.2,port=6379,state=send_bulk_and_stream,offset=0,lag=0",
        "current_save_keys_processed": "2500", "current_save_keys_total": "10000", "rdb_current_bgsave_time_sec": "50" });
    let receiving = json!({ "master_link_status": "down", "master_sync_in_progress": "1", "master_sync_read_bytes": "70000000" });
    let pair = Pair::of(primary(&sending), replica(&receiving));
    assert!(
        pair.health(0).1.contains(&reason::sending_full_sync("cache/1 on host-1", "20%, about 3 min left"))
    );
    assert_eq!(replica(&receiving).detail, "running a full sync from its primary: 64MiB received");
    assert!(progress::last(&pair.members[1]).is_some());
    let loading = json!({ "loading": "1", "loading_loaded_perc": "47.12", "loading_eta_seconds": "13" });
    assert_eq!(replica(&loading).detail, "loading data: 40%, about 20 s left");
}
