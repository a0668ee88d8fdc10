//! Tests of a push's lifecycle, with simulated time.

use super::*;

const fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn host(number: usize) -> HostId {
    HostId::new(format!("{number:016x}").as_str()).unwrap()
}

fn order(sha256: &str, hosts: usize) -> Order {
    let named = |number| (host(number), Name::new(format!("h{number}").as_str()).unwrap());
    Order {
        sha256: sha256.to_owned(),
        size: 1000,
        names: vec!["app:1".to_owned()],
        ids: Vec::new(),
        hosts: (1..=hosts).map(named).collect(),
        deadline: at(1800),
        purpose: Purpose::Push,
    }
}

fn states(pushes: &Pushes, sha256: &str) -> Vec<PushState> {
    pushes.view(sha256, 0, at(0)).unwrap().hosts.iter().map(|host| host.state).collect()
}

#[test]
fn hosts_download_a_complete_archive_with_limited_concurrency() {
    let (pushes, hosts): (Pushes, Vec<HostId>) = (Pushes::default(), (1..=6).map(host).collect());
    pushes.begin(order("a", 6), at(0)).unwrap();
    let asked = pushes.due(&hosts, at(0));
    assert!(asked.len() == 6 && asked.iter().all(|(_, offer)| !offer.ready));
    assert!(pushes.due(&hosts, at(1)).is_empty());
    pushes.record_state(&hosts[0], "a", PushState::Had, "", at(1));
    for host in &hosts[1..] {
        pushes.record_state(host, "a", PushState::Wanted, "", at(1));
    }
    assert!(pushes.due(&hosts, at(2)).is_empty(), "nothing is here yet");
    assert!(!pushes.may_fetch(&hosts[1], "a", 0, at(2)));
    pushes.arrived("a", true);
    let offers = pushes.due(&hosts, at(3));
    assert_eq!(offers.len(), DOWNLOADS_MAX);
    assert!(offers.iter().all(|(_, offer)| offer.ready));
    assert!(pushes.may_fetch(&hosts[1], "a", 256, at(3)));
    assert!(!pushes.may_fetch(&hosts[5], "a", 0, at(3)), "it is not its turn");
    assert!(!pushes.may_fetch(&host(9), "a", 0, at(3)), "it is not meant for that host");
    pushes.record_state(&hosts[1], "a", PushState::Loading, "", at(4));
    assert_eq!(pushes.due(&hosts, at(4)).len(), 1, "the next one's turn");
    for host in &hosts[1..] {
        pushes.record_state(host, "a", PushState::Loaded, "", at(5));
    }
    pushes.record_state(&hosts[1], "a", PushState::Failed, "late", at(6));
    assert_eq!(states(&pushes, "a")[1], PushState::Loaded);
    assert_eq!(pushes.over(at(6)), ["a"]);
    assert!(pushes.over(at(700)).is_empty() && pushes.view("a", 0, at(700)).is_none());
}

#[test]
fn a_silent_host_gets_another_offer_and_a_disconnected_one_fails() {
    let (pushes, hosts) = (Pushes::default(), [host(1)]);
    pushes.begin(order("a", 2), at(0)).unwrap();
    assert_eq!(pushes.due(&hosts, at(0)).len(), 1);
    assert_eq!(pushes.due(&hosts, at(6)).len(), 1);
    pushes.record_state(&hosts[0], "a", PushState::Wanted, "", at(7));
    pushes.arrived("a", true);
    assert_eq!(pushes.due(&hosts, at(8)).len(), 1);
    assert!(pushes.due(&hosts, at(12)).is_empty());
    assert_eq!(states(&pushes, "a"), [PushState::Receiving, PushState::Asked]);
    assert_eq!(pushes.due(&hosts, at(24)).len(), 1);
    assert_eq!(states(&pushes, "a"), [PushState::Receiving, PushState::Failed]);
    assert!(pushes.due(&hosts, at(1800)).is_empty());
    let view = pushes.view("a", 0, at(1800)).unwrap();
    assert!(view.hosts.iter().all(|host| host.state == PushState::Failed));
    assert!(view.hosts[1].text.contains("not connected") && view.hosts[0].text.contains("timed out"));
}

