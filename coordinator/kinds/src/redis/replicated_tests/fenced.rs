//! `failover: automatic`: a fence replaces the operator's confirmation.

use super::*;
use crate::kind::Fencing;
use crate::redis::forced_election_tests::lose;

const AUTOMATIC: &str = r#"{"kind":"redis","network":"dbnet","mode":"replicated","replicas":2,"defaults":2,"failover":"automatic"}"#;

fn bounded() -> String {
    AUTOMATIC.replace('}', r#","min_replicas":1}"#)
}

fn with<T>(json: &str, members: Vec<MemberFacts>, record: &str, read: impl Fn(&ServiceFacts<'_>) -> T) -> T {
    let (service, spec) = (name("cache"), spec(json));
    let records = BTreeMap::from([("master".to_owned(), record.to_owned())]);
    read(&ServiceFacts { slots: 3, records: &records, ..facts(&service, &spec, members) })
}

fn after_loss(fenced: bool) -> Vec<MemberFacts> {
    let old = MemberFacts { fenced, host_since: Timestamp(9_000), ..host_down(node(1, 1, "4 1")) };
    vec![old, node(2, 1, "4 1"), node(3, 1, "4 1")]
}

#[test]
fn it_is_refused_where_it_could_not_work() {
    assert_eq!(problems(AUTOMATIC, &[]), []);
    assert_eq!(problems(&bounded(), &[]), []);
    refused(r#"{"kind":"redis","failover":"automatic"}"#, "failover");
    refused(r#"{"kind":"redis","mode":"single","failover":"manual"}"#, "failover");
    refused(&AUTOMATIC.replace("automatic", "always"), "failover");
    refused(&AUTOMATIC.replace(r#""defaults":2,"#, ""), "failover");
    refused(&bounded().replace(r#""replicas":2"#, r#""replicas":1"#), "failover");
}

#[test]
fn a_host_is_fenced_only_where_the_loss_is_bounded() {
    let verdict = |json: &str, members, synced, has_clients| {
        with(json, members, "4 1", |service| {
            lose(service, synced, |loss, primaries| {
                loss.has_clients = has_clients;
                (!primaries.is_empty()).then(|| Redis.may_fence(loss, primaries))
            })
        })
    };
    let synced = "172.31.10.2";
    assert_eq!(verdict(SPEC, healthy(), synced, false), None, "it is opt-in");
    assert_eq!(verdict(AUTOMATIC, healthy(), synced, false), Some(Ok(())));
    let unbounded = reason::clients_beside_primary("cache/1 on host-1");
    assert_eq!(verdict(AUTOMATIC, healthy(), synced, true), Some(Err(unbounded)));
    assert_eq!(verdict(&bounded(), healthy(), synced, true), Some(Ok(())));
    assert_eq!(verdict(AUTOMATIC, healthy(), "", false), Some(Err(reason::no_synced_replica("cache/1"))));
    let mut silent = healthy();
    silent[2] = ended(node(3, 1, "4 1"));
    let unanswered = reason::replica_not_responding("cache/3 on host-3");
    assert_eq!(verdict(AUTOMATIC, silent, synced, false), Some(Err(unanswered)));
}

#[test]
fn without_a_fence_an_operator_is_asked_after_a_wait() {
    with(AUTOMATIC, after_loss(false), "4 1", |service| {
        assert_eq!(step(service, &[]), ProcedureStep::Wait(reason::awaiting_fence("cache/1 on host-1")));
        let later = ServiceFacts { now: Timestamp(30_000), ..service.clone() };
        assert!(matches!(step(&later, &[]), ProcedureStep::NeedsOperator { confirms: true, .. }));
    });
}

#[test]
fn behind_a_fence_no_step_waits() {
    let offsets = [(2, "4 1", 90), (3, "4 1", 100)];
    with(AUTOMATIC, after_loss(true), "4 1", |service| {
        let (_, words) = task(&step(service, &[positions(8_500, &offsets)]));
        assert_eq!(words[0], "REPLICAOF 127.0.0.2 1", "offsets from before the loss are read again");
        assert_eq!(step(service, &[positions(9_900, &offsets)]), recorded("5 3"));
    });
    with(AUTOMATIC, after_loss(true), "5 3", |service| {
        assert_eq!(task(&step(service, &[])), (MemberId(3), leads("5 3")));
        let promoted = ("cache/3 leads @9950".to_owned(), TaskOutcome::Done { answer: String::new() });
        let attach = vec!["REPLICAOF 172.31.10.3 6379".to_owned()];
        assert_eq!(task(&step(service, &[promoted])), (MemberId(3), attach));
    });
}

#[test]
fn an_old_primary_that_restarts_early_cannot_resume_its_term() {
    let members = vec![node(1, 0, "4 1"), node(2, 0, "4 1"), host_down(node(3, 0, "4 1"))];
    with(AUTOMATIC, members, "5 3", |service| {
        assert_eq!(task(&step(service, &[])), (MemberId(1), vec!["REPLICAOF 127.0.0.2 1".to_owned()]));
    });
}

#[test]
fn survivability_follows_the_conditions() {
    let of = |json: &str, members| with(json, members, "4 1", |service| Redis.survivability(service));
    let host = healthy()[0].host.clone();
    assert!(of(SPEC, healthy()).needs_confirmation.contains(&host));
    let free = of(AUTOMATIC, healthy());
    assert!(
        free.stops_writes.is_empty() && free.needs_confirmation_with_clients.contains_key(&host),
        "{free:?}"
    );
    let limited = of(&bounded(), healthy());
    assert!(
        limited.stops_writes.is_empty() && limited.needs_confirmation_with_clients.is_empty(),
        "{limited:?}"
    );
    assert!(limited.may_lose.contains("for up to 7 s"), "{limited:?}");
    let mut degraded = healthy();
    degraded[2] = host_down(node(3, 1, "4 1"));
    assert!(of(AUTOMATIC, degraded).needs_confirmation.contains(&host));
}
