//! How the leading role, and the term that belongs to it, go from one member to another.

use super::*;

#[test]
fn an_old_master_that_leads_again_before_the_next_one_ever_did_keeps_its_writes() {
    let early = || vec![node(1, 1, "4 1"), node(2, 1, "4 1"), node(3, 1, "4 1")];
    judge(early(), "5 2", |facts| {
        assert_eq!(term::leader(facts).map(|leader| leader.slot), None);
        let since = facts.members[0].seen_since;
        let at = |seconds| ServiceFacts { now: since.after(Millis::seconds(seconds)), ..facts.clone() };
        let soon = step(&at(9), &[]);
        assert!(matches!(soon, ProcedureStep::Wait(_)), "the next one may just have been told: {soon:?}");
        assert_eq!(step(&at(10), &[]), recorded("6 1 4"));
        let fewer = ServiceFacts { slots: 2, ..at(10) };
        assert_eq!(step(&fewer, &[]), recorded("6 1 4"), "the third is no longer wanted, and still there");
    });
    let mut new = early();
    new[2] = node(3, 0, "");
    judge(new, "5 2", |facts| assert_eq!(step(facts, &[]), recorded("6 1 4"), "one has just joined"));
    let mut emptied = early();
    emptied[1] = node(2, 0, "");
    judge(emptied, "5 2", |facts| assert!(matches!(step(facts, &[]), ProcedureStep::Task { .. })));
    let mut unread = early();
    unread[1] = dark(node(2, 1, "4 1"));
    judge(unread, "5 2", |facts| {
        assert_eq!(task(&step(facts, &[])), (MemberId(1), vec!["REPLICAOF 127.0.0.1 1".to_owned()]));
    });
}

#[test]
fn a_hand_over_begins_a_term() {
    judge(whole(), "4 1", |facts| {
        let task = Redis.switchover(facts, Some(3)).unwrap();
        let TaskKind::Act { act: Act::Resp(resp) } = &task.what else { panic!("{task:?}") };
        let words: Vec<String> = resp.calls.iter().map(|call| call.words.join(" ")).collect();
        // Asked after the last write, and before it holds writes.
        let order = ["SET muster:master 4 3", "WAIT 2 300", "FAILOVER TO 172.31.10.3 6379 TIMEOUT 3000"];
        assert_eq!(words[..3], order);
        assert!(words[3].contains("pcall") && words[3].ends_with("1 muster:master 4 1"), "{words:?}");
        assert_eq!(words[4..], ["CLIENT KILL USER app"], "sessions that no proxy watches any more");
        assert_eq!(task.member, MemberId(1), "the old master does it");
        assert!(Redis.switchover(facts, Some(1)).is_err());
        assert_eq!(Redis.operators_choice(facts, 3), None);
    });
    // The role has moved, and the old master is a replica.
    let mut members = vec![node(1, 3, "4 1"), node(2, 1, "4 1"), node(3, 3, "4 1")];
    judge(members.clone(), "4 1", |facts| {
        assert!(Redis.leads(facts, 3) && !Redis.leads(facts, 1));
        assert_eq!((due(facts).name.as_str(), step(facts, &[])), ("term", recorded("5 3")));
    });
    // Not told by the old one yet, which may still be what it says.
    members[0] = node(1, 1, "4 1");
    judge(members.clone(), "4 1", |facts| assert_ne!(step(facts, &[]), recorded("5 3")));
    // Between the two: the old one follows, the new one has not said it. Nobody is told anything.
    members[0] = node(1, 3, "4 1");
    members[2] = dark(node(3, 3, "4 1"));
    judge(members, "4 1", |facts| {
        let soon = ServiceFacts { now: Timestamp(5_000), ..facts.clone() };
        assert!(matches!(step(&soon, &[]), ProcedureStep::Wait(_)), "{:?}", step(&soon, &[]));
    });
}

