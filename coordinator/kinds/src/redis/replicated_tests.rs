//! Golden files and decisions of `mode: replicated`: one primary per term, and no failover without a confirmed stop.

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, Ask, RespKeep, TaskKind};
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::HealthWord;
use muster_state::model::observed::Observed;
use muster_state::model::procedure::{OPERATOR_CONFIRMATION, Procedure};
use serde_json::{Value, json};

use super::observe::{FULL, interpret};
use super::settings::Settings;
use super::succession::Loss;
use super::{Redis, reason, term};
use crate::golden::{
    child_of, compare, facts, member, name, owner_of, peer, problems, refused, running, spec,
};
use crate::kind::{
    Configurable, Failover, Kind, Lifecycle, MemberFacts, ProcedureStep, Procedures, Provider, ServiceFacts,
    UpdateStep,
};

mod deleted;
mod fenced;
mod hand_overs;

const SPEC: &str = r#"{"kind":"redis","network":"dbnet","mode":"replicated","replicas":2}"#;

#[test]
fn members_and_proxies_are_rendered_as_the_golden_files_say() {
    compare("redis/replicated-1", &owner_of(SPEC).render(0));
    compare("haproxy/redis-replicated", &child_of(SPEC, "proxy").render(0));
    let before = owner_of(SPEC).render(0);
    let mut moved = owner_of(SPEC);
    moved.peers[2] = peer(3, 99, 66);
    assert_eq!(
        before.container_hash(),
        moved.render(0).container_hash(),
        "a changed peer needs no new container"
    );
}

/// Without the version, an update to another major version would continue past the first member.
#[test]
fn its_probe_asks_for_the_version() {
    let rendered = owner_of(SPEC).render(0);
    let Ask::Resp(ask) = &rendered.probes[0].probe.ask else { panic!("{rendered:?}") };
    let RespKeep::Fields(fields) = &ask.calls[0].keep else { panic!("{ask:?}") };
    for version in ["redis_version", "valkey_version"] {
        assert!(fields.iter().any(|field| field == version), "{fields:?}");
    }
}

