//! Replacement of cluster members: the new node joins, and the old one is forgotten.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;
use muster_model::observed::Answer;
use muster_model::view::HealthWord;
use serde_json::{Value, json};

use super::tests::{healthy, id, node, unchanged, with_facts, words};
use super::{Redis, reason};
use crate::kind::{Kind, Lifecycle, MemberFacts, ProcedureStep, Procedures, ServiceFacts};

#[test]
fn a_replaced_member_joins_and_the_old_one_is_forgotten_by_all() {
    // Member 50 fills slot 12 on host 4, and knows no other node.
    let mut members = healthy();
    members[1] = node(12, 4, Ok(0));
    members[1].member = MemberId(50);
    let seen = members[1].seen.as_mut().unwrap();
    seen.system_id = Some(id(50));
    seen.ready = false;
    seen.facts.insert("knows".to_owned(), id(50));
    with_facts(members.clone(), unchanged, |facts| {
        let due = Redis.due(facts).unwrap();
        assert_eq!(
            (due.name.as_str(), words(&Redis.proceed(facts, &due, &[]))),
            ("join", vec!["CLUSTER MEET 172.31.20.12 6379".to_owned()])
        );
    });
    let all = [11, 12, 21, 22, 31, 32, 50].map(id).join(",");
    for member in &mut members {
        member.seen.as_mut().unwrap().facts.insert("knows".to_owned(), all.clone());
    }
    with_facts(members.clone(), unchanged, |facts| {
        let step = Redis.proceed(facts, &Redis.due(facts).unwrap(), &[]);
        assert_eq!(words(&step), [format!("CLUSTER REPLICATE {}", id(11))]);
    });
    members[1].seen.as_mut().unwrap().facts.insert("follows".to_owned(), id(11));
    members[1].seen.as_mut().unwrap().role = Some("replica".to_owned());
    with_facts(members.clone(), unchanged, |facts| {
        let step = Redis.proceed(facts, &Redis.due(facts).unwrap(), &[]);
        assert_eq!(
            step,
            ProcedureStep::Record { key: "node-12".to_owned(), value: format!("50 {}", id(50)) }
        );
    });
    let noted = |records: &mut BTreeMap<String, String>| {
        records.insert("node-12".to_owned(), format!("50 {}", id(50)));
    };
    with_facts(members.clone(), noted, |facts| {
        let step = Redis.proceed(facts, &Redis.due(facts).unwrap(), &[]);
        assert_eq!(words(&step), vec![format!("CLUSTER FORGET {}", id(12)); 6]);
        let ProcedureStep::Task { task, .. } = step else { unreachable!("words() read it") };
        let accept = task.guard.unwrap().accept;
        let all = |last: &str| {
            let slots = [11, 12, 21, 22, 31]
                .iter()
                .map(|slot| (format!("state-{slot}"), json!({ "cluster_state": "ok" })));
            let mut all: serde_json::Map<String, Value> = slots.collect();
            all.insert("state-32".to_owned(), serde_json::from_str(last).unwrap());
            Answer { ok: true, code: None, body: Value::Object(all).to_string() }
        };
        assert!(accept.holds(&all(r#"{"cluster_state":"ok"}"#)));
        assert!(!accept.holds(&all(r#"{"cluster_state":"fail"}"#)), "it sees no majority");
        assert!(!accept.holds(&all(r#"{"error":"connection refused"}"#)), "all nodes must forget together");
    });
    // A member on an unreachable host is not forgotten.
    members[5].host_up = false;
    members[5].seen = None;
    with_facts(members.clone(), noted, |facts| {
        let step = Redis.proceed(facts, &Redis.due(facts).unwrap(), &[]);
        assert_eq!(words(&step), vec![format!("CLUSTER FORGET {}", id(12)); 5]);
    });
    // No node is forgotten while some hash slots have no primary.
    members[2].seen.as_mut().unwrap().facts.insert("slot_count".to_owned(), "0".to_owned());
    with_facts(members, noted, |facts| {
        assert_ne!(Redis.due(facts).map(|due| due.name), Some("forget".to_owned()));
    });
}

fn lose(member: &mut MemberFacts) {
    (member.seen, member.missing, member.lost) = (None, true, true);
}

/// It must not be mistaken for a new shard that is waiting for hash slots.
#[test]
fn a_shard_that_lost_all_copies_is_reported_as_having_no_primary() {
    let mut members = healthy();
    members[0] = node(11, 4, Ok(0));
    lose(&mut members[1]);
    for seen in members.iter_mut().filter_map(|member| member.seen.as_mut()) {
        seen.facts.insert("state".to_owned(), "fail".to_owned());
    }
    let health = with_facts(members, unchanged, |facts| Redis.health(facts));
    let told = |why| health.reasons.contains(&why);
    assert_eq!(health.word, HealthWord::Down);
    assert!(told(reason::shard_no_primary(1)) && !told(reason::shard_empty(1)), "{health:?}");
}

/// Otherwise creation and replacement would wait for each other.
#[test]
fn a_member_lost_during_cluster_creation_is_replaced() {
    let unformed = |members: Vec<MemberFacts>, read: &dyn Fn(&ServiceFacts<'_>)| {
        with_facts(members, unchanged, |facts| read(&ServiceFacts { formed: false, ..facts.clone() }));
    };
    let mut members = healthy();
    members[1].seen = None;
    unformed(members.clone(), &|facts| assert!(!Redis.is_formed(facts), "it may be about to come"));
    lose(&mut members[1]);
    unformed(members, &|facts| assert!(Redis.is_formed(facts)));
    // No hash slots are assigned yet.
    let mut fresh = healthy();
    for member in &mut fresh {
        member.seen.as_mut().unwrap().facts.insert("slot_count".to_owned(), "0".to_owned());
    }
    unformed(fresh.clone(), &|facts| assert!(Redis.may_replace(facts, MemberId(11)).is_err()));
    lose(&mut fresh[0]);
    unformed(fresh, &|facts| {
        assert!(!Redis.is_formed(facts) && Redis.may_replace(facts, MemberId(11)).is_ok());
    });
}

/// The other primaries already own hash slots, but cannot form a cluster without the replacement.
#[test]
fn a_primary_lost_before_joining_the_cluster_is_replaced() {
    let fresh = [(11, 1, 5_461), (12, 2, 0), (21, 3, 5_461), (22, 1, 0), (31, 2, 5_462), (32, 3, 0)];
    let mut members = fresh.map(|(slot, host, slots)| node(slot, host, Ok(slots))).to_vec();
    lose(&mut members[4]);
    let may_replace = |members: &[MemberFacts]| {
        with_facts(members.to_vec(), unchanged, |facts| {
            let facts = ServiceFacts { formed: false, ..facts.clone() };
            Redis.may_replace(&facts, MemberId(31))
        })
    };
    assert!(may_replace(&members).is_err(), "all have met: it may have taken writes");
    for member in &mut members {
        if let Some(seen) = &mut member.seen {
            seen.facts.insert("knows".to_owned(), id(member.slot));
        }
    }
    assert_eq!(may_replace(&members), Ok(()));
}

#[test]
fn an_interrupted_creation_assigns_the_remaining_hash_slots() {
    let alone = |slot: u32| {
        let mut member = node(slot, slot, Ok(if slot == 11 { 5_461 } else { 0 }));
        member.seen.as_mut().expect("it runs").facts.insert("knows".to_owned(), id(slot));
        member
    };
    with_facts(Vec::from([11, 12, 21, 22, 31, 32].map(alone)), unchanged, |facts| {
        let facts = ServiceFacts { formed: false, ..facts.clone() };
        let due = Redis.due(&facts).expect("two shards have none");
        let rest = [
            "CLUSTER ADDSLOTSRANGE 5461 10921",
            "CLUSTER SET-CONFIG-EPOCH 2",
            "CLUSTER ADDSLOTSRANGE 10922 16383",
            "CLUSTER SET-CONFIG-EPOCH 3",
        ];
        assert_eq!(words(&Redis.proceed(&facts, &due, &[])), rest);
    });
}

#[test]
fn a_new_member_of_a_shard_without_hash_slots_is_not_settled_before_it_answers() {
    let mut members = healthy();
    members.push(MemberFacts { seen: None, ..node(41, 4, Ok(0)) });
    with_facts(members, unchanged, |facts| assert!(!Redis.settled(facts, MemberId(41))));
}

/// A future replica on an unreachable host is still an empty primary. It could get hash slots and then be retired with
/// them.
#[test]
fn a_new_shard_gets_hash_slots_only_once_its_replicas_follow() {
    let mut members = healthy();
    members.extend([node(41, 4, Ok(0)), node(42, 1, Err(41))]);
    let noted = |records: &mut BTreeMap<String, String>| {
        records.extend([41, 42].map(|slot| (format!("node-{slot}"), format!("{slot} {}", id(slot)))));
    };
    let moves = |members: &[MemberFacts]| {
        with_facts(members.to_vec(), noted, |facts| {
            let facts = ServiceFacts { slots: 8, ..facts.clone() };
            let grown = r#"{"kind":"redis","network":"dbnet","shards":4}"#;
            let spec = serde_json::from_str(grown).unwrap();
            let facts = ServiceFacts { spec: &spec, ..facts };
            Redis.due(&facts).map(|due| due.why).unwrap_or_default()
        })
    };
    let all: Vec<String> = members.iter().map(|member| id(member.slot)).collect();
    for member in &mut members {
        member.seen.as_mut().unwrap().facts.insert("knows".to_owned(), all.join(","));
    }
    assert_eq!(moves(&members), reason::filling_shard(4).text());
    members[7].seen = None;
    assert_eq!(moves(&members), "");
}

#[test]
fn a_replica_that_is_lost_before_there_is_a_cluster_does_not_wait_for_its_master() {
    let mut members = healthy();
    members[0].seen.as_mut().unwrap().ready = false;
    lose(&mut members[1]);
    let may = |formed| {
        with_facts(members.clone(), unchanged, |facts| {
            Redis.may_replace(&ServiceFacts { formed, ..facts.clone() }, MemberId(12)).is_ok()
        })
    };
    assert!(may(false) && !may(true));
}

#[test]
fn a_replica_that_does_not_serve_may_be_stopped_and_no_other() {
    let mut members = healthy();
    members[1].seen.as_mut().unwrap().ready = false;
    let may =
        |id| with_facts(members.clone(), unchanged, |facts| Redis.may_stop(facts, MemberId(id)).is_ok());
    assert!(may(12) && !may(22));
}

#[test]
fn a_cluster_has_failed_when_most_members_say_so() {
    let word = |count: usize| {
        let mut members = healthy();
        for member in &mut members[..count] {
            member.seen.as_mut().unwrap().facts.insert("state".to_owned(), "fail".to_owned());
        }
        with_facts(members, unchanged, |facts| Redis.health(facts).word)
    };
    assert!(word(3) != HealthWord::Down && word(4) == HealthWord::Down);
}