/// Only its host's agent was silent, and it took writes. After a quarter of an hour somebody had it tried
/// again, and the master before it led, too.
#[test]
fn who_was_given_the_role_and_is_silent_is_followed_only_on_the_word_that_it_is_off() {
    let members = vec![node(1, 3, "4 3"), node(2, 1, "4 3"), dark(node(3, 3, "4 3"))];
    judge(members.clone(), "4 1", |facts| {
        assert_eq!(due(facts).name, "promote", "an operator is asked, whatever else runs");
        let ProcedureStep::NeedsOperator { reason, remedy, confirms: true } = step(facts, &[]) else {
            panic!("{:?}", step(facts, &[]))
        };
        assert_eq!(reason, reason::possible_primary_unresponsive("cache/3 on host-3"));
        assert!(remedy.contains("is powered off"), "{remedy}");
        let again = reason::switchover_target_unresponsive("cache/1", "cache/3").identity();
        let again = (OPERATORS_WORD.to_owned(), TaskOutcome::Done { answer: again });
        assert!(matches!(step(facts, &[again]), ProcedureStep::NeedsOperator { .. }), "that says nothing");
        let (_, words) = task(&step(facts, &[word(facts, &[])]));
        assert_eq!(words.iter().filter(|one| *one == "REPLICAOF 127.0.0.2 1").count(), 2, "{words:?}");
        let told = positions(facts.now.0, &[(1, "4 3", 90), (2, "4 3", 80)]);
        assert_eq!(step(facts, &[word(facts, &[]), told]), recorded("5 1"));
    });
    judge(members, "5 1", |facts| assert_eq!(task(&step(facts, &[])), (MemberId(1), leads("5 1"))));
    // It took writes all the time, and the word was wrong.
    let members = vec![node(1, 1, "5 1"), node(2, 1, "5 1"), node(3, 3, "4 3")];
    judge(members, "5 1", |facts| assert_eq!(due(facts).name, "depose"));
}

#[test]
fn a_host_that_answers_has_a_minute_to_bring_back_who_was_given_the_role() {
    let members = vec![node(1, 3, "4 3"), node(2, 1, "4 3"), ended(node(3, 3, "4 3"))];
    judge(members, "4 1", |facts| {
        let at = |now| ServiceFacts { now: Timestamp(now), ..facts.clone() };
        assert_eq!(Redis.due(&at(59_999)), None, "an update with an image that starts is not held up");
        assert!(matches!(step(&at(60_000), &[]), ProcedureStep::NeedsOperator { .. }));
    });
}

/// As the platform itself advises for a change of the mode. An operator was asked about the other service's master, and until
/// then nobody could have taken over from this one.
#[test]
fn a_term_that_was_copied_with_all_keys_of_another_service_is_written_over() {
    let members = [1, 2, 3].map(|slot| node(slot, 1, "7 99"));
    judge(members.to_vec(), "4 1", |facts| {
        assert_eq!(task(&step(facts, &[])), (MemberId(1), written("4 1")));
    });
}

/// State was restored from before anybody led, and nothing was ever due.
#[test]
fn a_term_that_only_the_data_knows_of_goes_on() {
    let restored = |members: Vec<MemberFacts>, read: &dyn Fn(&ServiceFacts<'_>)| {
        let (service, spec) = (name("cache"), spec(SPEC));
        read(&ServiceFacts { slots: 3, formed: false, ..facts(&service, &spec, members) });
    };
    restored(whole(), &|facts| {
        assert_eq!(due(facts).name, "term");
        assert_eq!(step(facts, &[]), recorded("4 1"));
    });
    // What is recorded is older than the data. Its next term would be one that others have had.
    let later = vec![node(1, 3, "7 3"), node(2, 3, "7 3"), node(3, 3, "7 3")];
    judge(later, "4 1", |facts| assert_eq!(step(facts, &[]), recorded("7 3")));
    // One that does not answer may lead in a newer one.
    let mut members = whole();
    members[2] = dark(node(3, 1, "4 1"));
    restored(members.clone(), &|facts| {
        let asked = word(facts, &[]);
        let answer = reason::possible_primary_unresponsive("cache/3 on host-3").identity();
        assert_eq!(asked.1, TaskOutcome::Done { answer });
        assert_eq!(step(facts, &[asked]), recorded("4 1"));
    });
    members[2].host_up = true;
    restored(members, &|facts| assert_eq!(Redis.due(facts), None, "its agent is about to tell of it"));
    // Who leads was placed after that time.
    restored(vec![node(1, 0, "9 5"), node(2, 0, "9 5"), node(3, 0, "")], &|facts| {
        let asked = word(facts, &[]);
        let answer = reason::last_primary_unknown(MemberId(5), facts.name).identity();
        assert_eq!(asked.1, TaskOutcome::Done { answer });
        assert_eq!(step(facts, &[asked]), recorded("9 5"));
    });
}

