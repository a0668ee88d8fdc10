//! Tests of logical slots, the pool, progress, and what the primary confirms.

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Rendered, TaskKind};
use muster_model::time::Timestamp;
use muster_model::view::HealthWord;
use muster_state::model::observed::Observed;
use serde_json::{Value, json};

use super::{Postgres, stuck_receiver};
use crate::golden::{
    child_of_postgres, compare, facts, member, name, peer, postgres_ha, problems, refused, running, spec,
};
use crate::kind;
use crate::kind::{
    Configurable, Failover, Kind, Lifecycle, MemberFacts, ProcedureStep, Procedures, Provider, ServiceFacts,
    progress,
};

const PLAIN: &str = r#"{"kind":"postgres","defaults":2}"#;
const SLOTS: &str = r#"{"kind":"postgres","defaults":2,"version":"17","slots":[{"name":"cdc"}]}"#;
const MIB: u64 = 1 << 20;

fn with(settings: &str) -> String {
    format!(r#"{{"kind":"postgres","defaults":2,{settings}}}"#)
}

fn file<'a>(rendered: &'a Rendered, path: &str) -> &'a str {
    &rendered.files.iter().find(|file| file.path == path).unwrap().content
}

fn dynamic(json: &str) -> Value {
    let rendered = postgres_ha(json).render(0);
    serde_json::from_str::<Value>(file(&rendered, "/muster/converge.json")).unwrap()["settings"].take()
}

fn observed(slot: u32, answers: &[(&str, bool, Value)]) -> MemberFacts {
    let seen = Postgres.interpret(&spec(SLOTS), &running("it", slot, slot.into(), answers));
    MemberFacts { seen: Some(seen), ..member(slot, "", true) }
}

/// Slot 1, which lists these replicas: slot, state and sync state.
fn primary(senders: &[(u32, &str, &str)], report: Value) -> MemberFacts {
    let sender = |(slot, state, sync): &(u32, &str, &str)| {
        json!({ "usename": "muster_replication", "application_name": format!("it-{slot}-{slot}"),
            "state": state, "sync_state": sync })
    };
    let mut senders: Vec<Value> = senders.iter().map(sender).collect();
    senders.push(json!({ "usename": "app", "application_name": "it-3-3", "state": "streaming" }));
    let body =
        json!({ "state": "running", "role": "primary", "xlog": { "location": 1 }, "replication": senders });
    observed(1, &[("patroni", true, body), ("write", true, json!(["7"])), ("replication", true, report)])
}

/// A streaming replica; slot 2 is synchronous. `/cluster` has it at 100 MiB, and the primary at 140 MiB.
fn replica(slot: u32, xlog: Value, report: Value) -> MemberFacts {
    let body = json!({ "state": "running", "role": "replica", "replication_state": "streaming",
        "sync_standby": slot == 2, "xlog": xlog });
    let cluster =
        json!({ "members": [{ "name": format!("it-{slot}-{slot}"), "lsn": "0/6400000", "lag": 40 * MIB }] });
    observed(slot, &[("patroni", true, body), ("cluster", true, cluster), ("replication", true, report)])
}

fn at(received: u64, replayed: u64) -> Value {
    json!({ "received_location": received * MIB, "replayed_location": replayed * MIB, "paused": false })
}

#[test]
fn a_connection_attempt_without_progress_is_not_streaming() {
    let body = json!({ "state": "running", "role": "replica", "xlog": at(48, 50) });
    let stuck = observed(3, &[("patroni", true, body)]).seen.unwrap();
    let after = |xlog| Postgres.carry_over(&stuck, replica(3, xlog, json!({})).seen.unwrap());
    assert_eq!(after(at(48, 50)), stuck);
    for xlog in [at(70, 70), at(90, 50), at(140, 140)] {
        assert!(after(xlog).ready);
    }
    assert_eq!(after(at(70, 70)), after(at(90, 50)), "the position of a streaming replica is not stored");
}

fn slot_is(state: &str) -> Value {
    json!({ "slots": { "cdc": state } })
}

const BOTH: [(u32, &str, &str); 2] = [(2, "streaming", "sync"), (3, "streaming", "async")];

