//! Applications that delete all keys, including the term key.

use super::*;

/// Otherwise a replica that missed the deletion would appear most advanced, because of its old heartbeat counter.
#[test]
fn deleting_the_term_key_starts_a_new_term() {
    let all = |term: &str| [1, 2, 3].map(|slot| node(slot, 1, term)).to_vec();
    for gone in ["", "written over"] {
        with_facts(all(gone), "4 1", |facts| {
            assert_eq!((due(facts).name.as_str(), step(facts, &[])), ("term", recorded("5 1 0")));
        });
        with_facts(all(gone), "5 1 0", |facts| {
            assert_eq!(task(&step(facts, &[])), (MemberId(1), written("5 1")));
        });
    }
    // The record is reset, so that another deletion is detected too.
    with_facts(all("5 1"), "5 1 0", |facts| assert_eq!(step(facts, &[]), recorded("5 1")));
    with_facts(all("5 1"), "5 1", |facts| assert_eq!(Redis.due(facts), None));
}

/// A replica that missed the deletion still has the key, and must not be promoted with its outdated data.
#[test]
fn a_primary_restarted_without_the_term_key_is_checked_for_other_keys() {
    let members = vec![node(1, 0, ""), node(2, 0, ""), node(3, 0, "4 1")];
    let told = |facts: &ServiceFacts<'_>| positions(facts.now.0, &[(1, "", 0), (2, "", 80), (3, "4 1", 70)]);
    with_facts(members.clone(), "4 1", |facts| {
        assert_eq!(due(facts).name, "promote");
        let (_, words) = task(&step(facts, &[]));
        assert_eq!(words.iter().filter(|one| *one == "INFO keyspace").count(), 2, "{words:?}");
        assert_eq!(step(facts, &[told(facts)]), recorded("5 3"), "the data of both is lost");
        let told = with_keys(told(facts), &[1, 2]);
        let asks = step(facts, std::slice::from_ref(&told));
        let ProcedureStep::NeedsOperator { reason, remedy, confirms: true } = &asks else {
            panic!("{asks:?}")
        };
        assert!(
            reason.text().contains("cache/1 on host-1 has no key `muster:master`"),
            "it led last: {reason}"
        );
        assert!(remedy.contains("power off host-1 first"), "{remedy}");
        let much_later = ServiceFacts { now: facts.now.after(Millis::seconds(86_400)), ..facts.clone() };
        let still = step(&much_later, std::slice::from_ref(&told));
        assert!(matches!(still, ProcedureStep::NeedsOperator { .. }), "{still:?}");
        let asked = confirmation(facts, std::slice::from_ref(&told));
        assert_eq!(step(facts, &[asked, told]), recorded("5 1 0"));
    });
    // One confirmation is enough. The guard checks that the member still has keys.
    with_facts(members, "5 1 0", |facts| {
        let step = step(facts, &[with_keys(told(facts), &[1, 2])]);
        assert_eq!(task(&step), (MemberId(1), leads("5 1")));
        let ProcedureStep::Task { task, .. } = step else { unreachable!() };
        let accept = format!("{:?}", task.guard.unwrap().accept);
        assert!(accept.contains("/keys"), "{accept}");
    });
}

/// They must not wait forever for a candidate with a term.
#[test]
fn promoting_a_replica_without_the_term_key_requires_confirmation() {
    let members = vec![host_down(node(1, 1, "")), node(2, 1, ""), node(3, 1, "")];
    with_facts(members, "4 1", |facts| {
        let off = confirmation(facts, &[]);
        let (_, words) = task(&step(facts, std::slice::from_ref(&off)));
        assert_eq!(words.iter().filter(|one| *one == "REPLICAOF 127.0.0.2 1").count(), 2, "{words:?}");
        let told = positions(facts.now.0, &[(2, "", 80), (3, "", 90)]);
        let nothing = step(facts, &[off.clone(), told.clone()]);
        assert!(matches!(nothing, ProcedureStep::Wait(_)), "{nothing:?}");
        let answers = [off, with_keys(told, &[2, 3])];
        let keys = confirmation(facts, &answers);
        assert!(format!("{keys:?}").contains("cache/3 on host-3"), "the furthest: {keys:?}");
        let [off, told] = answers;
        assert_eq!(step(facts, &[off, told, keys]), recorded("5 3 0"));
    });
}

#[test]
fn if_all_members_are_empty_the_last_primary_is_promoted_after_confirmation() {
    let members = [1, 2, 3].map(|slot| node(slot, 0, "")).to_vec();
    let told = |facts: &ServiceFacts<'_>| positions(facts.now.0, &[(1, "", 0), (2, "", 80), (3, "", 90)]);
    with_facts(members.clone(), "4 1", |facts| {
        let asked = confirmation(facts, &[told(facts)]);
        assert!(format!("{asked:?}").contains("cache/1 on host-1"), "{asked:?}");
        assert_eq!(step(facts, &[asked, told(facts)]), recorded("5 1 0"));
    });
    with_facts(members, "5 1 0", |facts| {
        assert_eq!(task(&step(facts, &[told(facts)])), (MemberId(1), leads("5 1")));
    });
}

/// Demoting it as a stale primary would lose the writes that it has not replicated yet.
#[test]
fn a_switchover_target_stays_primary_if_the_term_key_is_deleted() {
    with_facts(vec![node(1, 3, ""), node(2, 1, ""), node(3, 3, "")], "4 1", |facts| {
        let soon = ServiceFacts { now: Timestamp(9_000), ..facts.clone() };
        assert!(matches!(step(&soon, &[]), ProcedureStep::Wait(_)), "{:?}", step(&soon, &[]));
        assert_eq!(step(facts, &[]), recorded("5 3 0"));
    });
    // The recorded member is unassigned, so there was no switchover.
    let away = vec![node(1, 0, ""), node(2, 0, ""), node(3, 3, "")];
    with_facts(away, "4 1", |facts| assert_eq!(due(facts).name, "depose"));
}

/// Choosing the first member regardless of its data would overwrite the data of the others.
#[test]
fn a_running_primary_gets_the_first_term() {
    let (service, spec) = (name("cache"), spec(SPEC));
    let members = vec![node(1, 0, ""), node(2, 3, ""), node(3, 3, "")];
    let facts = ServiceFacts { slots: 3, formed: false, ..facts(&service, &spec, members) };
    assert_eq!(step(&facts, &[]), recorded("1 3"));
}

#[test]
fn an_emptied_master_is_asked_for_its_keys_before_an_operator_is_asked_about_a_silent_replica() {
    with_facts(vec![node(1, 0, ""), node(2, 0, "4 1"), host_down(node(3, 1, "4 1"))], "4 1", |facts| {
        let (_, words) = task(&step(facts, &[]));
        assert!(words.contains(&"INFO keyspace".to_owned()), "{words:?}");
    });
}

#[test]
fn the_first_primary_is_promoted_only_after_reporting_no_term() {
    let mut members = [1, 2, 3].map(|slot| node(slot, 0, "")).to_vec();
    members[0].seen.as_mut().unwrap().facts.remove("term");
    with_facts(members, "1 1", |facts| {
        let step = step(&ServiceFacts { formed: false, ..facts.clone() }, &[]);
        assert!(matches!(step, ProcedureStep::Wait(_)), "{step:?}");
    });
}