#[test]
fn a_repeated_push_resumes_and_retries_failed_hosts() {
    let pushes = Pushes::default();
    pushes.begin(order("a", 2), at(0)).unwrap();
    pushes.record_state(&host(1), "a", PushState::Had, "", at(1));
    pushes.record_state(&host(2), "a", PushState::Wanted, "", at(1));
    pushes.begin(order("a", 2), at(2)).unwrap();
    assert_eq!(states(&pushes, "a"), [PushState::Had, PushState::Wanted]);
    pushes.arrived("a", false);
    assert!(pushes.view("a", 0, at(3)).unwrap().hosts[1].text.contains("wrong checksum"));
    pushes.begin(order("a", 2), at(4)).unwrap();
    assert_eq!(states(&pushes, "a"), [PushState::Asked, PushState::Asked]);
}

#[test]
fn at_most_two_pushes_are_active_unless_their_clients_are_gone() {
    let pushes = Pushes::default();
    pushes.begin(order("a", 1), at(0)).unwrap();
    pushes.begin(order("b", 1), at(0)).unwrap();
    assert!(pushes.begin(order("c", 1), at(4)).unwrap_err().contains("are being pushed"));
    assert_eq!(pushes.expected("a", at(149)), Some(1000));
    pushes.begin(order("c", 1), at(150)).unwrap();
    assert!(pushes.begin(order("d", 1), at(151)).is_err());
}

#[test]
fn an_unresponsive_agent_fails_unless_it_is_busy() {
    let (pushes, hosts) = (Pushes::default(), [host(1), host(2)]);
    pushes.begin(order("a", 1), at(0)).unwrap();
    pushes.record_state(&hosts[0], "a", PushState::Loading, "", at(1));
    pushes.begin(order("b", 2), at(1)).unwrap();
    assert_eq!(pushes.due(&hosts, at(120)).len(), 3);
    assert_eq!(states(&pushes, "b"), [PushState::Asked, PushState::Asked]);
    assert_eq!(pushes.due(&hosts, at(121)).len(), 0);
    assert_eq!(states(&pushes, "b"), [PushState::Asked, PushState::Failed]);
}

#[test]
fn disconnected_hosts_release_their_download_slots() {
    let (pushes, hosts): (Pushes, Vec<HostId>) = (Pushes::default(), (1..=5).map(host).collect());
    pushes.begin(order("a", 5), at(0)).unwrap();
    hosts.iter().for_each(|host| pushes.record_state(host, "a", PushState::Wanted, "", at(1)));
    pushes.arrived("a", true);
    assert_eq!(pushes.due(&hosts, at(2)).len(), DOWNLOADS_MAX);
    let left = &hosts[4..];
    assert!(pushes.due(left, at(60)).is_empty(), "they may be back soon");
    assert!(pushes.due(left, at(122)).is_empty());
    assert_eq!(states(&pushes, "a")[..4], [PushState::Failed; 4]);
    assert_eq!(pushes.due(left, at(123)).len(), 1, "the next one's turn");
}

#[test]
fn a_leader_that_leads_again_waits_for_its_agents() {
    let (pushes, hosts) = (Pushes::default(), [host(1)]);
    pushes.begin(order("a", 1), at(0)).unwrap();
    pushes.record_state(&hosts[0], "a", PushState::Wanted, "", at(1));
    pushes.arrived("a", true);
    assert_eq!(pushes.due(&hosts, at(2)).len(), 1);
    pushes.leads(at(500));
    assert!(pushes.due(&[], at(500)).is_empty());
    assert_eq!(states(&pushes, "a"), [PushState::Receiving]);
}

#[test]
fn a_host_that_went_away_before_its_turn_does_not_hold_the_push_open() {
    let (pushes, hosts) = (Pushes::default(), [host(1), host(2)]);
    pushes.begin(order("a", 2), at(0)).unwrap();
    pushes.record_state(&hosts[0], "a", PushState::Had, "", at(1));
    pushes.record_state(&hosts[1], "a", PushState::Wanted, "", at(1));
    assert!(pushes.due(&hosts, at(300)).is_empty());
    assert!(pushes.due(&hosts[..1], at(500)).is_empty());
    assert_eq!(states(&pushes, "a")[1], PushState::Wanted, "it may be back before all is here");
    assert!(pushes.due(&hosts, at(501)).is_empty());
    pushes.arrived("a", true);
    assert!(pushes.due(&hosts[..1], at(620)).is_empty());
    assert_eq!(states(&pushes, "a")[1], PushState::Wanted, "it may be back soon");
    assert!(pushes.due(&hosts[..1], at(621)).is_empty());
    assert_eq!(states(&pushes, "a")[1], PushState::Failed);
}