fn healthy() -> Vec<MemberFacts> {
    let replica = |slot| replica(slot, at(150, 150), slot_is("ready"));
    vec![primary(&BOTH, slot_is("ready")), replica(2), replica(3)]
}

/// The health and its codes, whether slot 2 may be stopped, and whether a switchover may start.
fn evaluate(members: Vec<MemberFacts>) -> (HealthWord, Vec<String>, bool, bool) {
    let (service, spec) = (name("it"), spec(SLOTS));
    let it = facts(&service, &spec, members);
    let health = Postgres.health(&it);
    let codes = health.reasons.iter().map(|reason| reason.code().replace("postgres-", "")).collect();
    (health.word, codes, Postgres.may_stop(&it, MemberId(2)).is_ok(), Postgres.switchover(&it, None).is_ok())
}

fn replaced(index: usize, member: MemberFacts) -> Vec<MemberFacts> {
    let mut members = healthy();
    members[index] = member;
    members
}

fn degraded(code: &str, may_stop: bool, may_switch: bool) -> (HealthWord, Vec<String>, bool, bool) {
    (HealthWord::Degraded, vec![code.to_owned()], may_stop, may_switch)
}

#[test]
fn a_replica_counts_only_as_far_as_the_primary_confirms_it() {
    assert_eq!(evaluate(healthy()), (HealthWord::Healthy, Vec::new(), true, true));
    let listing = |senders: &[_]| evaluate(replaced(0, primary(senders, slot_is("ready"))));
    assert_eq!(listing(&BOTH[..1]), degraded("replica-unconfirmed", false, true));
    assert_eq!(listing(&[BOTH[0], (3, "catchup", "async")]), degraded("replica-catching-up", false, true));
    assert_eq!(listing(&[(2, "streaming", "async"), BOTH[1]]), degraded("no-sync-standby", false, false));
    assert_eq!(listing(&[]).0, HealthWord::Critical);
}

#[test]
fn a_replica_that_the_primary_has_long_dropped_is_restarted_once() {
    let (service, spec, now) = (name("it"), spec(PLAIN), Timestamp(200_000));
    let dropped = || replaced(0, primary(&BOTH[..1], json!({})));
    let at_now = |members| ServiceFacts { now, ..facts(&service, &spec, members) };
    let changed = |index: usize| {
        let mut members = dropped();
        members[index].seen_since = Timestamp(now.0 - 179_000);
        members
    };
    let catching_up = replaced(0, primary(&[BOTH[0], (3, "catchup", "async")], json!({})));
    let none_listed = replaced(0, primary(&[], json!({})));
    for members in [healthy(), changed(0), changed(2), catching_up, none_listed] {
        assert_eq!(stuck_receiver::due(&at_now(members)), None);
    }

    let procedure = Postgres.due(&at_now(dropped())).unwrap();
    let ProcedureStep::Task { label, task, .. } = Postgres.proceed(&at_now(dropped()), &procedure, &[])
    else {
        panic!("no task for {procedure:?}");
    };
    assert_eq!((task.member, &task.what), (MemberId(3), &TaskKind::Kill { hold_ms: 0 }));
    let killed = [(label, TaskOutcome::Done { answer: String::new() })];
    assert!(matches!(Postgres.proceed(&at_now(dropped()), &procedure, &killed), ProcedureStep::Wait(_)));
    assert!(matches!(Postgres.proceed(&at_now(changed(2)), &procedure, &killed), ProcedureStep::Done(_)));
}

#[test]
fn lag_is_measured_from_the_replicas_present_position() {
    let standby = |xlog| evaluate(replaced(1, replica(2, xlog, slot_is("ready"))));
    assert_eq!(standby(at(130, 100)).0, HealthWord::Healthy, "`/cluster` says 40 MiB");
    assert_eq!(standby(at(110, 110)), degraded("replica-lagging", true, false));
    assert_eq!(standby(at(150, 50)), degraded("replica-lagging", true, false));
    let mut paused = at(150, 150);
    paused["paused"] = json!(true);
    assert_eq!(standby(paused), degraded("replay-paused", true, false));
}

