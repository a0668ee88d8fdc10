//! Switchovers, and how the term follows the primary role.

use super::*;

#[test]
fn an_old_primary_that_resumes_before_its_successor_keeps_its_writes() {
    let early = || vec![node(1, 1, "4 1"), node(2, 1, "4 1"), node(3, 1, "4 1")];
    with_facts(early(), "5 2", |facts| {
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
    with_facts(new, "5 2", |facts| assert_eq!(step(facts, &[]), recorded("6 1 4"), "one has just joined"));
    let mut emptied = early();
    emptied[1] = node(2, 0, "");
    with_facts(emptied, "5 2", |facts| assert!(matches!(step(facts, &[]), ProcedureStep::Task { .. })));
    let mut unread = early();
    unread[1] = host_down(node(2, 1, "4 1"));
    with_facts(unread, "5 2", |facts| {
        assert_eq!(task(&step(facts, &[])), (MemberId(1), vec!["REPLICAOF 127.0.0.1 1".to_owned()]));
    });
}

#[test]
fn a_switchover_starts_a_term() {
    with_facts(healthy(), "4 1", |facts| {
        let task = Redis.switchover(facts, Some(3)).unwrap();
        let TaskKind::Act { act: Act::Resp(resp) } = &task.what else { panic!("{task:?}") };
        let words: Vec<String> = resp.calls.iter().map(|call| call.words.join(" ")).collect();
        // `WAIT` comes after the last write, and before writes are paused.
        let order = [
            written("4 3")[1].clone(),
            "WAIT 2 300".into(),
            "MULTI".into(),
            "CLIENT KILL USER app".into(),
            "FAILOVER TO 172.31.10.3 6379 TIMEOUT 3000".into(),
            "EXEC".into(),
        ];
        assert_eq!(words[..6], order);
        assert!(words[6].contains("pcall") && words[6].ends_with("1 muster:master 4 1"), "{words:?}");
        assert_eq!(words[7..], ["CLIENT KILL USER app"], "sessions that no proxy watches any more");
        assert_eq!(task.member, MemberId(1), "the old master does it");
        assert!(Redis.switchover(facts, Some(1)).is_err());
        assert_eq!(Redis.operators_choice(facts, 3), None);
    });
    // The role has moved, and the old primary is a replica.
    let mut members = vec![node(1, 3, "4 1"), node(2, 1, "4 1"), node(3, 3, "4 1")];
    with_facts(members.clone(), "4 1", |facts| {
        assert!(Redis.leads(facts, 3) && !Redis.leads(facts, 1));
        assert_eq!((due(facts).name.as_str(), step(facts, &[])), ("term", recorded("5 3")));
    });
    // The old primary still reports its role, which may be accurate.
    members[0] = node(1, 1, "4 1");
    with_facts(members.clone(), "4 1", |facts| assert_ne!(step(facts, &[]), recorded("5 3")));
    // The old primary is a replica, but the new one has not reported yet. No command is sent.
    members[0] = node(1, 3, "4 1");
    members[2] = host_down(node(3, 3, "4 1"));
    with_facts(members, "4 1", |facts| {
        let soon = ServiceFacts { now: Timestamp(5_000), ..facts.clone() };
        assert!(matches!(step(&soon, &[]), ProcedureStep::Wait(_)), "{:?}", step(&soon, &[]));
    });
}

/// Only its agent may be down while it accepts writes. A mere retry of the operation must not promote the previous
/// primary too.
#[test]
fn failover_from_an_unreachable_switchover_target_requires_confirmation() {
    let members = vec![node(1, 3, "4 3"), node(2, 1, "4 3"), host_down(node(3, 3, "4 3"))];
    with_facts(members.clone(), "4 1", |facts| {
        assert_eq!(due(facts).name, "promote", "an operator is asked, whatever else runs");
        let ProcedureStep::NeedsOperator { reason, remedy, confirms: true } = step(facts, &[]) else {
            panic!("{:?}", step(facts, &[]))
        };
        assert_eq!(reason, reason::possible_primary_unresponsive("cache/3 on host-3"));
        assert!(remedy.contains("is powered off"), "{remedy}");
        let again = reason::switchover_target_unresponsive("cache/1", "cache/3").identity();
        let again = (OPERATOR_CONFIRMATION.to_owned(), TaskOutcome::Done { answer: again });
        assert!(matches!(step(facts, &[again]), ProcedureStep::NeedsOperator { .. }), "that says nothing");
        let (_, words) = task(&step(facts, &[confirmation(facts, &[])]));
        assert_eq!(words.iter().filter(|one| *one == "REPLICAOF 127.0.0.2 1").count(), 2, "{words:?}");
        let told = positions(facts.now.0, &[(1, "4 3", 90), (2, "4 3", 80)]);
        assert_eq!(step(facts, &[confirmation(facts, &[]), told]), recorded("5 1"));
    });
    with_facts(members, "5 1", |facts| assert_eq!(task(&step(facts, &[])), (MemberId(1), leads("5 1"))));
    // The confirmation was wrong: the target kept accepting writes.
    let members = vec![node(1, 1, "5 1"), node(2, 1, "5 1"), node(3, 3, "4 3")];
    with_facts(members, "5 1", |facts| assert_eq!(due(facts).name, "depose"));
}

#[test]
fn a_reachable_host_has_a_minute_to_restart_the_switchover_target() {
    let members = vec![node(1, 3, "4 3"), node(2, 1, "4 3"), ended(node(3, 3, "4 3"))];
    with_facts(members, "4 1", |facts| {
        let at = |now| ServiceFacts { now: Timestamp(now), ..facts.clone() };
        assert_eq!(Redis.due(&at(59_999)), None, "an update with an image that starts is not held up");
        assert!(matches!(step(&at(60_000), &[]), ProcedureStep::NeedsOperator { .. }));
    });
}

/// Muster recommends copying the keys to change modes. A question about the other service's primary would block
/// failovers until answered.
#[test]
fn a_term_that_was_copied_with_all_keys_of_another_service_is_written_over() {
    let members = [1, 2, 3].map(|slot| node(slot, 1, "7 99"));
    with_facts(members.to_vec(), "4 1", |facts| {
        assert_eq!(task(&step(facts, &[])), (MemberId(1), written("4 1")));
    });
}

/// The state is restored from before the first term.
#[test]
fn a_term_found_only_in_the_data_is_adopted() {
    let restored = |members: Vec<MemberFacts>, read: &dyn Fn(&ServiceFacts<'_>)| {
        let (service, spec) = (name("cache"), spec(SPEC));
        read(&ServiceFacts { slots: 3, formed: false, ..facts(&service, &spec, members) });
    };
    restored(healthy(), &|facts| {
        assert_eq!(due(facts).name, "term");
        assert_eq!(step(facts, &[]), recorded("4 1"));
    });
    // The recorded term is older than the data, so its successor would reuse an epoch.
    let later = vec![node(1, 3, "7 3"), node(2, 3, "7 3"), node(3, 3, "7 3")];
    with_facts(later, "4 1", |facts| assert_eq!(step(facts, &[]), recorded("7 3")));
    // An unresponsive member may be the primary of a newer term.
    let mut members = healthy();
    members[2] = host_down(node(3, 1, "4 1"));
    restored(members.clone(), &|facts| {
        let asked = confirmation(facts, &[]);
        let answer = reason::possible_primary_unresponsive("cache/3 on host-3").identity();
        assert_eq!(asked.1, TaskOutcome::Done { answer });
        assert_eq!(step(facts, &[asked]), recorded("4 1"));
    });
    members[2].host_up = true;
    restored(members, &|facts| assert_eq!(Redis.due(facts), None, "its agent is about to tell of it"));
    // The primary was placed after the restored state was saved.
    restored(vec![node(1, 0, "9 5"), node(2, 0, "9 5"), node(3, 0, "")], &|facts| {
        let asked = confirmation(facts, &[]);
        let answer = reason::last_primary_unknown(MemberId(5), facts.name).identity();
        assert_eq!(asked.1, TaskOutcome::Done { answer });
        assert_eq!(step(facts, &[asked]), recorded("9 5"));
    });
}

/// The target restarts before its term is recorded. Promoting the previous primary would lose the target's writes.
#[test]
fn a_restarted_switchover_target_is_promoted_again() {
    // The old primary still replicates from the target.
    with_facts(vec![node(1, 3, "4 3"), node(2, 0, "4 3"), node(3, 0, "4 3")], "4 1", |facts| {
        let soon = ServiceFacts { now: Timestamp(5_000), ..facts.clone() };
        assert!(matches!(step(&soon, &[]), ProcedureStep::Wait(_)), "refused, the old one leads again");
        let later = ServiceFacts { now: facts.now.after(Millis::seconds(10)), ..facts.clone() };
        assert_eq!(step(&later, &[]), recorded("5 3"));
    });
    // All members restarted, and the data names the target. Only the target has its writes, so a failover from it needs
    // confirmation.
    let all = vec![node(1, 0, "4 3"), node(2, 0, "4 3"), node(3, 0, "4 3")];
    with_facts(all.clone(), "4 1", |facts| assert_eq!(step(facts, &[]), recorded("5 3")));
    let away = vec![all[0].clone(), all[1].clone(), host_down(all[2].clone())];
    with_facts(away.clone(), "4 1", |facts| assert_eq!(step(facts, &[]), recorded("5 3")));
    with_facts(away, "5 3", |facts| assert!(matches!(step(facts, &[]), ProcedureStep::NeedsOperator { .. })));
    // It never took over.
    for third in [node(3, 1, "4 3"), node(3, 0, "4 1")] {
        with_facts(vec![all[0].clone(), all[1].clone(), third], "4 1", |facts| {
            assert_eq!(task(&step(facts, &[])), (MemberId(1), leads("4 1")));
        });
    }
}

/// Without the term key the target looks empty, but promoting the old primary could lose its writes.
#[test]
fn a_switchover_target_without_a_term_is_checked_for_keys() {
    with_facts(vec![node(1, 0, "4 3"), node(2, 0, "4 3"), node(3, 0, "")], "4 1", |facts| {
        assert!(task(&step(facts, &[])).1.contains(&"INFO keyspace".to_owned()));
        let nothing = positions(facts.now.0, &[(1, "4 3", 90), (2, "4 3", 90), (3, "", 0)]);
        assert_eq!(task(&step(facts, std::slice::from_ref(&nothing))), (MemberId(1), leads("4 1")));
        let some = with_keys(nothing, &[3]);
        let asked = confirmation(facts, std::slice::from_ref(&some));
        assert!(format!("{asked:?}").contains("cache/3 on host-3"), "{asked:?}");
        assert_eq!(step(facts, &[asked, some]), recorded("5 3 0"));
    });
}

/// The outcome of a task whose command was rejected during a switchover.
fn fails_over(label: &str, call: &str) -> (String, TaskOutcome) {
    let mut answer = json!({"info-2": {"role": "slave"}});
    answer[call] = json!({"error": "ERR REPLICAOF not allowed while failing over."});
    (format!("{label} @6000"), TaskOutcome::Failed { why: answer.to_string() })
}

/// The target dies during the switchover. The old primary rejects `REPLICAOF` until the switchover is aborted or it
/// restarts.
#[test]
fn a_stuck_switchover_is_aborted_in_one_transaction_with_replicaof() {
    let members = vec![node(1, 3, "4 3"), node(2, 1, "4 3"), host_down(node(3, 3, "4 3"))];
    with_facts(members, "4 1", |facts| {
        let refused = fails_over("positions", "follow-1");
        let (_, words) = task(&step(facts, &[confirmation(facts, &[]), refused.clone()]));
        // Outside a transaction, the abort would let it accept writes.
        assert_eq!(words[..4], ["MULTI", "FAILOVER ABORT", "REPLICAOF 127.0.0.2 1", "EXEC"]);
        assert_eq!(words.iter().filter(|one| *one == "MULTI").count(), 1, "the other one obeys: {words:?}");
        // The switchover has just ended, so `FAILOVER ABORT` is an error.
        let none = json!({"done-follow-1": {"error": "ERR No failover in progress."}}).to_string();
        let none = ("positions @6500".to_owned(), TaskOutcome::Failed { why: none });
        let (_, words) = task(&step(facts, &[confirmation(facts, &[]), refused, none]));
        assert!(!words.contains(&"MULTI".to_owned()), "{words:?}");
    });
}

#[test]
fn a_member_in_a_stuck_switchover_can_be_attached_or_promoted() {
    let ended = |told: &str| ["MULTI", "FAILOVER ABORT", told, "EXEC"].map(str::to_owned).to_vec();
    // It was unreachable while the next primary was chosen.
    with_facts(vec![node(1, 3, "4 3"), node(2, 2, "5 2"), host_down(node(3, 3, "4 3"))], "5 2", |facts| {
        let refused = fails_over("slots 1 follow slot 2", "follow-1");
        assert_eq!(task(&step(facts, &[refused])).1, ended("REPLICAOF 172.31.10.2 6379"));
    });
    with_facts(vec![node(1, 3, "4 3"), node(2, 1, "4 3"), host_down(node(3, 3, "4 3"))], "5 1", |facts| {
        assert_eq!(task(&step(facts, &[])), (MemberId(1), leads("5 1")));
        let (_, words) = task(&step(facts, &[fails_over("cache/1 leads", "lead")]));
        assert_eq!(words[1..5], ended("REPLICAOF NO ONE"));
    });
}
