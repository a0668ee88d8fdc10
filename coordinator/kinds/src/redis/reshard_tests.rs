//! Resharding: filling new shards and draining surplus ones.

use std::collections::BTreeMap;

use muster_model::ids::HostId;
use muster_model::plan::TaskKind;
use muster_model::view::HealthWord;

use super::settings::Settings;
use super::tests::{CLUSTER, healthy, id, node, records, with};
use super::{Redis, reason};
use crate::golden::{name, spec};
use crate::kind::{Kind, MemberFacts, ProcedureStep, Procedures, ServiceFacts};

/// Makes all nodes know each other, and returns the records of their IDs.
fn introduce(members: &mut [MemberFacts]) -> BTreeMap<String, String> {
    let knows: Vec<String> = members.iter().map(|member| id(member.slot)).collect();
    let mut records = records();
    for member in members {
        member.seen.as_mut().expect("it runs").facts.insert("knows".to_owned(), knows.join(","));
        records.insert(format!("node-{}", member.slot), format!("{} {}", member.slot, id(member.slot)));
    }
    records
}

#[test]
fn no_hash_slot_migrates_between_primaries_on_one_host() {
    let mut members = healthy();
    members[0] = node(11, 1, Err(12));
    members[1] = node(12, 4, Ok(5_461));
    members.extend([node(41, 4, Ok(0)), node(42, 1, Err(41))]);
    let records = introduce(&mut members);
    members[6].seen.as_mut().unwrap().ready = false;
    let (service, spec) = (name("cache"), spec(r#"{"kind":"redis","network":"dbnet","shards":4}"#));
    let why = |members| {
        let facts = ServiceFacts { slots: 8, ..with(&service, &spec, members, &records) };
        Redis.due(&facts).unwrap().why
    };
    assert_eq!(why(members.clone()), reason::spreading_primaries("cache/12", "cache/11").text());
    members[1].host = HostId::new(format!("{:016x}", 5)).unwrap();
    assert_eq!(why(members), reason::filling_shard(4).text());
}

#[test]
fn a_new_shard_gets_hash_slots_and_one_that_goes_gives_them_away() {
    let script = |members: Vec<MemberFacts>, spec_json: &str| {
        let (service, spec) = (name("cache"), spec(spec_json));
        let mut records = records();
        for slot in [41, 42] {
            records.insert(format!("node-{slot}"), format!("{slot} {}", id(slot)));
        }
        records.insert("filling".to_owned(), "4".to_owned());
        let slots = Settings::of(&spec).members();
        let facts = ServiceFacts { slots, ..with(&service, &spec, members, &records) };
        let due = Redis.due(&facts)?;
        assert_eq!(Redis.health(&facts).word, HealthWord::Degraded);
        match Redis.proceed(&facts, &due, &[]) {
            ProcedureStep::Task { task, .. } => match task.what {
                TaskKind::Exec { argv } => Some(argv[2].clone()),
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        }
    };
    let mut members = healthy();
    members.extend([node(41, 4, Ok(0)), node(42, 1, Err(41))]);
    let knows = [11, 12, 21, 22, 31, 32, 41, 42].map(id).join(",");
    for member in &mut members {
        member.seen.as_mut().unwrap().facts.insert("knows".to_owned(), knows.clone());
    }
    members[6].seen.as_mut().unwrap().ready = false;
    let four = r#"{"kind":"redis","network":"dbnet","shards":4}"#;
    let moved = script(members.clone(), four).unwrap();
    assert!(moved.contains("rebalance") && moved.contains("--cluster-use-empty-masters"), "{moved}");
    assert!(moved.find("flock") < moved.find("rebalance"), "one at a time: {moved}");
    members[0] = node(11, 1, Ok(4_096));
    members[0].seen.as_mut().unwrap().facts.insert("knows".to_owned(), knows.clone());
    members[6] = node(41, 4, Ok(1_365));
    members[6].seen.as_mut().unwrap().facts.insert("knows".to_owned(), knows);
    members[6].seen.as_mut().unwrap().ready = false;
    let away = script(members, CLUSTER).unwrap();
    assert!(away.contains(&format!("--cluster-weight {}=0", id(41))), "{away}");
    assert!(!away.contains("127.0.0.1"), "a source that moves a key there waits for itself: {away}");
}

/// A shard with a small part of its share must not count as filled.
#[test]
fn interrupted_resharding_resumes_and_a_manual_distribution_is_kept() {
    let (service, spec) = (name("cache"), spec(r#"{"kind":"redis","network":"dbnet","shards":4}"#));
    let next = |has: u32, filling: &str| {
        let mut members = healthy();
        members[4] = node(31, 2, Ok(5_462 - has));
        members.extend([node(41, 4, Ok(has)), node(42, 1, Err(41))]);
        let mut records = introduce(&mut members);
        records.insert("filling".to_owned(), filling.to_owned());
        let facts = ServiceFacts { slots: 8, ..with(&service, &spec, members, &records) };
        Redis.due(&facts).map(|due| (Redis.proceed(&facts, &due, &[]), due.why))
    };
    let record = |value: &str| ProcedureStep::Record { key: "filling".to_owned(), value: value.to_owned() };
    assert_eq!(next(0, "").unwrap().0, record("4"));
    let (step, why) = next(320, "4").unwrap();
    assert_eq!(why, reason::filling_shard_further(4, 320).text());
    let ProcedureStep::Task { label, .. } = &step else { panic!("{step:?}") };
    assert!(label.starts_with("hash slots move to shard 4, which has 320 @"), "{label}");
    assert!(format!("{step:?}").contains("$tool rebalance"), "{step:?}");
    assert_eq!(next(4_090, "4").unwrap().0, record(""));
    assert_eq!(next(3_681, "4").unwrap().0, record(""), "nine tenths of its share are enough");
    assert_eq!(next(4_090, ""), None);
    assert_eq!(next(320, ""), None, "nobody asked for more");
}

#[test]
fn resharding_starts_only_in_a_healthy_cluster_without_open_migrations() {
    let (service, spec) = (name("cache"), spec(r#"{"kind":"redis","network":"dbnet","shards":4}"#));
    let moves = |fact: &str, says: String| {
        let mut members = healthy();
        members.extend([node(41, 4, Ok(0)), node(42, 1, Err(41))]);
        let records = introduce(&mut members);
        members[0].seen.as_mut().expect("it runs").facts.insert(fact.to_owned(), says);
        Redis.due(&ServiceFacts { slots: 8, ..with(&service, &spec, members, &records) }).is_some()
    };
    assert!(moves("state", "ok".to_owned()));
    assert!(!moves("state", "fail".to_owned()));
    assert!(!moves("open", format!("300->-{}", id(21))));
}