#[test]
fn a_server_without_a_free_connection_is_degraded() {
    let body = json!({ "state": "running", "role": "primary" });
    let refusal = json!("53300 sorry, too many clients already");
    let full = observed(
        1,
        &[("patroni", true, body), ("write", false, refusal), ("replication", true, slot_is("ready"))],
    );
    assert_eq!(evaluate(replaced(0, full)), degraded("connections-full", true, true));
}

#[test]
fn no_switchover_loses_a_declared_slot() {
    for report in [slot_is("pending"), json!({})] {
        let lacking = replaced(1, replica(2, at(150, 150), report));
        assert_eq!(evaluate(lacking), degraded("slot-not-copied", true, false));
    }
    for state in ["invalidated", "missing", "failed", "pending"] {
        let mut members = replaced(0, primary(&BOTH, slot_is(state)));
        members[1] = replica(2, at(150, 150), slot_is("pending"));
        assert_eq!(evaluate(members), degraded(&format!("slot-{state}"), true, true));
    }
}

#[test]
fn a_copy_shows_its_progress_and_counts_only_while_it_advances() {
    let copying = |progress: Value| {
        let body = json!({ "state": "creating replica", "role": "uninitialized" });
        observed(2, &[("patroni", true, body), ("replication", true, json!({ "progress": progress }))])
    };
    let detail =
        |member: &MemberFacts| member.seen.as_ref().map(|seen: &Observed| seen.detail.clone()).unwrap();
    let half =
        copying(json!({ "left": 1_280 * MIB, "total": 2_560 * MIB, "seconds": 170, "advancing": true }));
    assert_eq!(detail(&half), "copied 50% of 2.5 GiB (about 3 min left), creating replica");
    assert!(progress::last(&half).is_some());
    let losing = copying(json!({ "left": 300 * MIB, "total": null, "seconds": null, "advancing": false }));
    assert!(detail(&losing).starts_with("300.0 MiB of WAL to replay (not advancing)"));
    assert!(progress::last(&losing).is_none());
}

