//! Golden files and decisions of this kind.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::observed::{Answer, TaskOutcome};
use muster_model::plan::{ANSWER_LEN_MAX, Act, TaskKind};
use muster_model::spec::ServiceSpec;
use muster_model::time::Timestamp;
use muster_model::view::HealthWord;
use muster_state::model::observed::Observed;
use muster_state::model::procedure::OPERATOR_CONFIRMATION;
use serde_json::{Value, json};

use super::settings::Settings;
use super::{Redis, observe, reason, render};
use crate::golden::{Scene, compare, facts, name, peer, platform, refused, running, spec};
use crate::kind::{
    Configurable, Failover, Kind, Lifecycle, MemberFacts, ProcedureStep, Procedures, ServiceFacts, UpdateStep,
};

pub(super) const CLUSTER: &str = r#"{"kind":"redis","network":"dbnet"}"#;

fn scene(json: &str, peers: Vec<crate::kind::Peer>) -> Scene {
    Scene {
        platform: platform(&[("cache", json)]),
        service: name("cache"),
        spec: spec(json),
        peers,
        children: BTreeMap::new(),
        owner: None,
        joins_existing: false,
    }
}

pub(super) fn six() -> Vec<crate::kind::Peer> {
    [(11, 17), (12, 33), (21, 49), (22, 18), (31, 34), (32, 50)]
        .map(|(slot, last)| peer(slot, slot.into(), last))
        .to_vec()
}

#[test]
fn members_are_rendered_as_the_golden_files_say() {
    let cluster = scene(CLUSTER, six());
    compare("redis/cluster-11", &cluster.render(0));
    let single = r#"{"kind":"redis","network":"dbnet","mode":"single","flavour":"valkey","eviction":"allkeys-lru",
        "users":[{"name":"web"}],"resources":{"memory":"512MiB"}}"#;
    compare("redis/single", &scene(single, vec![peer(1, 1, 17)]).render(0));
}

#[test]
fn a_changed_peer_needs_no_new_container() {
    let mut cluster = scene(CLUSTER, six());
    let before = cluster.render(0);
    cluster.peers[5] = peer(32, 99, 66);
    let after = cluster.render(0);
    assert_ne!(before.files, after.files);
    assert_eq!(before.container_hash(), after.container_hash());
}

/// A `masterauth` that is in no file would lock the replica out if the rotation were abandoned.
#[test]
fn a_running_server_logs_in_at_its_master_as_its_file_says() {
    let rendered = scene(CLUSTER, six()).render(0);
    let content = |path: &str| &rendered.files.iter().find(|file| file.path == path).unwrap().content;
    assert!(content("/muster/redis.conf").contains("\nmasterauth ${secret:cache/replica}\n"));
    let script = content("/muster/users.sh");
    assert!(script.contains("CONFIG SET masterauth") && script.contains(" /muster/redis.conf "), "{script}");
}