#[test]
fn a_host_that_was_busy_for_long_has_time_to_answer_afterwards() {
    let (pushes, hosts) = (Pushes::default(), [host(1)]);
    pushes.begin(order("a", 1), at(0)).expect("nothing else is pushed");
    pushes.record_state(&hosts[0], "a", PushState::Loading, "", at(1));
    pushes.begin(order("b", 1), at(1)).expect("two may be under way");
    assert_eq!(pushes.due(&hosts, at(130)).len(), 2);
    pushes.record_state(&hosts[0], "a", PushState::Loaded, "", at(131));
    assert!(pushes.due(&hosts, at(131)).is_empty());
    assert_eq!(states(&pushes, "b"), [PushState::Asked]);
    assert!(pushes.due(&hosts, at(250)).is_empty());
    assert_eq!(states(&pushes, "b"), [PushState::Failed], "now it is free, and says nothing");
}

#[test]
fn a_host_that_has_not_answered_yet_may_be_away_for_a_moment() {
    let (pushes, hosts) = (Pushes::default(), [host(1)]);
    pushes.begin(order("a", 1), at(0)).expect("nothing else is pushed");
    assert_eq!(pushes.due(&hosts, at(20)).len(), 1);
    assert!(pushes.due(&[], at(21)).is_empty());
    assert_eq!(states(&pushes, "a"), [PushState::Asked]);
    assert!(pushes.due(&[], at(35)).is_empty());
    assert_eq!(states(&pushes, "a"), [PushState::Failed]);
}

#[test]
fn a_partial_archive_survives_a_timeout() {
    let pushes = Pushes::default();
    pushes.begin(order("a", 1), at(0)).expect("nothing else is pushed");
    assert_eq!(pushes.expected("a", at(1799)), Some(1000), "its operator still sends");
    assert!(pushes.over(at(1800)).is_empty());
    assert_eq!(states(&pushes, "a"), [PushState::Failed]);
}

#[test]
fn a_host_whose_load_was_interrupted_downloads_the_archive_again() {
    let (pushes, hosts) = (Pushes::default(), [host(1)]);
    pushes.begin(order("a", 1), at(0)).unwrap();
    pushes.arrived("a", true);
    pushes.record_state(&hosts[0], "a", PushState::Loading, "", at(1));
    assert_eq!(pushes.due(&hosts, at(61)).len(), 1);
    assert!(!pushes.may_fetch(&hosts[0], "a", 0, at(61)), "it waits for a turn");
    assert_eq!(pushes.due(&hosts, at(62)).len(), 1);
    assert!(pushes.may_fetch(&hosts[0], "a", 0, at(62)));
}

#[test]
fn a_restricted_caller_cannot_join_or_block_other_pushes() {
    let of = |owner: &str, sha256| Order {
        purpose: Purpose::Layers { owner: Some(owner.to_owned()), apps: Vec::new() },
        ..order(sha256, 1)
    };
    let pushes = Pushes::default();
    pushes.begin(of("ci", "a"), at(0)).unwrap();
    pushes.begin(of("ci", "b"), at(0)).unwrap();
    assert!(pushes.begin(of("ci", "c"), at(0)).is_err());
    pushes.begin(order("c", 1), at(0)).unwrap();
    for sha256 in ["a", "c"] {
        assert!(pushes.begin(of("other", sha256), at(0)).is_err());
        assert!(!pushes.belongs_to(sha256, Some("other")));
    }
    assert!(pushes.belongs_to("a", Some("ci")) && pushes.belongs_to("c", None));
    let offers = pushes.due(&[host(1)], at(0));
    assert_eq!([0, 1, 2].map(|at| offers[at].1.layered && offers[at].1.restricted), [true, true, false]);
    assert!(pushes.over(IDLE).is_empty());
    assert_eq!(pushes.under_way(), ["c"], "abandoned uploads end");
}

#[test]
fn an_interrupted_upload_blocks_nothing() {
    let pushes = Pushes::default();
    for sha256 in ["a", "b"] {
        pushes.begin(Order { ids: vec![sha256.to_owned()], ..order(sha256, 1) }, at(0)).unwrap();
    }
    let copy = Purpose::Copy { fingerprint: "f".to_owned(), source: None };
    pushes.begin(Order { purpose: copy, ..order("copy", 1) }, at(0)).unwrap();
    assert!(pushes.admit(&order("c", 1), at(4)).is_err());
    assert_eq!([4, 5].map(|second| pushes.arriving(at(second)).len()), [2, 0]);
    pushes.begin(order("c", 1), at(5)).unwrap();
}