/// The one that had taken over was started anew before its term was recorded, and the master before it led again without its writes.
#[test]
fn who_was_given_the_role_leads_again_and_not_who_gave_it() {
    // The old one still follows it.
    judge(vec![node(1, 3, "4 3"), node(2, 0, "4 3"), node(3, 0, "4 3")], "4 1", |facts| {
        let soon = ServiceFacts { now: Timestamp(5_000), ..facts.clone() };
        assert!(matches!(step(&soon, &[]), ProcedureStep::Wait(_)), "refused, the old one leads again");
        let later = ServiceFacts { now: facts.now.after(Millis::seconds(10)), ..facts.clone() };
        assert_eq!(step(&later, &[]), recorded("5 3"));
    });
    // All were started anew, and the data says it. What it took is there only, so its host is asked about.
    let all = vec![node(1, 0, "4 3"), node(2, 0, "4 3"), node(3, 0, "4 3")];
    judge(all.clone(), "4 1", |facts| assert_eq!(step(facts, &[]), recorded("5 3")));
    let away = vec![all[0].clone(), all[1].clone(), dark(all[2].clone())];
    judge(away.clone(), "4 1", |facts| assert_eq!(step(facts, &[]), recorded("5 3")));
    judge(away, "5 3", |facts| assert!(matches!(step(facts, &[]), ProcedureStep::NeedsOperator { .. })));
    // It never took over.
    for third in [node(3, 1, "4 3"), node(3, 0, "4 1")] {
        judge(vec![all[0].clone(), all[1].clone(), third], "4 1", |facts| {
            assert_eq!(task(&step(facts, &[])), (MemberId(1), leads("4 1")));
        });
    }
}

/// The old master led again without what the new one had taken: without the key that one seemed to have nothing.
#[test]
fn who_was_given_the_role_and_has_no_term_is_asked_for_its_keys() {
    judge(vec![node(1, 0, "4 3"), node(2, 0, "4 3"), node(3, 0, "")], "4 1", |facts| {
        assert!(task(&step(facts, &[])).1.contains(&"INFO keyspace".to_owned()));
        let nothing = positions(facts.now.0, &[(1, "4 3", 90), (2, "4 3", 90), (3, "", 0)]);
        assert_eq!(task(&step(facts, std::slice::from_ref(&nothing))), (MemberId(1), leads("4 1")));
        let some = with_keys(nothing, &[3]);
        let asked = word(facts, std::slice::from_ref(&some));
        assert!(format!("{asked:?}").contains("cache/3 on host-3"), "{asked:?}");
        assert_eq!(step(facts, &[asked, some]), recorded("5 3 0"));
    });
}

/// What a server says to this command while its hand-over has not ended.
fn fails_over(label: &str, call: &str) -> (String, TaskOutcome) {
    let mut answer = json!({"info-2": {"role": "slave"}});
    answer[call] = json!({"error": "ERR REPLICAOF not allowed while failing over."});
    (format!("{label} @6000"), TaskOutcome::Failed { why: answer.to_string() })
}

/// The one that was to lead died before it did, and stayed away. The old master refused to leave it, and no
/// operator's word helped before somebody had restarted that server.
#[test]
fn a_hand_over_that_cannot_end_is_ended_with_the_word_whom_to_follow() {
    let members = vec![node(1, 3, "4 3"), node(2, 1, "4 3"), dark(node(3, 3, "4 3"))];
    judge(members, "4 1", |facts| {
        let refused = fails_over("positions", "follow-1");
        let (_, words) = task(&step(facts, &[word(facts, &[]), refused.clone()]));
        // Apart from each other the first would let it take writes.
        assert_eq!(words[..4], ["MULTI", "FAILOVER ABORT", "REPLICAOF 127.0.0.2 1", "EXEC"]);
        assert_eq!(words.iter().filter(|one| *one == "MULTI").count(), 1, "the other one obeys: {words:?}");
        // It had ended by itself a moment before: a server without one says that this is an error.
        let none = json!({"done-follow-1": {"error": "ERR No failover in progress."}}).to_string();
        let none = ("positions @6500".to_owned(), TaskOutcome::Failed { why: none });
        let (_, words) = task(&step(facts, &[word(facts, &[]), refused, none]));
        assert!(!words.contains(&"MULTI".to_owned()), "{words:?}");
    });
}

#[test]
fn one_whose_hand_over_cannot_end_follows_the_next_master_or_leads() {
    let ended = |told: &str| ["MULTI", "FAILOVER ABORT", told, "EXEC"].map(str::to_owned).to_vec();
    // It was not seen while the next one was chosen.
    judge(vec![node(1, 3, "4 3"), node(2, 2, "5 2"), dark(node(3, 3, "4 3"))], "5 2", |facts| {
        let refused = fails_over("slots 1 follow slot 2", "follow-1");
        assert_eq!(task(&step(facts, &[refused])).1, ended("REPLICAOF 172.31.10.2 6379"));
    });
    judge(vec![node(1, 3, "4 3"), node(2, 1, "4 3"), dark(node(3, 3, "4 3"))], "5 1", |facts| {
        assert_eq!(task(&step(facts, &[])), (MemberId(1), leads("5 1")));
        let (_, words) = task(&step(facts, &[fails_over("cache/1 leads", "lead")]));
        assert_eq!(words[1..5], ended("REPLICAOF NO ONE"));
    });
}