#[test]
fn invalid_settings_are_refused() {
    for (json, path) in [
        (r#"{"kind":"redis","shards":2}"#, "shards"),
        (r#"{"kind":"redis","shards":12,"replicas":3}"#, "shards"),
        (r#"{"kind":"redis","mode":"single","replicas":1}"#, "replicas"),
        (r#"{"kind":"redis","node_timeout":"100ms"}"#, "node_timeout"),
        (r#"{"kind":"redis","min_replicas":2}"#, "min_replicas"),
        (r#"{"kind":"redis","maxmemory":"250MiB"}"#, "maxmemory"),
        (r#"{"kind":"redis","maxmemory":0}"#, "maxmemory"),
        (r#"{"kind":"redis","maxmemory":150}"#, "maxmemory"),
        (r#"{"kind":"redis","users":[{"name":"default","read_only":true}]}"#, "users.0.name"),
        (r#"{"kind":"redis","users":[{"name":"default"},{"name":"a","commands":["flushdb"]}]}"#, "users"),
        (r#"{"kind":"redis","eviction":"sometimes"}"#, "eviction"),
        (r#"{"kind":"redis","image":"no image"}"#, "image"),
    ] {
        refused(json, path);
    }
}

#[test]
fn what_would_leave_data_behind_is_refused() {
    let change = |from: &str, to: &str| Redis.may_become(&name("cache"), &spec(from), &spec(to));
    assert!(change(CLUSTER, r#"{"kind":"redis","network":"dbnet","shards":4,"replicas":2}"#).is_ok());
    assert!(change(CLUSTER, r#"{"kind":"redis","mode":"single"}"#).unwrap_err().path == "mode");
    assert!(change(CLUSTER, r#"{"kind":"redis","flavour":"valkey"}"#).unwrap_err().path == "flavour");
}

/// CRC-16/XMODEM, as the cluster's specification says.
fn hash_slot(tag: &str) -> u16 {
    let step = |crc: u16, byte: u8| {
        (0..8).fold(crc ^ (u16::from(byte) << 8), |crc, _| {
            if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 }
        })
    };
    tag.bytes().fold(0, step) % 16_384
}

#[test]
fn heartbeats_reach_every_sixteenth_of_the_hash_slots() {
    for (sixteenth, tag) in render::TAGS.iter().enumerate() {
        assert_eq!(usize::from(hash_slot(tag)) / 1_024, sixteenth, "{tag}");
    }
}

pub(super) fn id(slot: u32) -> String {
    format!("{slot:040x}")
}

fn report(slot: u32, flags: &str, follows: &str, slots: &[&str], heartbeats: &Value) -> Observed {
    let mut line =
        vec![id(slot), format!("172.31.20.{slot}:6379@16379"), format!("myself,{flags}"), follows.to_owned()];
    line.push("connected".to_owned());
    line.extend(slots.iter().map(|range| (*range).to_owned()));
    let other = json!([id(99), "172.31.20.99:6379@16379", "slave", "-", "connected"]);
    let strange = json!([id(98), "172.31.20.98:6379@16379", "handshake", "-", "disconnected"]);
    let role = if flags == "master" { "master" } else { "slave" };
    let link = if follows == "-" { "" } else { "up" };
    let redis = json!({
        "info": {"role": role, "uptime_in_seconds": "3600", "loading": "0", "aof_last_write_status": "ok", "master_link_status": link,
                 "master_sync_in_progress": "0", "master_last_io_seconds_ago": "1"},
        "cluster": {"cluster_state": "ok"},
        "nodes": [line, other, strange],
    });
    let status =
        running("cache", slot, slot.into(), &[("redis", true, redis), ("write", false, heartbeats.clone())]);
    observe::interpret(Settings::of(&spec(CLUSTER)), &status)
}

#[test]
fn roles_hash_slots_and_known_nodes_are_parsed() {
    let heartbeats = json!({"a": "OK", "b": {"error": "MOVED 12182 10.0.0.1:6379"}});
    let master = report(11, "master", "-", &["0-99", "200", "[300->-abc]"], &heartbeats);
    assert_eq!((master.role.as_deref(), master.ready, master.writes), (Some("master"), true, Some(true)));
    assert_eq!(master.system_id, Some(id(11)));
    assert_eq!(master.facts["slot_count"], "101");
    assert_eq!(master.facts["knows"], format!("{},{}", id(11), id(99)), "a node in handshake is ignored");
    assert_eq!(master.facts["open"], "300->-abc");
    let refused = json!({"a": {"error": "MISCONF Errors writing to the AOF file"}});
    let stuck = report(11, "master", "-", &["0-99"], &refused);
    assert!(!stuck.ready && stuck.detail == "test writes are failing", "{stuck:?}");
    let replica = report(12, "slave", &id(11), &[], &json!({"a": {"error": "MOVED 1 x"}}));
    assert_eq!((replica.role.as_deref(), replica.ready, replica.writes), (Some("replica"), true, None));
    assert_eq!((master.facts.get("follows"), replica.facts.get("follows")), (None, Some(&id(11))));
    assert!(!report(31, "master", "-", &[], &json!({})).ready, "a master without hash slots serves nothing");
}

#[test]
fn a_range_that_ends_before_it_begins_has_no_hash_slots() {
    let master = report(11, "master", "-", &["9-7", "200"], &json!({}));
    assert_eq!(master.facts["slot_count"], "1");
}

/// A cluster member. `of` is `Ok` with its hash slot count, or `Err` with the slot of its primary.
pub(super) fn node(slot: u32, host: u32, of: Result<u32, u32>) -> MemberFacts {
    let mut facts = BTreeMap::from([
        ("at".to_owned(), format!("172.31.20.{slot}")),
        ("knows".to_owned(), [11, 12, 21, 22, 31, 32].map(id).join(",")),
        ("state".to_owned(), "ok".to_owned()),
    ]);
    facts.insert("slot_count".to_owned(), of.unwrap_or(0).to_string());
    if let Ok(master) = of.as_ref().map_err(|master| *master) {
        facts.insert("slots".to_owned(), format!("0-{master}"));
    }
    if let Err(master) = of {
        facts.insert("follows".to_owned(), id(master));
    }
    MemberFacts {
        slot,
        member: MemberId(slot.into()),
        host: HostId::new(format!("{host:016x}")).unwrap(),
        host_name: name(&format!("host-{host}")),
        addresses: peer(slot, u64::from(slot), slot as u8).addresses,
        joins_existing: false,
        seen_since: muster_model::time::Timestamp(0),
        first_seen: Timestamp(0),
        runs_since: Timestamp(0),
        variant: String::new(),
        host_up: true,
        host_since: Timestamp(0),
        scheduling: muster_model::view::Scheduling::Open,
        started: true,
        revision: muster_model::ids::Revision(1),
        current: true,
        seen: Some(Observed {
            running: true,
            ready: true,
            caught_up: true,
            role: Some(if of.is_ok() { "master" } else { "replica" }.to_owned()),
            system_id: Some(id(slot)),
            facts,
            ..Observed::default()
        }),
        stopped: false,
        missing: false,
        had_data: false,
        lost: false,
        kept: false,
        create_error: String::new(),
        shut_out: None,
        fenced: false,
        leased: false,
        was_primary: false,
        awaited_until: None,
    }
}

/// Three hosts, with one primary and one replica on each.
pub(super) fn healthy() -> Vec<MemberFacts> {
    vec![
        node(11, 1, Ok(5_461)),
        node(12, 2, Err(11)),
        node(21, 3, Ok(5_461)),
        node(22, 1, Err(21)),
        node(31, 2, Ok(5_462)),
        node(32, 3, Err(31)),
    ]
}

/// [`healthy`] after host 1 failed and returned: the primary of shard 1 is on host 2.
pub(super) fn skewed() -> Vec<MemberFacts> {
    let mut members = healthy();
    members[0] = node(11, 1, Err(12));
    members[1] = node(12, 2, Ok(5_461));
    members
}

pub(super) fn records() -> BTreeMap<String, String> {
    [11, 12, 21, 22, 31, 32]
        .iter()
        .map(|slot| (format!("node-{slot}"), format!("{slot} {}", id(*slot))))
        .collect()
}

pub(super) fn with<'a>(
    service: &'a Name,
    spec: &'a ServiceSpec,
    members: Vec<MemberFacts>,
    records: &'a BTreeMap<String, String>,
) -> ServiceFacts<'a> {
    ServiceFacts { slots: 6, records, ..facts(service, spec, members) }
}

pub(super) fn with_facts<T>(
    members: Vec<MemberFacts>,
    change: impl Fn(&mut BTreeMap<String, String>),
    read: impl Fn(&ServiceFacts<'_>) -> T,
) -> T {
    let (service, spec) = (name("cache"), spec(CLUSTER));
    let mut records = records();
    change(&mut records);
    read(&with(&service, &spec, members, &records))
}

pub(super) fn unchanged(_: &mut BTreeMap<String, String>) {}

#[test]
fn health_reports_colocated_primaries_and_single_copy_shards() {
    let word = |members: Vec<MemberFacts>| with_facts(members, unchanged, |facts| Redis.health(facts));
    assert_eq!(word(healthy()).word, HealthWord::Healthy);
    let piled = word(skewed());
    assert_eq!(piled.word, HealthWord::Critical);
    assert!(piled.reasons.contains(&reason::quorum_on_one_host("host-2", 2, 3)), "{piled:?}");
    let mut alone = healthy();
    alone[1].seen.as_mut().unwrap().ready = false;
    assert_eq!(word(alone).word, HealthWord::Critical);
    let mut headless = healthy();
    headless[0].host_up = false;
    headless[0].seen = None;
    assert_eq!(word(headless).word, HealthWord::Down);
}

#[test]
fn a_failed_aof_rewrite_is_reported() {
    let redis = json!({ "info": { "role": "master", "aof_last_bgrewrite_status": "err" } });
    let status = running("cache", 1, 1, &[("redis", true, redis)]);
    let seen = observe::interpret(Settings::of(&spec(CLUSTER)), &status);
    let mut members = healthy();
    members[0]
        .seen
        .as_mut()
        .unwrap()
        .facts
        .extend(seen.facts.into_iter().filter(|(key, _)| key == observe::AOF_REWRITE_FAILED));
    let health = with_facts(members, unchanged, |facts| Redis.health(facts));
    assert_eq!(health.word, HealthWord::Degraded);
    assert!(health.reasons[0].code() == "redis-aof-rewrite-failed", "{health:?}");
}

#[test]
fn a_primary_out_of_memory_is_reported_and_stays_ready() {
    let redis = json!({ "info": { "role": "master" } });
    let error = json!({ "error": "OOM command not allowed when used memory > 'maxmemory'." });
    let status = |beat: Value| {
        running("cache", 1, 1, &[("redis", true, redis.clone()), ("write", true, json!({ "a": beat }))])
    };
    let single = spec(r#"{"kind":"redis","mode":"single"}"#);
    let settings = Settings::of(&single);
    let full = observe::interpret(settings, &status(error));
    assert!(
        full.ready && full.writes == Some(true),
        "an update waits for members that are not ready: {full:?}"
    );
    let other = observe::interpret(settings, &status(json!({ "error": "MISCONF no disk" })));
    assert!(!other.ready && !other.facts.contains_key(observe::FULL));
    let mut members = healthy();
    members[0].seen.as_mut().unwrap().facts.extend(full.facts);
    let health = with_facts(members, unchanged, |facts| Redis.health(facts));
    assert!(
        health.word == HealthWord::Critical && health.reasons[0].code() == "redis-out-of-memory",
        "{health:?}"
    );
}

/// A replica is replaced only while its primary is ready, so `min_replicas` must not make the primary unready.
#[test]
fn too_few_replicas_are_reported_and_can_be_replaced() {
    let refused = json!({"a": {"error": "NOREPLICAS Not enough good replicas to write."}});
    let lacks = report(11, "master", "-", &["0-5460"], &refused);
    assert_eq!((lacks.ready, lacks.writes), (true, Some(false)), "{lacks:?}");
    let mut members = healthy();
    let master = members[0].seen.as_mut().unwrap();
    (master.ready, master.writes) = (lacks.ready, lacks.writes);
    master.facts.extend(lacks.facts.into_iter().filter(|(key, _)| key == observe::LACKS_REPLICAS));
    (members[1].seen, members[1].host_up) = (None, false);
    with_facts(members, unchanged, |facts| {
        let health = Redis.health(facts);
        assert_eq!(health.word, HealthWord::Down);
        assert!(health.reasons.iter().any(|why| why.code() == "redis-too-few-replicas"), "{health:?}");
        assert!(Redis.may_replace(facts, MemberId(12)).is_ok());
    });
}

/// A truncated table cannot be parsed, so the nodes of a lost host would never be removed from it.
#[test]
fn the_node_table_of_the_largest_cluster_is_not_truncated() {
    let row = |number: u32| {
        let at = format!("172.31.200.{}:6379@16379", 100 + number);
        json!([id(number), at, "slave,fail", id(1), "disconnected"])
    };
    // Two of three hosts were lost in turn, and their members replaced.
    let nodes = super::settings::MEMBERS_MAX / 3 * 5;
    let reported = json!({ "nodes": (0..nodes).map(row).collect::<Vec<_>>() }).to_string();
    assert!(
        reported.len() * 2 < ANSWER_LEN_MAX,
        "{} bytes, and as much for hash slots in pieces",
        reported.len()
    );
}

#[test]
fn replicas_are_retired_only_once_the_remaining_shards_own_all_hash_slots() {
    with_facts(healthy(), unchanged, |facts| assert!(Redis.may_retire(facts, MemberId(32)).is_ok()));
    let mut headless = healthy();
    headless[0].seen = None;
    with_facts(headless, unchanged, |facts| assert!(Redis.may_retire(facts, MemberId(32)).is_err()));
}

#[test]
fn a_step_is_retried_and_then_needs_an_operator() {
    with_facts(skewed(), unchanged, |facts| {
        let due = Redis.due(facts).unwrap();
        let ProcedureStep::Task { label, .. } = Redis.proceed(facts, &due, &[]) else { panic!("no task") };
        let done = TaskOutcome::Done { answer: String::new() };
        let once = [(label.clone(), done)];
        assert!(matches!(Redis.proceed(facts, &due, &once), ProcedureStep::Wait(_)));
        let refused = (label, TaskOutcome::Refused { why: "lag".to_owned() });
        let mut later = facts.clone();
        later.now = Timestamp(facts.now.0 + 3_000);
        assert!(matches!(
            Redis.proceed(&later, &due, std::slice::from_ref(&refused)),
            ProcedureStep::Task { .. }
        ));
        let many = vec![refused; 8];
        let ProcedureStep::NeedsOperator { remedy, .. } = Redis.proceed(&later, &due, &many) else {
            panic!("it is tried for ever")
        };
        assert!(remedy.contains("`muster logs cache/11`"), "where it was tried: {remedy}");
    });
}

pub(super) fn words(step: &ProcedureStep) -> Vec<String> {
    let ProcedureStep::Task { task, .. } = step else { panic!("{step:?}") };
    let TaskKind::Act { act: Act::Resp(resp) } = &task.what else { panic!("{task:?}") };
    resp.calls.iter().map(|call| call.words.join(" ")).collect()
}

#[test]
fn a_cluster_is_created_in_steps() {
    let mut members = healthy();
    for member in &mut members {
        let seen = member.seen.as_mut().unwrap();
        seen.role = Some("master".to_owned());
        let own = seen.system_id.clone().unwrap();
        seen.facts.insert("knows".to_owned(), own);
        seen.facts.insert("slot_count".to_owned(), "0".to_owned());
        seen.facts.remove("follows");
    }
    let unformed = |members: &[MemberFacts], read: &dyn Fn(&ServiceFacts<'_>)| {
        with_facts(
            members.to_vec(),
            |records| records.clear(),
            |facts| {
                read(&ServiceFacts { formed: false, ..facts.clone() });
            },
        );
    };
    unformed(&members[..5], &|facts| assert_eq!(Redis.due(facts), None, "not before all of them answer"));
    unformed(&members, &|facts| {
        let due = Redis.due(facts).unwrap();
        let words = words(&Redis.proceed(facts, &due, &[]));
        assert!(words.contains(&"CLUSTER ADDSLOTSRANGE 5461 10921".to_owned()), "{words:?}");
        assert_eq!(words.len(), 6);
    });
    for member in members.iter_mut().filter(|member| member.slot % 10 == 1) {
        member.seen.as_mut().unwrap().facts.insert("slot_count".to_owned(), "5462".to_owned());
    }
    unformed(&members, &|facts| {
        let words = words(&Redis.proceed(facts, &Redis.due(facts).unwrap(), &[]));
        assert_eq!(words.len(), 5, "everybody but the one that introduces: {words:?}");
        assert!(words.contains(&"CLUSTER MEET 172.31.20.32 6379".to_owned()));
    });
    for member in &mut members {
        member
            .seen
            .as_mut()
            .unwrap()
            .facts
            .insert("knows".to_owned(), [11, 12, 21, 22, 31, 32].map(id).join(","));
    }
    unformed(&members, &|facts| {
        let words: BTreeSet<String> =
            words(&Redis.proceed(facts, &Redis.due(facts).unwrap(), &[])).into_iter().collect();
        assert_eq!(words, [11, 21, 31].map(|slot| format!("CLUSTER REPLICATE {}", id(slot))).into());
    });
}

#[test]
fn an_update_takes_replicas_first_and_moves_each_master_before() {
    let mut members = healthy();
    members.iter_mut().for_each(|member| member.current = false);
    let step =
        |members: &[MemberFacts]| with_facts(members.to_vec(), unchanged, |facts| Redis.next_update(facts));
    assert_eq!(step(&members), UpdateStep::Recreate(MemberId(12)));
    members[1].current = true;
    members[1].seen.as_mut().unwrap().ready = false;
    assert!(matches!(step(&members), UpdateStep::Wait(_)), "one host at a time");
    members[1].seen.as_mut().unwrap().ready = true;
    members[3].current = true;
    members[5].current = true;
    assert_eq!(step(&members), UpdateStep::Switch { from: MemberId(11), to: MemberId(12) });
    with_facts(healthy(), unchanged, |facts| {
        assert!(Redis.may_stop(facts, MemberId(11)).unwrap_err().text().contains("--to 12"));
        assert!(Redis.may_stop(facts, MemberId(12)).is_ok());
        assert!(Redis.switchover(facts, None).unwrap_err().text().contains("--to 12 (shard 1)"));
        assert!(Redis.switchover(facts, Some(11)).is_err());
        assert_eq!(Redis.switchover(facts, Some(12)).unwrap().member, MemberId(12));
    });
}

#[test]
fn a_switchover_accepts_the_silence_between_two_pings_of_an_idle_primary() {
    let guard =
        with_facts(healthy(), unchanged, |facts| Redis.switchover(facts, Some(12)).unwrap().guard.unwrap());
    let accepts = |silence: &str| {
        let info = json!({ "role": "slave", "master_link_status": "up", "master_sync_in_progress": "0",
            "master_last_io_seconds_ago": silence });
        let body = json!({ "info": info, "cluster": { "cluster_state": "ok" } }).to_string();
        guard.accept.holds(&Answer { ok: true, code: None, body })
    };
    assert_eq!(["0", "2", "3", "-1"].map(accepts), [true, true, false, false]);
}

/// With a node timeout of 5 s, a partitioned primary can accept writes for about 7 s.
#[test]
fn the_stated_loss_in_a_partition_is_one_and_a_half_node_timeouts() {
    let reported = with_facts(healthy(), unchanged, |facts| Redis.survivability(facts).may_lose);
    assert!(reported.ends_with("(up to 7.5s)"), "{reported}");
}

#[test]
fn survivability_is_computed_from_the_placement() {
    let losses = |members: Vec<MemberFacts>| {
        with_facts(members, unchanged, |facts| {
            Redis.survivability(facts).stops_writes.into_keys().collect::<Vec<_>>()
        })
    };
    let host = |number: u32| HostId::new(format!("{number:016x}")).unwrap();
    assert_eq!(losses(healthy()), []);
    assert_eq!(losses(skewed()), [host(2)]);
    let mut pair = healthy();
    pair[1].host = host(1);
    assert_eq!(losses(pair), [host(1)]);
}

/// [`skewed`], where slot 21 reports a migration in the direction `way` with the node of slot `with`.
pub(super) fn moving(way: &str, with: u32) -> Vec<MemberFacts> {
    let mut members = skewed();
    let facts = &mut members[2].seen.as_mut().unwrap().facts;
    facts.insert("open".to_owned(), format!("{way}{}", id(with)));
    members
}

/// The work that is due, with its first commands, after a minute without a change.
fn quiet_work(members: &[MemberFacts]) -> (String, String) {
    with_facts(members.to_vec(), unchanged, |facts| {
        let facts = ServiceFacts { now: Timestamp(60_000), ..facts.clone() };
        let Some(due) = Redis.due(&facts) else { return Default::default() };
        match Redis.proceed(&facts, &due, &[]) {
            ProcedureStep::Task { task, .. } => (due.name, format!("{:?}", task.what)),
            other => (due.name, format!("{other:?}")),
        }
    })
}

/// A newly elected primary does not know of the migration, so keys seem missing or redirects go to a dead node.
#[test]
fn migration_state_is_restored_on_both_primaries_after_an_election() {
    let lines = |way: &str, from: u32, to: u32| {
        let mut members = moving(way, 11);
        members[0].seen = None;
        let (name, told) = quiet_work(&members);
        assert_eq!(name, "mend-slots");
        for (how, other) in [("NODE", from), ("IMPORTING", from), ("MIGRATING", to)] {
            let words =
                format!("\"{how}\", \"{}\"], address: Some(172.31.20.{})", id(other), from + to - other);
            assert!(told.contains(&words), "{words}: {told}");
        }
    };
    lines("300-<-", 12, 21);
    lines("6000->-", 21, 12);
}

#[test]
fn a_stalled_migration_is_repaired_once_all_members_respond() {
    let members = moving("300-<-", 12);
    let (name, script) = quiet_work(&members);
    let once = script.find("once 300 172.31.20.12 172.31.20.21");
    assert!(name == "mend-slots" && once.is_some() && once < script.find("$tool fix $at"), "{script}");
    let is_repaired = |members: &[MemberFacts]| quiet_work(members).0 == "mend-slots";
    assert!(!is_repaired(&healthy()), "no migration is open");
    let mut busy = members.clone();
    busy[2].seen_since = Timestamp(1);
    assert!(!is_repaired(&busy), "another hash slot was moved a moment ago");
    let mut away = members.clone();
    away[0].seen = None;
    assert!(!is_repaired(&away), "the tool works only once all are there");
    let mut uncovered = members;
    uncovered[1].seen.as_mut().unwrap().facts.insert("slot_count".to_owned(), "5460".to_owned());
    assert!(!is_repaired(&uncovered), "the tool would give a slot without a master away");
}

#[test]
fn a_migration_repair_checks_the_other_primaries_for_keys() {
    let (_, script) = quiet_work(&moving("300-<-", 12));
    let third = format!("stray 300 {} 172.31.20.12 172.31.20.21 172.31.20.31", id(12));
    assert!(script.contains(&third), "{script}");
}

#[test]
fn a_replica_of_a_shard_that_goes_stays_until_the_hash_slots_are_gone() {
    let mut members = healthy();
    members.extend([node(41, 4, Ok(4_095)), node(42, 1, Err(41))]);
    let may = |members: &[MemberFacts], member: u64| {
        with_facts(members.to_vec(), unchanged, |facts| Redis.may_retire(facts, MemberId(member)))
    };
    assert_eq!(may(&members, 42), Err(reason::shard_has_hash_slots(4)));
    assert!(may(&members, 41).is_err());
    members[6].seen.as_mut().unwrap().facts.insert("slot_count".to_owned(), "0".to_owned());
    assert!(may(&members, 42).is_ok() && may(&members, 41).is_ok());
}

/// Host 1 has been down for `down_for` seconds. Slot 12 has restarted and waits for its primary, slot 11.
fn orphaned(down_for: u64) -> Vec<MemberFacts> {
    let mut members = healthy();
    for member in members.iter_mut().filter(|m| m.slot == 11 || m.slot == 22) {
        (member.host_up, member.seen) = (false, None);
        member.host_since = Timestamp(10_000_u64.saturating_sub(down_for * 1_000));
    }
    for member in members.iter_mut() {
        let Some(seen) = member.seen.as_mut() else { continue };
        seen.facts.insert("state".to_owned(), "fail".to_owned());
        seen.ready = member.slot != 12;
    }
    members
}

fn repaired(members: Vec<MemberFacts>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    with_facts(members, unchanged, |service| {
        let service = ServiceFacts { now: Timestamp(100_000), ..service.clone() };
        super::repair::proceed(&service, Settings::of(service.spec), answers)
    })
}

#[test]
fn a_takeover_without_an_election_requires_confirmation() {
    let ProcedureStep::NeedsOperator { reason, remedy, confirms: true } = repaired(orphaned(0), &[]) else {
        panic!()
    };
    assert!(
        reason.text().contains("has lost cache/11 on host-1") && reason.text().contains("cache/12 on host-2"),
        "{reason}"
    );
    assert!(remedy.contains("TAKEOVER"), "{remedy}");
    let reported =
        |what: &str| vec![(OPERATOR_CONFIRMATION.to_owned(), TaskOutcome::Done { answer: what.to_owned() })];
    let other = repaired(orphaned(0), &reported("something else"));
    assert!(matches!(other, ProcedureStep::NeedsOperator { .. }), "{other:?}");
    let step = repaired(orphaned(0), &reported(&reason.identity()));
    assert_eq!(words(&step), ["CLUSTER FAILOVER TAKEOVER"]);
    let ProcedureStep::Task { task, .. } = step else { panic!() };
    assert_eq!(task.member, MemberId(12));
    assert!(task.guard.is_some_and(|guard| format!("{guard:?}").contains("master_link_status")));
}

#[test]
fn a_primary_that_may_return_needs_no_confirmation() {
    let is_asked =
        |members: Vec<MemberFacts>| matches!(repaired(members, &[]), ProcedureStep::NeedsOperator { .. });
    let mut brief = orphaned(0);
    brief[0].host_since = Timestamp(70_000);
    assert!(!is_asked(brief), "its host has only just failed");
    let mut back = orphaned(0);
    back[0].host_up = true;
    assert!(!is_asked(back), "its agent answers: it may start it again");
    let mut lost = orphaned(0);
    (lost[0].host_up, lost[0].missing) = (true, true);
    assert!(is_asked(lost), "its agent says that it cannot");
    // An emptied primary runs without responding while it waits for an election that cannot succeed.
    let mut waits = orphaned(0);
    waits[0].host_up = true;
    waits[0].seen = Some(Observed { running: true, ..Observed::default() });
    assert!(is_asked(waits.clone()), "it has waited long enough");
    waits[0].seen_since = Timestamp(70_000);
    assert!(!is_asked(waits), "it may be reading its data");
    let mut linked = orphaned(0);
    linked[1].seen.as_mut().unwrap().ready = true;
    assert!(!is_asked(linked), "its master was just there");
    assert!(!is_asked(healthy()));
}

/// Treating it as a former member would skip the grace period, and the question would not name its host.
#[test]
fn a_primary_without_a_recorded_node_id_still_counts_as_a_member() {
    let unrecorded = |members: Vec<MemberFacts>| {
        let forget = |records: &mut BTreeMap<String, String>| drop(records.remove("node-11"));
        with_facts(members, forget, |service| {
            let service = ServiceFacts { now: Timestamp(100_000), ..service.clone() };
            super::repair::proceed(&service, Settings::of(service.spec), &[])
        })
    };
    let mut brief = orphaned(0);
    brief[0].host_since = Timestamp(70_000);
    let step = unrecorded(brief.clone());
    assert!(!matches!(step, ProcedureStep::NeedsOperator { .. }), "its host has only just failed: {step:?}");
    brief[0].joins_existing = true;
    let step = unrecorded(brief);
    assert!(matches!(step, ProcedureStep::NeedsOperator { .. }), "it never was the master: {step:?}");
    let ProcedureStep::NeedsOperator { reason, .. } = unrecorded(orphaned(0)) else { panic!() };
    assert!(reason.text().contains("has lost cache/11 on host-1"), "{reason}");
}

#[test]
fn the_most_advanced_replica_is_proposed_for_takeover() {
    let mut members = orphaned(0);
    let mut third = members[1].clone();
    (third.slot, third.member, third.host_name) = (13, MemberId(13), name("host-3"));
    third.seen.as_mut().unwrap().system_id = Some(id(13));
    members.push(third);
    let step = repaired(members.clone(), &[]);
    let ProcedureStep::Task { label, task, .. } = step else { panic!("{step:?}") };
    assert!(label.starts_with("the replicas of shard 1 tell how far they are @"), "{label}");
    let TaskKind::Act { act: Act::Resp(asked) } = &task.what else { panic!("{task:?}") };
    // An answer is found by the name of its call.
    let offsets = ["7", "9"].map(|offset| json!({ "slave_repl_offset": offset }));
    let told: BTreeMap<&str, Value> =
        asked.calls.iter().map(|call| call.name.as_str()).zip(offsets).collect();
    let step = repaired(members, &[(label, TaskOutcome::Done { answer: json!(told).to_string() })]);
    let ProcedureStep::NeedsOperator { reason, .. } = step else { panic!("{step:?}") };
    assert!(reason.text().contains("cache/13 on host-3, the most advanced"), "{reason}");
}

#[test]
fn the_last_copy_of_a_shard_never_follows_an_empty_master() {
    let mut members = orphaned(0);
    members[0] = node(11, 4, Ok(0));
    members[0].member = MemberId(99);
    members[0].seen.as_mut().unwrap().system_id = Some(id(97));
    let known = [11, 12, 21, 22, 31, 32, 97].map(id).join(",");
    for member in &mut members {
        let Some(seen) = member.seen.as_mut() else { continue };
        seen.facts.insert("knows".to_owned(), known.clone());
    }
    let step = repaired(members, &[]);
    let ProcedureStep::NeedsOperator { reason, .. } = step else { panic!("{step:?}") };
    assert!(reason.text().contains("cache/12"), "{reason}");
}

/// [`healthy`], and a fourth shard that has no hash slots.
fn with_an_idle_shard() -> Vec<MemberFacts> {
    let mut members = healthy();
    for slot in [41, 42] {
        let mut idle = node(slot, slot, Ok(0));
        idle.seen.as_mut().unwrap().ready = false;
        members.push(idle);
    }
    members
}

#[test]
fn nothing_waits_for_a_shard_without_hash_slots() {
    let mut members = with_an_idle_shard();
    members[1].current = false;
    let step =
        |members: &[MemberFacts]| with_facts(members.to_vec(), unchanged, |facts| Redis.next_update(facts));
    assert_eq!(step(&members), UpdateStep::Recreate(MemberId(12)), "it leaves once the update is over");
    with_facts(members.clone(), unchanged, |facts| {
        assert!(Redis.may_stop(facts, MemberId(12)).is_ok());
        assert!(Redis.settled(facts, MemberId(41)), "it serves as much as it can");
    });
    let mut silent = members.clone();
    silent[6].seen = None;
    assert!(matches!(step(&silent), UpdateStep::Wait(_)), "what it has is not known");
    members[0].seen.as_mut().unwrap().facts.insert("slot_count".to_owned(), "5000".to_owned());
    assert!(matches!(step(&members), UpdateStep::Wait(_)), "some hash slots are uncovered");
    with_facts(members, unchanged, |facts| assert!(!Redis.settled(facts, MemberId(41))));
}

#[test]
fn cluster_creation_tolerates_a_change_of_shards() {
    let unformed = |members: Vec<MemberFacts>, read: &dyn Fn(&ServiceFacts<'_>)| {
        with_facts(members, unchanged, |facts| read(&ServiceFacts { formed: false, ..facts.clone() }));
    };
    unformed(with_an_idle_shard(), &|facts| assert!(Redis.is_formed(facts)));
    let mut lacking = with_an_idle_shard();
    lacking.remove(5);
    unformed(lacking, &|facts| {
        assert!(!Redis.is_formed(facts), "others do not stand for one that is wanted");
    });
    let mut fresh = with_an_idle_shard();
    for member in &mut fresh {
        let slot = member.slot;
        let mut seen = node(slot, 1, Ok(0)).seen.unwrap();
        seen.facts.insert("knows".to_owned(), id(slot));
        member.seen = Some(seen);
    }
    unformed(fresh.clone(), &|facts| {
        let words = words(&Redis.proceed(facts, &Redis.due(facts).unwrap(), &[]));
        assert_eq!(words.len(), 6, "a shard that is to go gets none: {words:?}");
    });
    fresh.remove(5);
    unformed(fresh, &|facts| assert_eq!(Redis.due(facts), None, "not before all that are wanted answer"));
}
