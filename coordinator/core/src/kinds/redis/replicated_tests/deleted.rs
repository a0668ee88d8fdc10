//! Applications that delete all keys, and with them the one that tells of the term.

use super::*;

/// A replica that was away since then seemed to be ahead of all others, by its old count of heartbeats.
#[test]
fn a_master_leads_on_in_a_new_term_when_somebody_deleted_the_key() {
    let all = |term: &str| [1, 2, 3].map(|slot| node(slot, 1, term)).to_vec();
    for gone in ["", "written over"] {
        judge(all(gone), "4 1", |facts| {
            assert_eq!((due(facts).name.as_str(), step(facts, &[])), ("term", recorded("5 1 0")));
        });
        judge(all(gone), "5 1 0", |facts| {
            assert_eq!(task(&step(facts, &[])), (MemberId(1), written("5 1")));
        });
    }
    // Deleted once more it is noticed again.
    judge(all("5 1"), "5 1 0", |facts| assert_eq!(step(facts, &[]), recorded("5 1")));
    judge(all("5 1"), "5 1", |facts| assert_eq!(Redis.due(facts), None));
}

/// A replica that was away at that time still had the key, and was made master with what it had then.
#[test]
fn a_master_that_starts_anew_without_the_key_is_asked_for_the_others() {
    let members = vec![node(1, 0, ""), node(2, 0, ""), node(3, 0, "4 1")];
    let told = |facts: &ServiceFacts<'_>| positions(facts.now.0, &[(1, "", 0), (2, "", 80), (3, "4 1", 70)]);
    judge(members.clone(), "4 1", |facts| {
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
        let asked = word(facts, std::slice::from_ref(&told));
        assert_eq!(step(facts, &[asked, told]), recorded("5 1 0"));
    });
    // One question is enough, and the word is for what it had then.
    judge(members, "5 1 0", |facts| {
        let step = step(facts, &[with_keys(told(facts), &[1, 2])]);
        assert_eq!(task(&step), (MemberId(1), leads("5 1")));
        let ProcedureStep::Task { task, .. } = step else { unreachable!() };
        let accept = format!("{:?}", task.guard.unwrap().accept);
        assert!(accept.contains("/keys"), "{accept}");
    });
}

/// They waited for ever for a member that could lead.
#[test]
fn replicas_without_the_key_lead_on_an_operators_word() {
    let members = vec![dark(node(1, 1, "")), node(2, 1, ""), node(3, 1, "")];
    judge(members, "4 1", |facts| {
        let off = word(facts, &[]);
        let (_, words) = task(&step(facts, std::slice::from_ref(&off)));
        assert_eq!(words.iter().filter(|one| *one == "REPLICAOF 127.0.0.2 1").count(), 2, "{words:?}");
        let told = positions(facts.now.0, &[(2, "", 80), (3, "", 90)]);
        let nothing = step(facts, &[off.clone(), told.clone()]);
        assert!(matches!(nothing, ProcedureStep::Wait(_)), "{nothing:?}");
        let answers = [off, with_keys(told, &[2, 3])];
        let keys = word(facts, &answers);
        assert!(format!("{keys:?}").contains("cache/3 on host-3"), "the furthest: {keys:?}");
        let [off, told] = answers;
        assert_eq!(step(facts, &[off, told, keys]), recorded("5 3 0"));
    });
}

/// The same where every key is gone.
#[test]
fn when_nobody_has_any_key_the_last_master_leads_on_an_operators_word() {
    let members = [1, 2, 3].map(|slot| node(slot, 0, "")).to_vec();
    let told = |facts: &ServiceFacts<'_>| positions(facts.now.0, &[(1, "", 0), (2, "", 80), (3, "", 90)]);
    judge(members.clone(), "4 1", |facts| {
        let asked = word(facts, &[told(facts)]);
        assert!(format!("{asked:?}").contains("cache/1 on host-1"), "{asked:?}");
        assert_eq!(step(facts, &[asked, told(facts)]), recorded("5 1 0"));
    });
    judge(members, "5 1 0", |facts| {
        assert_eq!(task(&step(facts, &[told(facts)])), (MemberId(1), leads("5 1")));
    });
}

/// It was taken for a master of an old term, and what it had not passed on yet was lost.
#[test]
fn who_was_just_given_the_role_keeps_it_when_somebody_deletes_the_key() {
    judge(vec![node(1, 3, ""), node(2, 1, ""), node(3, 3, "")], "4 1", |facts| {
        let soon = ServiceFacts { now: Timestamp(9_000), ..facts.clone() };
        assert!(matches!(step(&soon, &[]), ProcedureStep::Wait(_)), "{:?}", step(&soon, &[]));
        assert_eq!(step(facts, &[]), recorded("5 3 0"));
    });
    // The recorded one follows nobody, so it gave its role to nobody.
    let away = vec![node(1, 0, ""), node(2, 0, ""), node(3, 3, "")];
    judge(away, "4 1", |facts| assert_eq!(due(facts).name, "depose"));
}

/// The first member was to lead, whatever it had, and the others would have copied that.
#[test]
fn who_leads_already_leads_first_where_state_knows_of_nobody() {
    let (service, spec) = (name("cache"), spec(SPEC));
    let members = vec![node(1, 0, ""), node(2, 3, ""), node(3, 3, "")];
    let facts = ServiceFacts { slots: 3, formed: false, ..facts(&service, &spec, members) };
    assert_eq!(step(&facts, &[]), recorded("1 3"));
}

#[test]
fn an_emptied_master_is_asked_for_its_keys_before_an_operator_is_asked_about_a_silent_replica() {
    judge(vec![node(1, 0, ""), node(2, 0, "4 1"), dark(node(3, 1, "4 1"))], "4 1", |facts| {
        let (_, words) = task(&step(facts, &[]));
        assert!(words.contains(&"INFO keyspace".to_owned()), "{words:?}");
    });
}

#[test]
fn the_first_master_does_not_lead_before_it_has_said_that_it_has_no_term() {
    let mut members = [1, 2, 3].map(|slot| node(slot, 0, "")).to_vec();
    members[0].seen.as_mut().unwrap().facts.remove("term");
    judge(members, "1 1", |facts| {
        let step = step(&ServiceFacts { formed: false, ..facts.clone() }, &[]);
        assert!(matches!(step, ProcedureStep::Wait(_)), "{step:?}");
    });
}