#[test]
fn slots_change_no_container_and_set_what_they_need() {
    let (plain, slots) = (dynamic(PLAIN), dynamic(SLOTS));
    for absent in ["wal_level", "max_slot_wal_keep_size", "hot_standby_feedback"] {
        assert!(plain["postgresql"]["parameters"].get(absent).is_none(), "{absent}");
    }
    assert!(plain.get("ignore_slots").is_none());
    assert_eq!(slots["ignore_slots"], json!([{ "type": "logical" }]));
    assert_eq!(slots["postgresql"]["parameters"]["wal_level"], "logical");
    let limited = dynamic(&with(r#""parameters":{"max_slot_wal_keep_size":"64MB"}"#));
    assert_eq!(limited["postgresql"]["parameters"]["max_slot_wal_keep_size"], "64MB");
    let rendered = postgres_ha(&with(r#""slots":[{"name":"cdc"}]"#)).render(0);
    assert_eq!(rendered.container_hash(), postgres_ha(PLAIN).render(0).container_hash());
    assert!(file(&rendered, "/muster/patroni.yml").contains("create_replica_methods: [muster]"));
}

#[test]
fn bad_slots_and_pools_are_refused() {
    for (settings, path) in [
        (r#""slots":[{"name":"a'b"}]"#, "slots.0.name"),
        (r#""slots":[{"name":"it_2_5"}]"#, "slots.0.name"),
        (r#""slots":[{"name":"a"},{"name":"a"}]"#, "slots.1.name"),
        (r#""slots":[{"name":"a","database":"other"}]"#, "slots.0.database"),
        (r#""slots":[{"name":"a","plugin":"wal2json"}]"#, "slots.0.plugin"),
        (r#""slots":[{"name":"a","publication":"x\"y"}]"#, "slots.0.publication"),
        (r#""slots":[{"name":"a"}],"parameters":{"wal_level":"replica"}"#, "parameters.wal_level"),
        (
            r#""slots":[{"name":"a"}],"parameters":{"hot_standby_feedback":false}"#,
            "parameters.hot_standby_feedback",
        ),
        (
            r#""slots":[{"name":"a"}],"parameters":{"max_replication_slots":5}"#,
            "parameters.max_replication_slots",
        ),
        (r#""pool":"yes""#, "pool"),
        (r#""pool":{"mode":"statement"}"#, "pool.mode"),
        (r#""pool":{"size":46}"#, "pool.size"),
    ] {
        refused(&with(settings), path);
    }
    refused(r#"{"kind":"postgres","parameters":{"wal_level":"logical"}}"#, "parameters.wal_level");
    for good in [
        r#""pool":false"#,
        r#""pool":{"size":45}"#,
        r#""image":"own/pg:17","slots":[{"name":"a","plugin":"wal2json"}]"#,
    ] {
        assert_eq!(problems(&with(good), &[]), [], "{good}");
    }
}

#[test]
fn a_slot_keeps_its_plugin_and_is_not_dropped_silently() {
    let (it, slots) = (name("it"), spec(&with(r#""slots":[{"name":"cdc"}]"#)));
    let refusal =
        |new: &str| Configurable::may_become(&Postgres, &it, &slots, &spec(new)).err().map(|p| p.path);
    assert_eq!(refusal(&with(r#""slots":[{"name":"cdc","plugin":"test_decoding"}]"#)).unwrap(), "slots.0");
    assert_eq!(refusal(r#"{"kind":"postgres"}"#).unwrap(), "defaults");
    assert_eq!(refusal(PLAIN), None);
    assert!(
        Postgres.costs(&it, &slots, &spec(PLAIN)).iter().any(|line| line.contains("slot `cdc` is dropped"))
    );
}

#[test]
fn a_pool_has_its_own_members_and_connection_parts() {
    let json = r#"{"kind":"postgres","tls":"required","pool":{"mode":"session","size":5},"users":[{"name":"shop"}]}"#;
    let mut scene = child_of_postgres(json, "proxy");
    let child =
        Postgres.children(&name("orders"), &spec(json)).into_iter().find(|c| c.role.as_str() == "pool");
    (scene.service, scene.spec, scene.peers) =
        (name("orders-pool"), child.unwrap().spec, vec![peer(1, 9, 20)]);
    assert_eq!(kind("pgbouncer").unwrap().validate(&scene.service, &scene.spec, &scene.platform), []);
    compare("pgbouncer/required", &scene.render(0));
    let url = |json: &str| {
        let connection = Postgres.connection_at(&name("orders"), &spec(json), None, None).unwrap();
        connection.part("pool-url").map(str::to_owned)
    };
    assert!(
        url(json)
            .unwrap()
            .starts_with("postgresql://shop:${secret:orders/user-shop}@orders:6432/shop?sslmode=verify-full")
    );
    assert_eq!(url(PLAIN), None);
}

#[test]
fn a_pool_accepts_search_path_only_if_it_is_applied_or_listed() {
    let config = |more: &str| {
        let json = format!(r#"{{"kind":"postgres",{more}}}"#);
        let mut scene = child_of_postgres(&json, "proxy");
        let children = Postgres.children(&name("orders"), &spec(&json));
        scene.spec = children.into_iter().find(|child| child.role.as_str() == "pool").unwrap().spec;
        let files = scene.render(0).files;
        files.into_iter().find(|file| file.path.ends_with(".ini")).unwrap().content
    };
    assert!(!config(r#""version":"17","pool":true"#).contains("search_path"));
    assert!(config(r#""version":"18","pool":true"#).contains("read_only, search_path\n"));
    assert!(config(r#""pool":{"ignore_parameters":["search_path"]}"#).contains("jit, search_path\n"));
    let invalid = r#"{"kind":"postgres","pool":{"ignore_parameters":["a\nb"]}}"#;
    assert_eq!(crate::golden::problems(invalid, &[]).len(), 1);
}

#[test]
fn the_url_for_node_verifies_the_server_and_names_no_ca() {
    let connection = Postgres.connection_at(&name("orders"), &spec(PLAIN), None, None).unwrap();
    assert!(connection.part("node-url").unwrap().ends_with("?sslmode=verify-full"));
}