#[test]
fn settings_are_validated_and_endpoints_use_the_proxies() {
    refused(r#"{"kind":"redis","mode":"replicated","shards":3}"#, "shards");
    refused(r#"{"kind":"redis","mode":"replicated","node_timeout":"2s"}"#, "node_timeout");
    refused(r#"{"kind":"redis","mode":"replicated","min_replicas":2}"#, "min_replicas");
    refused(r#"{"kind":"redis","proxy_image":"x:1"}"#, "proxy_image");
    assert_eq!(problems(SPEC, &[]), []);
    let scene = owner_of(SPEC);
    let urls = Redis.endpoints(&scene.service, &scene.spec, &scene.peers, &scene.children, None);
    assert!(urls[0].url.ends_with("@172.31.10.19:6381,172.31.10.35:6381/0?ssl_ca_certs=${ca}"), "{urls:?}");
    assert!(urls[1].url.ends_with("@172.31.10.19:6382,172.31.10.35:6382/0?ssl_ca_certs=${ca}"), "{urls:?}");
    assert!(Redis.remarks(&scene.service, &scene.spec)[0].contains("may still accept writes"));
}

fn seen(info: &[(&str, &str)], term: &Value, beat: &Value) -> Observed {
    let info: BTreeMap<&str, &str> = info.iter().copied().collect();
    let redis = json!({"info": info, "term": term});
    interpret(
        Settings::of(&spec(SPEC)),
        &running("cache", 1, 1, &[("redis", true, redis), ("write", false, json!({"beat": beat}))]),
    )
}

#[test]
fn a_term_is_read_and_an_error_is_not_taken_for_lost_data() {
    let master = seen(&[("role", "master"), ("loading", "0")], &json!("4 1"), &json!(17));
    assert!(master.ready && master.facts["term"] == "4 1", "{master:?}");
    let alone = seen(
        &[("role", "slave"), ("loading", "0"), ("master_host", "127.0.0.1"), ("master_link_status", "down")],
        &Value::Null,
        &json!({"error": "READONLY"}),
    );
    assert!(!alone.ready && alone.facts["term"].is_empty() && alone.detail.contains("assigned"), "{alone:?}");
    let is_loading = seen(
        &[("role", "slave"), ("loading", "1"), ("master_host", "127.0.0.1")],
        &json!({"error": "LOADING Redis is loading the dataset in memory"}),
        &json!({"error": "LOADING"}),
    );
    assert!(
        !is_loading.facts.contains_key("term") && is_loading.facts.contains_key("loading"),
        "{is_loading:?}"
    );
}

/// A member with this term that replicates from slot `of`. It is unassigned if `of` is 0, and a primary if `of` is its
/// own slot.
fn node(slot: u32, of: u32, term: &str) -> MemberFacts {
    let leads = slot == of;
    let mut fact = member(slot, if leads { "master" } else { "replica" }, of != 0);
    let seen = fact.seen.as_mut().unwrap();
    seen.facts.insert("term".to_owned(), term.to_owned());
    if !leads {
        let at = if of == 0 { "127.0.0.1".to_owned() } else { format!("172.31.10.{of}") };
        seen.facts.insert("follows".to_owned(), at);
    }
    fact
}

fn healthy() -> Vec<MemberFacts> {
    vec![node(1, 1, "4 1"), node(2, 1, "4 1"), node(3, 1, "4 1")]
}

fn host_down(mut member: MemberFacts) -> MemberFacts {
    member.host_up = false;
    member.seen = None;
    member
}

fn ended(mut member: MemberFacts) -> MemberFacts {
    member.seen = Some(Observed { running: false, ..Observed::default() });
    member
}

fn halted(mut member: MemberFacts) -> MemberFacts {
    member.started = false;
    member.seen = Some(Observed { stopped: true, ..Observed::default() });
    member.stopped = true;
    member.seen_since = Timestamp(8_000);
    member
}

fn lost(member: &MemberFacts) -> Option<Loss> {
    with_facts(vec![member.clone()], "4 1", |service| Loss::of(service, member).err().flatten())
}

#[test]
fn a_primary_is_halted_only_once_its_agent_confirms_the_stop() {
    let master = node(1, 1, "4 1");
    assert_eq!(lost(&master), None);
    assert_eq!(lost(&halted(master.clone())), Some(Loss::Halted));
    let unconfirmed = MemberFacts { stopped: false, ..halted(master.clone()) };
    assert_eq!(lost(&unconfirmed), Some(Loss::Ended), "it was seen stopped before it was told to stop");
    let removed = MemberFacts { seen: None, ..halted(master.clone()) };
    assert_eq!(lost(&removed), Some(Loss::Halted), "no container is there");
    let unmade = MemberFacts { seen: None, missing: true, ..master };
    assert_eq!(lost(&unmade), Some(Loss::Ended), "no container is there, and none can be made");
}

fn with_facts<T>(members: Vec<MemberFacts>, record: &str, read: impl Fn(&ServiceFacts<'_>) -> T) -> T {
    let (service, spec): (Name, _) = (name("cache"), spec(SPEC));
    let records = BTreeMap::from([("master".to_owned(), record.to_owned())]);
    read(&ServiceFacts { slots: 3, records: &records, ..facts(&service, &spec, members) })
}

fn due(facts: &ServiceFacts<'_>) -> Procedure {
    Redis.due(facts).expect("something is due")
}

fn step(facts: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> ProcedureStep {
    let any =
        Procedure { name: String::new(), why: String::new(), can_wait: false, arguments: BTreeMap::new() };
    Redis.proceed(facts, &any, answers)
}

fn task(step: &ProcedureStep) -> (MemberId, Vec<String>) {
    let ProcedureStep::Task { task, .. } = step else { panic!("{step:?}") };
    let TaskKind::Act { act: Act::Resp(resp) } = &task.what else { panic!("{task:?}") };
    (task.member, resp.calls.iter().map(|call| call.words.join(" ")).collect())
}

/// The commands that write a term durably, so that a power loss cannot leave all members ineligible for promotion.
fn written(term: &str) -> Vec<String> {
    let set = format!("EVAL {} 1 muster:master {term}", super::master::SET_TERM);
    ["CONFIG SET appendfsync always", &set, "CONFIG SET appendfsync everysec"].map(str::to_owned).to_vec()
}

/// The commands that promote a member and write its term.
fn leads(term: &str) -> Vec<String> {
    let mut words = written(term);
    words.insert(1, "REPLICAOF NO ONE".to_owned());
    words
}

fn recorded(value: &str) -> ProcedureStep {
    ProcedureStep::Record { key: "master".to_owned(), value: value.to_owned() }
}

/// The result of reading the offsets, in which members without a term have no keys.
fn positions(at: u64, offsets: &[(u32, &str, u64)]) -> (String, TaskOutcome) {
    let mut answer: serde_json::Map<String, Value> =
        [1, 2, 3].map(|slot| (format!("keys-{slot}"), json!({}))).into_iter().collect();
    for (slot, term, offset) in offsets {
        answer.insert(
            format!("info-{slot}"),
            json!({"role": "slave", "slave_repl_offset": offset.to_string()}),
        );
        answer.insert(format!("term-{slot}"), json!(term));
    }
    (format!("positions @{at}"), TaskOutcome::Done { answer: Value::Object(answer).to_string() })
}

/// Adds heartbeat counters to a result of [`positions`].
fn with_beats(told: (String, TaskOutcome), heartbeats: &[(u32, &str)]) -> (String, TaskOutcome) {
    let (label, TaskOutcome::Done { answer }) = told else { panic!("{told:?}") };
    let mut answer: Value = serde_json::from_str(&answer).unwrap();
    for (slot, count) in heartbeats {
        answer[format!("beat-{slot}")] = json!(count);
    }
    (label, TaskOutcome::Done { answer: answer.to_string() })
}

/// Adds keys for these slots to a result of [`positions`].
fn with_keys(told: (String, TaskOutcome), slots: &[u32]) -> (String, TaskOutcome) {
    let (label, TaskOutcome::Done { answer }) = told else { panic!("{told:?}") };
    let mut answer: Value = serde_json::from_str(&answer).unwrap();
    for slot in slots {
        answer[format!("keys-{slot}")] = json!({"db0": "keys=7,expires=0,avg_ttl=0"});
    }
    (label, TaskOutcome::Done { answer: answer.to_string() })
}

/// An operator's confirmation of the question that follows these answers.
fn confirmation(facts: &ServiceFacts<'_>, answers: &[(String, TaskOutcome)]) -> (String, TaskOutcome) {
    let ProcedureStep::NeedsOperator { reason, .. } = step(facts, answers) else {
        panic!("{:?}", step(facts, answers))
    };
    (OPERATOR_CONFIRMATION.to_owned(), TaskOutcome::Done { answer: reason.identity() })
}

#[test]
fn the_service_is_created_in_steps() {
    let fresh = vec![node(1, 0, ""), node(2, 0, ""), node(3, 0, "")];
    let unformed = |members: Vec<MemberFacts>, record: Option<&str>, read: &dyn Fn(&ServiceFacts<'_>)| {
        let (service, spec) = (name("cache"), spec(SPEC));
        let records: BTreeMap<String, String> =
            record.map(|record| ("master".to_owned(), record.to_owned())).into_iter().collect();
        read(&ServiceFacts { slots: 3, formed: false, records: &records, ..facts(&service, &spec, members) });
    };
    unformed(fresh[..2].to_vec(), None, &|facts| {
        assert_eq!(Redis.due(facts), None, "not before all are there");
    });
    unformed(fresh.clone(), None, &|facts| assert_eq!(step(facts, &[]), recorded("1 1")));
    // The service was scaled down before its first term, and the surplus member is still present.
    let mut more = fresh.clone();
    more.push(node(4, 0, ""));
    unformed(more.clone(), None, &|facts| assert_eq!(step(facts, &[]), recorded("1 1")));
    more.remove(1);
    unformed(more, None, &|facts| assert_eq!(Redis.due(facts), None, "one of those that stay is missing"));
    unformed(fresh, Some("1 1"), &|facts| {
        assert_eq!(task(&step(facts, &[])), (MemberId(1), leads("1 1")));
    });
    let told = vec![node(1, 1, ""), node(2, 0, ""), node(3, 0, "")];
    unformed(told, Some("1 1"), &|facts| {
        let follow = "REPLICAOF 172.31.10.1 6379".to_owned();
        assert_eq!(task(&step(facts, &[])), (MemberId(1), vec![follow.clone(), follow]));
        assert!(!Redis.is_formed(facts));
    });
    let linked = vec![node(1, 1, ""), node(2, 1, ""), node(3, 1, "")];
    unformed(linked, Some("1 1"), &|facts| {
        assert_eq!(task(&step(facts, &[])), (MemberId(1), written("1 1")));
    });
    with_facts(healthy(), "4 1", |facts| {
        assert_eq!(Redis.due(facts), None);
        assert!(Redis.is_formed(facts));
        assert_eq!(Redis.health(facts).word, HealthWord::Healthy);
    });
}

/// The fourth member's host is lost before the first term, and the service is then scaled down to three.
#[test]
fn a_surplus_member_that_never_responded_does_not_block_creation() {
    let proceeds = |third: MemberFacts, fourth: MemberFacts| {
        let (service, spec) = (name("cache"), spec(SPEC));
        let members = vec![node(1, 0, ""), node(2, 0, ""), third, fourth];
        let facts = ServiceFacts { slots: 3, formed: false, ..facts(&service, &spec, members) };
        let leaves = Redis.may_retire(&facts, MemberId(4)).is_ok();
        assert_eq!(Redis.due(&facts).is_some(), leaves, "with it or without it");
        leaves
    };
    let empty = |slot: u32| node(slot, 0, "");
    assert!(proceeds(empty(3), host_down(empty(4))));
    assert!(proceeds(empty(3), ended(empty(4))));
    assert!(!proceeds(host_down(empty(3)), empty(4)), "one of those that stay");
    let served = MemberFacts { had_data: true, ..host_down(empty(4)) };
    assert!(!proceeds(empty(3), served), "it may have what others wrote");
    let mut unread = empty(4);
    unread.seen.as_mut().unwrap().facts.remove("term");
    assert!(!proceeds(empty(3), unread), "it answers, and is about to say what it has");
    let led = healthy().into_iter().chain([host_down(empty(4))]).collect();
    with_facts(led, "4 1", |facts| assert_eq!(Redis.may_retire(facts, MemberId(4)), Ok(())));
    with_facts(vec![empty(1), empty(2), empty(3), host_down(empty(4))], "1 1", |facts| {
        let facts = ServiceFacts { formed: false, ..facts.clone() };
        assert!(Redis.may_retire(&facts, MemberId(4)).is_err(), "somebody may have been told to lead");
    });
}

/// Otherwise, after a power loss on all hosts, no member would know of the new term. The previous primary's start
/// script would resume the old one, without those writes.
#[test]
fn a_master_takes_no_write_before_its_term_is_in_its_data() {
    let members = vec![host_down(node(1, 1, "4 1")), node(2, 0, "4 1"), node(3, 0, "4 1")];
    let told = |spec: &str| {
        let (service, spec) = (name("cache"), crate::golden::spec(spec));
        let records = BTreeMap::from([("master".to_owned(), "5 2".to_owned())]);
        task(&step(
            &ServiceFacts { slots: 3, records: &records, ..facts(&service, &spec, members.clone()) },
            &[],
        ))
    };
    assert_eq!(told(SPEC), (MemberId(2), leads("5 2")));
    // The term is written without waiting for replicas, because it would then race with client writes.
    let spec = SPEC.replace("}", r#","min_replicas":1}"#);
    let words = told(&spec).1.join(", ");
    let set = &written("5 2")[1];
    let order =
        format!("min-replicas-to-write 0, REPLICAOF NO ONE, {set}, CONFIG SET min-replicas-to-write 1");
    assert!(words.contains(&order), "{words}");
}

#[test]
fn a_restarted_primary_is_promoted_again_only_with_its_data() {
    let mut members = healthy();
    members[0] = node(1, 0, "4 1");
    with_facts(members.clone(), "4 1", |facts| {
        assert_eq!(due(facts).name, "lead");
        assert_eq!(Redis.health(facts).word, HealthWord::Down);
        let step = step(facts, &[]);
        assert_eq!(task(&step), (MemberId(1), leads("4 1")));
        let ProcedureStep::Task { task, .. } = step else { unreachable!() };
        let accept = format!("{:?}", task.guard.unwrap().accept);
        assert!(accept.contains("4 1"), "the data is read again just before: {accept}");
        assert!(
            accept.contains("master_link_status") && accept.contains("down"),
            "it must not be linked to a running primary: {accept}"
        );
    });
    // Its disk came back empty, so promoting it would empty the replicas.
    members[0] = node(1, 0, "");
    with_facts(members.clone(), "4 1", |facts| {
        assert_eq!(due(facts).name, "promote");
        let (_, words) = task(&step(facts, &[]));
        assert!(words.iter().all(|call| !call.contains("REPLICAOF")), "{words:?}");
        let told = positions(facts.now.0, &[(2, "4 1", 90), (3, "4 1", 120)]);
        assert_eq!(step(facts, &[told]), recorded("5 3"), "the one that has read most");
        let restarted = positions(facts.now.0, &[(2, "4 1", 30), (3, "4 1", 0)]);
        let told = with_beats(restarted.clone(), &[(2, "40"), (3, "52")]);
        assert_eq!(step(facts, &[told]), recorded("5 3"), "its place in the stream is gone, its data is not");
        let equal = with_beats(restarted, &[(2, "52"), (3, "52")]);
        assert_eq!(step(facts, &[equal]), recorded("5 2"), "the offset breaks the tie");
    });
}

#[test]
fn an_exited_primary_gets_a_grace_period_and_is_stopped_before_failover() {
    let mut members = healthy();
    members[0] = ended(node(1, 1, "4 1"));
    with_facts(members.clone(), "4 1", |facts| {
        let (by, _) = task(&step(facts, &[]));
        assert_eq!(by, MemberId(2));
        let told = [positions(facts.now.0, &[(2, "4 1", 90), (3, "4 1", 80)])];
        assert!(matches!(step(facts, &told), ProcedureStep::Wait(_)), "it may come back");
        let later = ServiceFacts { now: facts.now.after(Millis::seconds(5)), ..facts.clone() };
        assert_eq!(step(&later, &told), ProcedureStep::Stop(vec![MemberId(1)]));
    });
    members[0] = halted(node(1, 1, "4 1"));
    with_facts(members.clone(), "4 1", |facts| {
        let old = positions(facts.now.0 - 6_000, &[(2, "4 1", 90), (3, "4 1", 80)]);
        assert!(
            matches!(step(facts, std::slice::from_ref(&old)), ProcedureStep::Task { .. }),
            "asked again after the stop"
        );
        let fresh = positions(facts.now.0 - 1_000, &[(2, "4 1", 90), (3, "4 1", 80)]);
        assert_eq!(step(facts, &[old, fresh]), recorded("5 2"));
    });
    // The next term: promote, attach the replicas, write the term, and restart the old primary.
    with_facts(members.clone(), "5 2", |facts| {
        assert_eq!(task(&step(facts, &[])), (MemberId(2), leads("5 2")));
    });
    members[1] = node(2, 2, "4 1");
    with_facts(members.clone(), "5 2", |facts| {
        assert_eq!(task(&step(facts, &[])).1, ["REPLICAOF 172.31.10.2 6379"]);
    });
    members[2] = node(3, 2, "4 1");
    with_facts(members.clone(), "5 2", |facts| {
        assert_eq!(task(&step(facts, &[])), (MemberId(2), written("5 2")));
    });
    members[1] = node(2, 2, "5 2");
    with_facts(members, "5 2", |facts| assert_eq!(step(facts, &[]), ProcedureStep::Start(vec![MemberId(1)])));
}

#[test]
fn offsets_count_only_if_complete_and_read_after_the_primary_stopped() {
    let mut members = healthy();
    members[0] = halted(node(1, 1, "4 1"));
    let early = positions(7_500, &[(2, "4 1", 90), (3, "4 1", 80)]);
    let partly = positions(8_500, &[(2, "4 1", 90)]);
    let all = positions(8_500, &[(2, "4 1", 90), (3, "4 1", 95)]);
    with_facts(members, "4 1", |facts| {
        // The primary accepted writes after that read, which may have reached the other replica.
        let later = ServiceFacts { now: Timestamp(12_000), ..facts.clone() };
        assert!(matches!(step(&later, std::slice::from_ref(&early)), ProcedureStep::Task { .. }));
        // Results can take seconds to arrive and must still count, or the read would repeat forever.
        assert_eq!(step(&later, &[early.clone(), all.clone()]), recorded("5 3"));
        // A member that was not yet a candidate at the time of the read may be ahead of the others.
        assert!(matches!(step(&later, &[early.clone(), partly.clone()]), ProcedureStep::Task { .. }));
    });
}

#[test]
fn failover_from_an_unreachable_host_requires_confirmation() {
    let mut members = healthy();
    members[0] = host_down(node(1, 1, "4 1"));
    let told = |facts: &ServiceFacts<'_>| positions(facts.now.0, &[(2, "4 1", 90), (3, "4 1", 80)]);
    with_facts(members.clone(), "4 1", |facts| {
        let ProcedureStep::NeedsOperator { reason, remedy, confirms: true } = step(facts, &[told(facts)])
        else {
            panic!("{:?}", step(facts, &[]))
        };
        assert!(
            reason == reason::possible_primary_unresponsive("cache/1 on host-1")
                && remedy.contains("is powered off"),
            "{reason}: {remedy}"
        );
        let much_later = ServiceFacts { now: Timestamp(facts.now.0 + 86_400_000), ..facts.clone() };
        assert!(
            matches!(step(&much_later, &[told(facts)]), ProcedureStep::NeedsOperator { .. }),
            "time proves nothing"
        );
        assert_eq!(step(facts, &[confirmation(facts, &[]), told(facts)]), recorded("5 2"));
        let of_something_else =
            (OPERATOR_CONFIRMATION.to_owned(), TaskOutcome::Done { answer: "no space".to_owned() });
        assert!(matches!(
            step(facts, &[of_something_else, told(facts)]),
            ProcedureStep::NeedsOperator { .. }
        ));
        assert!(Redis.may_replace(facts, MemberId(1)).is_err(), "not before another one leads");
    });
    // It returned meanwhile.
    members[0] = node(1, 1, "4 1");
    with_facts(members.clone(), "4 1", |facts| assert!(matches!(step(facts, &[]), ProcedureStep::Done(_))));
    // A replica that cannot be read may be ahead of the others.
    members[0] = node(1, 0, "");
    members[2] = host_down(node(3, 1, "4 1"));
    with_facts(members, "4 1", |facts| {
        let only = positions(facts.now.0, &[(2, "4 1", 90)]);
        assert!(matches!(step(facts, std::slice::from_ref(&only)), ProcedureStep::NeedsOperator { .. }));
        assert_eq!(step(facts, &[confirmation(facts, std::slice::from_ref(&only)), only]), recorded("5 2"));
    });
}

/// Otherwise an old primary that returns between the recording of the next term and the promotion would resume its
/// term.
#[test]
fn replicas_detach_from_an_unreachable_primary_before_the_next_term() {
    let members = vec![host_down(node(1, 1, "4 1")), node(2, 1, "4 1"), node(3, 1, "4 1")];
    with_facts(members, "4 1", |facts| {
        let leaves = "REPLICAOF 127.0.0.2 1";
        let asks = ["INFO", "GET muster:master", "GET muster:beat"];
        let each = [&[leaves], &asks[..]].concat();
        assert_eq!(
            task(&step(facts, &[confirmation(facts, &[])])),
            (MemberId(2), [each.clone(), each].concat().iter().map(|words| (*words).to_owned()).collect())
        );
    });
    // Its agent is reachable and may restart it within seconds, so the replicas stay attached.
    let members = vec![ended(node(1, 1, "4 1")), node(2, 1, "4 1"), node(3, 1, "4 1")];
    with_facts(members, "4 1", |facts| {
        let (_, words) = task(&step(facts, &[]));
        assert!(words.iter().all(|words| !words.starts_with("REPLICAOF")), "{words:?}");
    });
    // It returned before the next term was recorded, and is promoted again.
    let mut members = vec![node(1, 0, "4 1"), node(2, 0, "4 1"), node(3, 0, "4 1")];
    for candidate in &mut members[1..] {
        candidate.seen.as_mut().unwrap().facts.insert("follows".to_owned(), "127.0.0.2".to_owned());
    }
    with_facts(members.clone(), "4 1", |facts| {
        assert_eq!(task(&step(facts, &[])), (MemberId(1), leads("4 1")));
    });
    // It returned too late, so the chosen member is promoted.
    with_facts(members, "5 2", |facts| {
        assert_eq!(task(&step(facts, &[])), (MemberId(2), leads("5 2")));
    });
}

/// All hosts lose power after a switchover's term is recorded, but before it is written. The next primary must not wait
/// for data of that term.
#[test]
fn an_unwritten_term_does_not_block_promotion() {
    let members = vec![node(1, 0, "4 1"), node(2, 0, "4 1"), host_down(node(3, 3, "4 1"))];
    with_facts(members.clone(), "5 3", |facts| {
        let told = positions(facts.now.0, &[(1, "4 1", 90), (2, "4 1", 80)]);
        assert_eq!(step(facts, &[confirmation(facts, &[]), told]), recorded("6 1 4"));
    });
    with_facts(members.clone(), "6 1 4", |facts| {
        assert_eq!(task(&step(facts, &[])), (MemberId(1), leads("6 1")));
    });
    let mut older = members;
    older[0] = node(1, 0, "3 1");
    with_facts(older, "6 1 4", |facts| assert!(matches!(step(facts, &[]), ProcedureStep::Wait(_))));
}

#[test]
fn an_empty_replica_needs_no_confirmation() {
    let members = vec![halted(node(1, 1, "4 1")), node(2, 1, "4 1"), node(3, 0, "")];
    with_facts(members, "4 1", |facts| {
        let told = positions(facts.now.0, &[(2, "4 1", 90)]);
        assert_eq!(step(facts, &[told]), recorded("5 2"));
    });
}

#[test]
fn a_confirmation_applies_to_one_member_only() {
    let members = vec![host_down(node(1, 1, "4 1")), node(2, 1, "4 1"), host_down(node(3, 1, "4 1"))];
    with_facts(members, "4 1", |facts| {
        let told = positions(facts.now.0, &[(2, "4 1", 90)]);
        let first = confirmation(facts, std::slice::from_ref(&told));
        let answers = [first.clone(), told.clone()];
        let ProcedureStep::NeedsOperator { reason, .. } = step(facts, &answers) else {
            panic!("{:?}", step(facts, &answers))
        };
        assert_eq!(reason, reason::replica_unresponsive("cache/3 on host-3"));
        let second = confirmation(facts, &answers);
        assert_eq!(step(facts, &[first, second, told]), recorded("5 2"));
    });
}

fn questions_before_old_data_is_promoted() -> [Reason; 3] {
    [
        reason::possible_primary_unresponsive("cache/1 on host-1"),
        reason::replica_unresponsive("cache/2 on host-2"),
        reason::only_old_data_left("cache/3 on host-3", &name("cache"), 4, 6),
    ]
}

/// The replica missed two terms, and both other members are permanently lost.
#[test]
fn promoting_outdated_data_requires_confirmation() {
    let old = || node(3, 0, "4 1");
    let members = vec![host_down(node(1, 1, "6 1")), host_down(node(2, 1, "6 1")), old()];
    with_facts(members.clone(), "6 1", |facts| {
        let mut answers = vec![positions(facts.now.0, &[(3, "4 1", 70)])];
        for question in questions_before_old_data_is_promoted() {
            let answer = confirmation(facts, &answers);
            assert_eq!(answer.1, TaskOutcome::Done { answer: question.identity() });
            answers.push(answer);
        }
        assert_eq!(step(facts, &answers), recorded("7 3 4"));
    });
    with_facts(members, "7 3 4", |facts| assert_eq!(task(&step(facts, &[])), (MemberId(3), leads("7 3"))));
    // Another member returns in time.
    with_facts(vec![host_down(node(1, 1, "6 1")), node(2, 0, "6 1"), old()], "6 1", |facts| {
        let told = positions(facts.now.0, &[(2, "6 1", 90), (3, "4 1", 70)]);
        assert_eq!(step(facts, &[confirmation(facts, &[]), told]), recorded("7 2"));
    });
    // The primary still has its data, and only needs to restart.
    with_facts(vec![halted(node(1, 1, "6 1")), host_down(node(2, 1, "6 1")), old()], "6 1", |facts| {
        assert!(matches!(step(facts, &[]), ProcedureStep::Wait(_)), "{:?}", step(facts, &[]));
    });
}

/// A member can load its data for minutes without reporting a term. A confirmation must not promote outdated data
/// meanwhile.
#[test]
fn outdated_data_is_not_promoted_while_a_member_is_about_to_report() {
    let next = |second: MemberFacts, answers: &[(String, TaskOutcome)]| {
        with_facts(vec![host_down(node(1, 1, "6 1")), second, node(3, 0, "4 1")], "6 1", |facts| {
            step(&ServiceFacts { now: Timestamp(400_000), ..facts.clone() }, answers)
        })
    };
    let mut answers = vec![positions(400_000, &[(3, "4 1", 70)])];
    for question in questions_before_old_data_is_promoted() {
        let asked = next(host_down(node(2, 1, "6 1")), &answers);
        let ProcedureStep::NeedsOperator { reason, .. } = asked else { panic!("{asked:?}") };
        assert_eq!(reason, question);
        answers.push((OPERATOR_CONFIRMATION.to_owned(), TaskOutcome::Done { answer: reason.identity() }));
    }
    let mut is_loading = node(2, 0, "6 1");
    let reported = &mut is_loading.seen.as_mut().expect("it runs").facts;
    reported.remove("term");
    reported.insert("loading".to_owned(), "yes".to_owned());
    let unseen = |since| MemberFacts { seen: None, host_since: Timestamp(since), ..node(2, 0, "6 1") };
    for will_report_soon in [is_loading, unseen(380_000)] {
        // An unanswered question is withdrawn too.
        for answers in [&answers[..], &answers[..3]] {
            let step = next(will_report_soon.clone(), answers);
            assert!(matches!(step, ProcedureStep::Wait(_)), "{step:?}");
        }
    }
    assert_eq!(next(unseen(0), &answers), recorded("7 3 4"), "its host returned long ago without it");
}

#[test]
fn an_old_master_that_returns_with_its_old_term_is_made_a_replica() {
    let members = vec![node(1, 1, "4 1"), node(2, 2, "5 2"), node(3, 2, "5 2")];
    with_facts(members, "5 2", |facts| {
        assert_eq!(term::leader(facts).map(|leader| leader.slot), Some(2));
        let due = due(facts);
        assert_eq!((due.name.as_str(), due.why.as_str()), ("depose", reason::demoting("cache/1").text()));
        assert_eq!(task(&step(facts, &[])), (MemberId(1), vec!["REPLICAOF 172.31.10.2 6379".to_owned()]));
        assert_eq!(Redis.health(facts).word, HealthWord::Degraded);
    });
}

/// The old primary has not reported its demotion yet.
#[test]
fn a_member_that_was_just_given_the_role_keeps_it() {
    let members = vec![node(1, 1, "4 1"), node(2, 1, "4 1"), node(3, 3, "4 1")];
    with_facts(members, "4 1", |facts| assert_eq!(Redis.due(facts), None));
}

#[test]
fn a_term_is_written_only_by_a_master_that_takes_writes() {
    let is_written = |change: &dyn Fn(&mut Observed)| {
        let mut members = healthy();
        change(members[0].seen.as_mut().expect("it runs"));
        with_facts(members, "5 1", |facts| Redis.due(facts).is_some())
    };
    assert!(is_written(&|_| ()));
    assert!(!is_written(&|seen| seen.writes = Some(false)));
    assert!(is_written(&|seen| drop(seen.facts.insert(FULL.to_owned(), "yes".to_owned()))));
}

#[test]
fn a_replica_is_attached_only_after_loading_its_data() {
    let mut members = healthy();
    members[2] = node(3, 0, "4 1");
    with_facts(members.clone(), "4 1", |facts| assert_eq!(due(facts).name, "follow"));
    let reported = &mut members[2].seen.as_mut().expect("it runs").facts;
    reported.remove("term");
    reported.insert("loading".to_owned(), "yes".to_owned());
    with_facts(members, "4 1", |facts| assert_eq!(Redis.due(facts), None));
}

#[test]
fn a_replica_that_heard_nothing_for_more_than_five_seconds_has_not_caught_up() {
    let linked = |silence: &str| {
        let info = [
            ("role", "slave"),
            ("master_host", "172.31.10.1"),
            ("master_link_status", "up"),
            ("master_sync_in_progress", "0"),
            ("master_last_io_seconds_ago", silence),
        ];
        let replica = seen(&info, &json!("4 1"), &json!({"error": "READONLY"}));
        (replica.ready, replica.caught_up)
    };
    assert_eq!((linked("5"), linked("6")), ((true, true), (true, false)));
}

#[test]
fn a_disconnected_replica_reports_whether_it_has_a_primary_configured() {
    let detail = |master: &str| {
        let info = [("role", "slave"), ("master_host", master), ("master_link_status", "down")];
        seen(&info, &json!("4 1"), &json!({"error": "READONLY"})).detail
    };
    assert_eq!(detail("172.31.10.1"), "not connected to its primary");
    assert_eq!(detail("127.0.0.2"), "waiting to be assigned a primary");
}

#[test]
fn a_replica_of_another_replica_cannot_take_the_masters_place() {
    with_facts(vec![node(1, 1, "4 1"), node(2, 3, "4 1"), node(3, 1, "4 1")], "4 1", |facts| {
        assert_eq!(Redis.switchover(facts, Some(2)).unwrap_err(), reason::not_in_sync("cache/2"));
        assert!(Redis.switchover(facts, Some(3)).is_ok());
    });
}

/// [`healthy`] behind two proxies with the given readiness.
fn behind<T>(serve: [bool; 2], read: impl Fn(&ServiceFacts<'_>) -> T) -> T {
    let proxy = name("cache-proxy");
    with_facts(healthy(), "4 1", |service| {
        let proxies = (1..).zip(serve).map(|(slot, ready)| member(slot, "", ready)).collect();
        let mut service = service.clone();
        service.children.insert(name("proxy"), facts(&proxy, service.spec, proxies));
        read(&service)
    })
}

#[test]
fn unready_proxies_lower_the_health() {
    let health = |serve| behind(serve, |facts| Redis.health(facts).word);
    assert_eq!(health([true, true]), HealthWord::Healthy);
    assert_eq!(health([true, false]), HealthWord::Degraded);
    assert_eq!(health([false, false]), HealthWord::Down);
}

#[test]
fn reads_stop_with_the_host_of_the_last_proxy() {
    let stops = |serve| behind(serve, |facts| Redis.survivability(facts).stops_reads.len());
    assert_eq!((stops([true, true]), stops([true, false])), (0, 1));
}

/// Its data is destroyed before the service is recorded as formed.
#[test]
fn an_emptied_first_primary_is_not_promoted_once_others_have_data() {
    let (service, spec) = (name("cache"), spec(SPEC));
    let records = BTreeMap::from([("master".to_owned(), "1 1".to_owned())]);
    let members = vec![node(1, 0, ""), node(2, 1, "1 1"), node(3, 1, "1 1")];
    let facts =
        ServiceFacts { slots: 3, formed: false, records: &records, ..facts(&service, &spec, members) };
    let told = positions(facts.now.0, &[(2, "1 1", 90), (3, "1 1", 80)]);
    assert_eq!(step(&facts, &[told]), recorded("2 2"));
}

#[test]
fn an_update_takes_replicas_first_and_the_primary_after_a_switchover() {
    let mut members = healthy();
    members.iter_mut().for_each(|member| member.current = false);
    let next =
        |members: &[MemberFacts]| with_facts(members.to_vec(), "4 1", |facts| Redis.next_update(facts));
    assert_eq!(next(&members), UpdateStep::Recreate(MemberId(2)));
    members[1].current = true;
    members[2].current = true;
    assert_eq!(next(&members), UpdateStep::Switch { from: MemberId(1), to: MemberId(2) });
    with_facts(healthy(), "4 1", |facts| {
        assert!(Redis.may_stop(facts, MemberId(1)).is_err());
        assert!(Redis.may_stop(facts, MemberId(2)).is_ok());
        assert!(Redis.may_retire(facts, MemberId(1)).is_err());
        assert!(Redis.may_replace(facts, MemberId(3)).is_ok());
        assert_eq!(Redis.scaled(facts.spec, 4).unwrap(), ("replicas", json!(3)));
        let losses = Redis.survivability(facts);
        assert_eq!(losses.stops_writes.len(), 1, "only its master's host: {losses:?}");
        assert!(losses.stops_reads.is_empty());
    });
}

/// Only its agent may be down. If a scale-down removed it, a failover would need no confirmation and cause a split
/// brain.
#[test]
fn an_unreachable_primary_is_not_retired_before_failover() {
    let mut members = vec![node(1, 3, "4 3"), node(2, 3, "4 3"), host_down(node(3, 3, "4 3"))];
    with_facts(members.clone(), "4 3", |facts| {
        assert!(Redis.may_retire(facts, MemberId(3)).is_err());
        assert!(matches!(step(facts, &[]), ProcedureStep::NeedsOperator { .. }));
    });
    members[0] = node(1, 1, "5 1");
    members[1] = node(2, 1, "5 1");
    with_facts(members, "5 1", |facts| assert_eq!(Redis.may_retire(facts, MemberId(3)), Ok(())));
}

/// Otherwise an update could give a broken image to the only member with data while it awaits promotion.
#[test]
fn without_a_primary_an_update_recreates_only_unresponsive_members() {
    let old = |members: Vec<MemberFacts>| members.into_iter().map(|m| MemberFacts { current: false, ..m });
    let members: Vec<MemberFacts> = old(vec![node(1, 0, "1 1"), node(2, 0, ""), node(3, 0, "")]).collect();
    with_facts(members.clone(), "1 1", |facts| {
        assert!(matches!(Redis.next_update(facts), UpdateStep::Wait(_)), "{:?}", Redis.next_update(facts));
        assert_eq!(task(&step(facts, &[])), (MemberId(1), leads("1 1")));
    });
    // It got a broken image anyway. The lack of a candidate must not block the next update.
    let mut hung = members;
    hung[0].seen = Some(Observed { running: true, ..Observed::default() });
    with_facts(hung.clone(), "1 1", |facts| {
        assert_eq!(Redis.due(facts), None);
        assert_eq!(Redis.next_update(facts), UpdateStep::Recreate(MemberId(1)));
    });
    hung[1] = node(2, 1, "1 1");
    with_facts(hung, "1 1", |facts| assert_eq!(due(facts).name, "promote", "this one can"));
}
