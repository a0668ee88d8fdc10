//! Tests of the rendering, validation and decisions of the `s3` kind.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use muster_model::ids::MemberId;
use muster_model::network::Audience;
use muster_model::observed::{Answer, TaskOutcome};
use muster_model::plan::TaskKind;
use muster_model::reason::MemberFlag;
use muster_model::time::Timestamp;
use muster_model::view::HealthWord;
use muster_state::model::procedure::Procedure;
use muster_state::state::SecretRow;
use serde_json::json;

use super::observe::{NEEDED, WAITING};
use super::{PORT, S3, Settings, declare, metrics};
use crate::golden::{
    Scene, child_of, compare, facts, member, name, owner_of, platform, problems, refused, relays_of, running,
    spec,
};
use crate::haproxy::Haproxy;
use crate::kind::{
    CONSOLE, Configurable, Kind, Lifecycle, MemberFacts, Peer, ProcedureStep, Procedures, Provider,
    ServiceFacts, UpdateStep, rotate,
};

pub const THREE: &str = r#"{"kind":"s3"}"#;
pub const RICH: &str = r#"{"kind":"s3","hosts":4,"drives":2,"parity":2,
    "buckets":[{"name":"photos","versioning":true},{"name":"logs"}],
    "policies":[{"name":"auditor","document":{"Version":"2012-10-17","Statement":[]}}],
    "users":[{"name":"web","buckets":["photos"]},{"name":"audit","policy":"auditor"},
        {"name":"shipper","buckets":["logs"],"access":"writeonly"}]}"#;

fn peer(slot: u32, member: u64, last: u8) -> Peer {
    let addresses = BTreeMap::from([(name("stornet"), Ipv4Addr::new(172, 31, 30, last))]);
    Peer { slot, member: MemberId(member), host: name(&format!("host-{slot}")), addresses, tls: true }
}

fn scene(json: &str) -> Scene {
    let count = Settings::of(&spec(json)).erasure.hosts;
    Scene {
        platform: platform(&[("files", json)]),
        service: name("files"),
        spec: spec(json),
        peers: (1..=count).map(|slot| peer(slot, u64::from(slot), 16 * slot as u8 + 1)).collect(),
        children: BTreeMap::new(),
        owner: None,
        joins_existing: false,
    }
}

#[test]
fn members_match_their_golden_files() {
    compare("s3/distributed-1", &scene(THREE).render(0));
    compare("s3/rich-2", &scene(RICH).render(1));
    compare("s3/single", &scene(r#"{"kind":"s3","mode":"single"}"#).render(0));
    let mut proxy = scene(THREE);
    let child = S3.children(&name("files"), &proxy.spec).remove(0);
    proxy.owner = Some((name("files"), proxy.spec.clone(), proxy.peers.clone()));
    proxy.service = name("files-proxy");
    proxy.spec = child.spec;
    compare("s3/proxy", &proxy.render(0));
}

#[test]
fn the_current_defaults_match_their_golden_files() {
    for mode in ["distributed", "single"] {
        let service = json!({ "kind": "s3", "defaults": 2, "image": super::settings::IMAGE, "mode": mode });
        compare(&format!("s3/defaults-2-{mode}"), &scene(&service.to_string()).render(0));
    }
}

const WITH_METRICS: &str = r#"{"kind":"s3","metrics":true}"#;

#[test]
fn metrics_are_relayed_to_their_readers_and_kept_from_clients() {
    assert_eq!(problems(WITH_METRICS, &[]), []);
    let told = scene(WITH_METRICS);
    let front = S3.front(&name("files"), &told.spec, &told.peers);
    assert!(front.listeners[0].options.iter().any(|line| line == metrics::REFUSED));
    let direct = |json: &str| {
        let ports = scene(json).render(0).ports;
        ports.into_iter().find(|port| port.port == PORT).unwrap().audience
    };
    assert_eq!((direct(THREE), direct(WITH_METRICS)), (Audience::Network, Audience::Members));
    // Servers read the metrics setting at startup and compare it with their peers.
    assert_ne!(S3.variant(&told.render(0)), S3.variant(&scene(THREE).render(0)));
    let here = r#"{"kind":"s3","network":"dbnet","metrics":true}"#;
    compare("exporter/s3", &relays_of(owner_of(here)).render(1));
}

#[test]
fn only_the_console_is_open_in_the_console_network() {
    let proxy = |json: &str| child_of(json, "proxy");
    let open = |json: &str| -> Vec<(u16, Option<String>)> {
        let ports = proxy(json).render(0).ports.into_iter().filter(|port| port.audience == Audience::Network);
        ports.map(|port| (port.port, port.only.map(|only| only.to_string()))).collect()
    };
    let own = || Some("stornet".to_owned());
    assert_eq!(open(THREE), [(9000, own()), (9443, own()), (9001, None), (9444, None)]);
    assert_eq!(open(r#"{"kind":"s3","tls":"required"}"#), [(9443, own()), (9444, None)]);
    let networks = |json: &str| Haproxy.layout(&name("files-proxy"), &proxy(json).spec).networks;
    assert_eq!(networks(THREE), [name("stornet"), name("proxy")]);
    let inside = r#"{"kind":"s3","console_network":"stornet"}"#;
    assert_eq!(networks(inside), [name("stornet")]);
    assert_eq!(networks(r#"{"kind":"postgres"}"#), [name("dbnet")]);
    // The proxies' addresses are permanent.
    let change = S3.may_become(&name("files"), &spec(THREE), &spec(inside)).unwrap_err();
    assert_eq!(change.path, "console_network");
    refused(r#"{"kind":"s3","console_network":"nowhere"}"#, "console_network");
    refused(r#"{"kind":"s3","mode":"single","console_network":"proxy"}"#, "console_network");
}

#[test]
fn all_members_have_one_command_and_a_replaced_peer_needs_no_new_container() {
    let mut scene = scene(THREE);
    let all: Vec<_> = (0..3).map(|index| scene.render(index)).collect();
    assert!(all.iter().all(|one| S3.variant(one) == S3.variant(&all[0]) && one.command == all[0].command));
    scene.peers[1] = peer(2, 9, 77);
    let after = scene.render(0);
    assert_ne!(all[0].files, after.files);
    assert_eq!(all[0].container_hash(), after.container_hash());
    let other = r#"{"kind":"s3","image":"muster/minio:other"}"#;
    scene.spec = spec(other);
    assert_ne!(S3.variant(&scene.render(0)), S3.variant(&after));
}

#[test]
fn layouts_that_do_not_keep_writes_are_refused() {
    refused(r#"{"kind":"s3","hosts":2}"#, "hosts");
    refused(r#"{"kind":"s3","hosts":8,"drives":4}"#, "drives");
    refused(r#"{"kind":"s3","hosts":3,"drives":2,"parity":1}"#, "parity");
    refused(r#"{"kind":"s3","mode":"single","drives":2}"#, "drives");
    refused(r#"{"kind":"s3","buckets":[{"name":"Photos"}]}"#, "buckets.0.name");
    refused(r#"{"kind":"s3","users":[{"name":"web","buckets":["none"]}]}"#, "users.0.buckets.0");
    refused(r#"{"kind":"s3","users":[{"name":"web","policy":"none"}]}"#, "users.0.policy");
    refused(r#"{"kind":"s3","image":"no image"}"#, "image");
    assert_eq!(problems(RICH, &[]), []);
}

#[test]
fn parity_is_at_most_half_of_all_drives() {
    assert_eq!(problems(r#"{"kind":"s3","hosts":4,"parity":2}"#, &[]), []);
    refused(r#"{"kind":"s3","hosts":4,"parity":3}"#, "parity");
}

#[test]
fn names_with_the_reserved_prefix_are_refused() {
    refused(r#"{"kind":"s3","buckets":[{"name":"muster-x"}]}"#, "buckets.0.name");
    refused(r#"{"kind":"s3","users":[{"name":"muster-x"}]}"#, "users.0.name");
    let policy = r#"{"kind":"s3","policies":[{"name":"muster-x","document":{"Statement":[]}}]}"#;
    refused(policy, "policies.0.name");
}

#[test]
fn a_buckets_name_has_3_to_63_characters() {
    let bucket = |length: usize| json!({"kind": "s3", "buckets": [{"name": "b".repeat(length)}]}).to_string();
    for (good, bad) in [(3, 2), (63, 64)] {
        assert_eq!(problems(&bucket(good), &[]), []);
        refused(&bucket(bad), "buckets.0.name");
    }
}

#[test]
fn only_distributed_mode_fences_lost_members() {
    let fences = |json: &str| S3.policy(&spec(json)).fences_lost_members;
    assert_eq!([THREE, r#"{"kind":"s3","mode":"single"}"#].map(fences), [true, false]);
}

#[test]
fn the_schema_describes_the_settings() {
    let schema = S3.schema();
    assert_eq!(schema["properties"]["hosts"]["maximum"], 16);
}

#[test]
fn a_plan_tells_whether_a_new_image_stops_writes() {
    let told = |hosts: u32| {
        let remarks = S3.remarks(&name("files"), &spec(&format!(r#"{{"kind":"s3","hosts":{hosts}}}"#)));
        remarks.into_iter().find(|line| line.contains("a new image stops")).unwrap()
    };
    assert!([3, 4].map(told).iter().all(|line| line.contains("stops writes for a few seconds")));
    let says = |hosts, what: &str, alike: &str| {
        let line = told(hosts);
        assert!(line.contains(what) && line.ends_with(alike), "{line}");
    };
    says(5, "stops reads and writes for as long as one server takes", "the first 3 are updated back to back");
    says(6, "stops writes for as long as one server takes", "the first 3 are updated back to back");
    says(11, "reads and writes for as long as 2 servers take", "the first 6 are updated back to back");
}

#[test]
fn the_layout_is_fixed_and_there_is_no_switchover() {
    let may = |new: &str| S3.may_become(&name("files"), &spec(THREE), &spec(new));
    assert!(may(r#"{"kind":"s3","image":"muster/minio:other"}"#).is_ok());
    assert!(may(r#"{"kind":"s3","hosts":4}"#).unwrap_err().message.contains("cannot be resized"));
    let (service, spec) = (name("files"), spec(THREE));
    assert!(S3.failover().is_none());
    let remarks = S3.remarks(&service, &spec).join("\n");
    assert!(remarks.contains("parity 1") && remarks.contains("archived"), "{remarks}");
}

pub fn trio() -> Vec<MemberFacts> {
    (1..=3).map(|slot| MemberFacts { variant: "old".to_owned(), ..member(slot, "", true) }).collect()
}

#[test]
fn probes_determine_readiness_healing_and_flags() {
    let drive = |healing: bool| {
        let mut drive = json!({"server": "files-2:9000", "path": "/data1", "state": "ok"});
        if healing {
            drive["healed"] = json!(41);
            drive["total"] = json!(100);
        }
        let servers = [["files-1:9000", "online", "old"], ["files-2:9000", "online", "new"]];
        json!({"deployment": "d", "servers": servers, "drives": [drive]})
    };
    let seen = |canary: bool, gate: bool, spare: bool, known: bool, healing: bool| {
        let answers = [
            ("live", true, json!("")),
            ("canary", canary, json!("x")),
            ("gate", gate, json!("")),
            ("spare", spare, json!("")),
            ("known", known, json!("")),
            ("status", true, drive(healing)),
        ];
        S3.interpret(&spec(THREE), &running("files", 2, 2, &answers))
    };
    let good = seen(true, true, true, false, false);
    assert!(good.ready && good.caught_up && good.detail.is_empty(), "{good:?}");
    assert_eq!(good.facts, [("version".to_owned(), "new".to_owned())].into());
    let blind = seen(false, true, true, false, false);
    assert!(!blind.ready && blind.writes == Some(false));
    assert!(!seen(true, false, true, false, false).ready, "not accepting requests yet");
    let healing = seen(true, true, false, false, true);
    assert!(healing.ready && !healing.caught_up && healing.facts.contains_key(NEEDED));
    assert_eq!(healing.detail, "healing (40%)");
    let open = seen(true, true, true, true, false);
    assert!(open.detail.contains("default credentials"), "{open:?}");
    let flags = [good, healing, open].map(|seen| Vec::from_iter(seen.flags.unwrap()));
    assert_eq!(flags, [vec![], vec![MemberFlag::Healing], vec![MemberFlag::DefaultLogin]]);
}

#[test]
fn only_status_503_means_waiting_for_matching_peers() {
    let waits = |code: i32| {
        let answers = [("live", true, json!("")), ("canary", false, json!("")), ("spare", false, json!(""))];
        let mut status = running("files", 2, 2, &answers);
        status.probes[2].answer.code = Some(code);
        S3.interpret(&spec(THREE), &status).facts.contains_key(WAITING)
    };
    assert!(waits(503));
    assert!(!waits(412), "it misses drives of others, and serves again once they are back");
}

#[test]
fn a_closed_gate_is_shown_in_the_detail() {
    let answers = [("canary", true, json!("x")), ("gate", false, json!(""))];
    let seen = S3.interpret(&spec(THREE), &running("files", 2, 2, &answers));
    assert_eq!(seen.detail, "not accepting requests yet");
}

#[test]
fn no_drive_is_formatted_before_every_member_has_a_host() {
    let (service, spec) = (name("files"), spec(THREE));
    let may_start = |placed: usize| {
        let facts = facts(&service, &spec, trio()[..placed].to_vec());
        S3.may_start(&ServiceFacts { slots: 3, formed: false, ..facts }, 1).is_ok()
    };
    assert!(!may_start(2));
    assert!(may_start(3));
}

#[test]
fn health_is_unknown_while_less_than_half_of_all_members_are_seen() {
    let (service, spec) = (name("files"), spec(THREE));
    let word = |seen: usize| {
        let mut members = trio();
        members[seen..].iter_mut().for_each(|member| member.seen = None);
        S3.health(&facts(&service, &spec, members)).word
    };
    assert_eq!([1, 2].map(word), [HealthWord::Unknown, HealthWord::Critical]);
}

#[test]
fn unready_proxies_lower_the_health() {
    let (service, proxy, spec) = (name("files"), name("files-proxy"), spec(THREE));
    let word = |serve: [bool; 2]| {
        let proxies = (1..).zip(serve).map(|(slot, ready)| member(slot, "", ready)).collect();
        let mut it = facts(&service, &spec, trio());
        it.children.insert(name("proxy"), facts(&proxy, &spec, proxies));
        S3.health(&it).word
    };
    assert_eq!(word([true, true]), HealthWord::Healthy);
    assert_eq!(word([true, false]), HealthWord::Degraded);
    assert_eq!(word([false, false]), HealthWord::Down);
}

#[test]
fn health_follows_the_quorums() {
    let (service, spec) = (name("files"), spec(THREE));
    let word = |members: Vec<MemberFacts>| S3.health(&facts(&service, &spec, members)).word;
    assert_eq!(word(trio()), HealthWord::Healthy);
    let lose = |count: usize| {
        let mut members = trio();
        members.iter_mut().take(count).for_each(|m| m.seen = member(m.slot, "", false).seen);
        members
    };
    assert_eq!(word(lose(1)), HealthWord::Critical);
    assert_eq!(word(lose(2)), HealthWord::Down);
    let mut open = trio();
    open[0].seen.as_mut().unwrap().flag(MemberFlag::DefaultLogin);
    assert_eq!(word(open), HealthWord::Critical);
}

#[test]
fn the_next_stop_waits_for_startup_healing_and_the_maintenance_check() {
    let (service, spec) = (name("files"), spec(THREE));
    let may = |members: &[MemberFacts], now: u64| {
        let facts = facts(&service, &spec, members.to_vec());
        S3.may_stop(&crate::kind::ServiceFacts { now: Timestamp(now), ..facts }, MemberId(1))
    };
    let mut members = trio();
    assert_eq!(may(&members, 19_000), Err(super::reason::just_started("files/2 on host-2", 20)));
    assert!(may(&members, 21_000).is_ok());
    members[2].seen.as_mut().unwrap().caught_up = false;
    assert!(may(&members, 21_000).is_err());
    members[2].seen.as_mut().unwrap().caught_up = true;
    members[0].seen.as_mut().unwrap().facts.insert(NEEDED.to_owned(), "yes".to_owned());
    assert_eq!(may(&members, 21_000).unwrap_err().code(), "s3-member-needed");
}

#[test]
fn the_next_stop_waits_for_a_server_that_just_started_although_its_hosts_clock_is_behind() {
    let (service, spec) = (name("files"), spec(THREE));
    let mut members = trio();
    members[1].runs_since = Timestamp(100_000);
    members[1].seen.as_mut().unwrap().started_at = Some(Timestamp(80_000));
    let may = |now: u64| {
        let facts = facts(&service, &spec, members.clone());
        S3.may_stop(&ServiceFacts { now: Timestamp(now), ..facts }, MemberId(1)).is_ok()
    };
    assert_eq!([105_000, 120_000].map(may), [false, true]);
}

/// The records of a service for which `image` has passed its test.
fn tried(image: &str) -> BTreeMap<String, String> {
    BTreeMap::from([("image".to_owned(), image.to_owned())])
}

#[test]
fn a_new_image_is_tried_on_two_hosts_before_any_member_is_touched() {
    let (service, spec) = (name("files"), spec(r#"{"kind":"s3","image":"muster/minio:other"}"#));
    let mut members = trio();
    let at = |members: &[MemberFacts],
              records: &BTreeMap<String, String>,
              now: u64,
              read: &dyn Fn(&ServiceFacts<'_>)| {
        let facts = facts(&service, &spec, members.to_vec());
        read(&ServiceFacts { now: Timestamp(now), records, ..facts });
    };
    let (new, old) = (BTreeMap::new(), tried("muster/minio:2026-02-12"));
    let record =
        |key: &str, value: &str| ProcedureStep::Record { key: key.to_owned(), value: value.to_owned() };
    at(&members, &new, 100_000, &|facts| {
        let due = S3.due(facts).unwrap();
        assert!(due.can_wait, "what all members run is recorded");
        assert_eq!(S3.proceed(facts, &due, &[]), record("image", "muster/minio:other"));
    });
    members.iter_mut().for_each(|m| m.current = false);
    let mut answers: Vec<(String, TaskOutcome)> = Vec::new();
    let asked = std::cell::RefCell::new(Vec::new());
    for _ in 0..2 {
        at(&members, &old, 100_000, &|facts| {
            assert!(matches!(S3.next_update(facts), UpdateStep::Wait(_)), "no member is touched");
            let step = S3.proceed(facts, &S3.due(facts).unwrap(), &answers);
            let ProcedureStep::Task { label, task, .. } = step else { panic!("{step:?}") };
            let what = TaskKind::OneShot {
                image: Some("muster/minio:other".to_owned()),
                command: vec!["minio".to_owned(), "--version".to_owned()],
                apart: true,
            };
            assert_eq!(task.what, what);
            asked.borrow_mut().push((task.member, label));
        });
        let label = asked.borrow().last().unwrap().1.clone();
        answers.push((label, TaskOutcome::Done { answer: String::new() }));
    }
    assert_eq!(asked.borrow().iter().map(|(member, _)| member.0).collect::<Vec<_>>(), [1, 2]);
    at(&members, &old, 100_000, &|facts| {
        assert_eq!(
            S3.proceed(facts, &S3.due(facts).unwrap(), &answers),
            record("image", "muster/minio:other")
        );
    });
    // It fails on the second host.
    answers[1].1 = TaskOutcome::Failed { why: "79: it ended\n (exit status 64): usage".to_owned() };
    let why = "100000 muster/minio:other on host-2: 79: it ended (exit status 64): usage";
    let mut failed = old.clone();
    at(&members, &old, 100_000, &|facts| {
        assert_eq!(S3.proceed(facts, &S3.due(facts).unwrap(), &answers), record("image-failed", why));
    });
    failed.insert("image-failed".to_owned(), why.to_owned());
    at(&members, &failed, 159_999, &|facts| {
        assert_eq!(S3.due(facts).filter(|due| due.name == "try-image"), None, "not again at once");
        let UpdateStep::Fail(reason_given) = S3.next_update(facts) else {
            panic!("{:?}", S3.next_update(facts))
        };
        assert!(
            reason_given.code() == "s3-image-rejected" && reason_given.text().contains("usage"),
            "{reason_given}"
        );
    });
    at(&members, &failed, 160_000, &|facts| assert_eq!(S3.due(facts).unwrap().name, "try-image"));
}

#[test]
fn a_new_image_takes_the_first_two_back_to_back_and_then_one_by_one() {
    let (service, spec) = (name("files"), spec(THREE));
    let tried = tried(&Settings::of(&spec).image);
    let next = |members: &[MemberFacts]| {
        let facts = facts(&service, &spec, members.to_vec());
        let facts = ServiceFacts { now: Timestamp(100_000), records: &tried, ..facts };
        (S3.next_update(&facts), S3.settled(&facts, MemberId(1)))
    };
    let mut members = trio();
    members.iter_mut().for_each(|m| m.current = false);
    assert_eq!(next(&members).0, UpdateStep::Recreate(MemberId(1)));
    let change = |m: &mut MemberFacts, ready: bool| {
        (m.current, m.variant) = (true, "new".to_owned());
        m.seen = member(m.slot, "", ready).seen;
    };
    change(&mut members[0], false);
    let (step, settled) = next(&members);
    assert!(matches!(step, UpdateStep::Wait(_)) && !settled, "it does not even answer: {step:?}");
    members[0].seen.as_mut().unwrap().facts.insert(WAITING.to_owned(), "yes".to_owned());
    assert_eq!(next(&members), (UpdateStep::Recreate(MemberId(2)), true));
    change(&mut members[1], false);
    members[1].seen.as_mut().unwrap().facts.insert(WAITING.to_owned(), "yes".to_owned());
    assert!(matches!(next(&members).0, UpdateStep::Wait(_)), "the pair is not there yet");
    change(&mut members[0], true);
    change(&mut members[1], true);
    assert_eq!(next(&members).0, UpdateStep::Recreate(MemberId(3)));
    change(&mut members[2], true);
    assert_eq!(next(&members).0, UpdateStep::Done);
}

#[test]
fn a_server_that_does_not_serve_is_no_spare() {
    let (service, spec) = (name("files"), spec(THREE));
    let stops = |members| S3.survivability(&facts(&service, &spec, members)).stops_writes.len();
    assert_eq!(stops(trio()), 0);
    let mut one = trio();
    one[0].seen.as_mut().unwrap().ready = false;
    assert_eq!(stops(one), 2, "each of the others is needed");
    let mut one = trio();
    (one[0].seen, one[0].missing) = (None, true);
    assert_eq!(stops(one), 2);
    let mut planned = trio();
    planned.iter_mut().for_each(|member| member.seen = None);
    assert_eq!(stops(planned), 0, "before anything runs");
}

#[test]
fn a_third_image_after_an_update_that_ended_half_way_finds_its_second_member() {
    let (service, spec) = (name("files"), spec(THREE));
    let tried = tried(&Settings::of(&spec).image);
    let mut members = trio();
    for (member, variant) in members.iter_mut().zip(["newest", "new", "old"]) {
        (member.variant, member.current) = (variant.to_owned(), variant == "newest");
    }
    members[0].seen = member(1, "", false).seen;
    members[0].seen.as_mut().unwrap().facts.insert(WAITING.to_owned(), "yes".to_owned());
    let facts = facts(&service, &spec, members);
    let facts = ServiceFacts { now: Timestamp(100_000), records: &tried, ..facts };
    assert_eq!(S3.next_update(&facts), UpdateStep::Recreate(MemberId(2)));
    assert!(S3.stops_on_purpose(&facts, MemberId(2)), "no guard would let the second of a pair go");
    assert!(!S3.stops_on_purpose(&facts, MemberId(1)));
}

#[test]
fn the_stop_guard_holds_if_the_server_is_redundant_or_not_serving() {
    let guard = scene(THREE).stop_guard(0).unwrap();
    let holds = |code: Option<i32>| {
        let ok = code == Some(200);
        guard.accept.holds(&Answer { ok, code, body: String::new() })
    };
    assert!(holds(Some(200)) && holds(Some(503)));
    assert!(!holds(Some(412)), "a drive is away, or heals");
    assert!(!holds(None), "a host is unreachable, or the server hangs");
    assert!(scene(r#"{"kind":"s3","mode":"single"}"#).stop_guard(0).is_none());
}

#[test]
fn a_waiting_member_with_enough_matching_peers_is_not_settled() {
    let (service, spec) = (name("files"), spec(THREE));
    let mut members = trio();
    members.iter_mut().for_each(|m| m.current = m.slot == 1);
    members[0].seen = member(1, "", false).seen;
    members[0].seen.as_mut().unwrap().facts.insert(WAITING.to_owned(), "yes".to_owned());
    let tried = tried(&Settings::of(&spec).image);
    let facts = ServiceFacts { records: &tried, ..facts(&service, &spec, members) };
    assert!(
        !S3.settled(&facts, MemberId(1)),
        "other limits, for example: it starts without its peers' update"
    );
    assert!(matches!(S3.next_update(&facts), UpdateStep::Wait(_)));
}

#[test]
fn servers_that_just_started_are_left_alone_and_the_odd_one_is_changed_first() {
    let (service, spec) = (name("files"), spec(THREE));
    let tried = tried(&Settings::of(&spec).image);
    let mut members = trio();
    for (member, ready) in members.iter_mut().zip([false, false, true]) {
        member.seen.as_mut().unwrap().ready = ready;
        (member.runs_since, member.current) = (Timestamp(90_000), false);
    }
    // A broken image, left over from an abandoned update.
    members[1].variant = "bad".to_owned();
    let next = |now| {
        let facts = facts(&service, &spec, members.clone());
        S3.next_update(&ServiceFacts { now: Timestamp(now), records: &tried, ..facts })
    };
    assert!(
        matches!(next(100_000), UpdateStep::Wait(_)),
        "after a power failure, two servers start without the third"
    );
    assert_eq!(next(110_000), UpdateStep::Recreate(MemberId(2)), "the other one only waits for it");
}

#[test]
fn connection_strings_lead_through_the_proxies() {
    let peers = scene(RICH).peers;
    let mut entered = peer(1, 8, 18);
    entered.addresses.insert(name("proxy"), Ipv4Addr::new(172, 30, 0, 18));
    // The second proxy predates the console network.
    let proxies = BTreeMap::from([(name("proxy"), vec![entered, peer(2, 9, 34)])]);
    let urls = S3.endpoints(&name("files"), &spec(RICH), &peers, &proxies, Some("shipper"));
    assert_eq!(
        urls[0].url,
        "https://shipper:${secret:files/user-shipper}@172.31.30.18:9443,172.31.30.34:9443/logs?ca_bundle=${ca}"
    );
    let consoles: Vec<_> = urls.iter().filter(|end| end.role == CONSOLE).map(|end| &end.url).collect();
    assert_eq!(consoles, ["https://172.30.0.18:9444", "https://172.31.30.34:9444"]);
    assert!(S3.endpoints(&name("files"), &spec(RICH), &peers, &proxies, Some("nobody")).is_empty());
    let single = spec(r#"{"kind":"s3","mode":"single"}"#);
    let urls = S3.endpoints(&name("files"), &single, &peers[..1], &BTreeMap::new(), None);
    assert_eq!(urls[2].url, "http://172.31.30.17:9001");
}

#[test]
fn a_deployment_can_form_despite_a_lost_drive() {
    let (service, spec) = (name("files"), spec(THREE));
    let is_formed = |members: &[MemberFacts]| {
        S3.is_formed(&ServiceFacts { formed: false, ..facts(&service, &spec, members.to_vec()) })
    };
    let mut members = trio();
    members.iter_mut().for_each(|m| m.seen.as_mut().unwrap().system_id = Some("one".to_owned()));
    assert!(is_formed(&members));
    members[0].seen = None;
    assert!(!is_formed(&members));
    (members[0].missing, members[0].lost) = (true, true);
    assert!(is_formed(&members));
}

#[test]
fn one_of_several_lost_members_is_replaced_on_confirmation_if_write_quorum_remains() {
    let service = name("files");
    let may = |hosts: u32, lost: usize, id: u64, healed: bool| {
        let spec = spec(&format!(r#"{{"kind":"s3","hosts":{hosts}}}"#));
        let mut members: Vec<MemberFacts> = (1..=hosts).map(|slot| member(slot, "", true)).collect();
        for row in &mut members[..lost] {
            // The first member's host is unreachable; the others have lost their data.
            (row.host_up, row.lost, row.seen) = (row.slot > 1, row.slot > 1, None);
        }
        members[lost].seen.as_mut().unwrap().caught_up = healed;
        let facts = facts(&service, &spec, members);
        S3.replaced_on_confirmation(&facts, MemberId(id))
    };
    assert!(may(5, 2, 1, true) && may(5, 2, 2, true) && may(7, 3, 1, true));
    assert!(!may(5, 2, 3, true), "it serves");
    assert!(!may(5, 2, 1, false), "a new drive is being filled: one after the other");
    assert!(!may(5, 3, 1, true), "the rest cannot be read");
    assert!(!may(4, 2, 1, true), "the rest can only be read");
    assert!(!may(5, 1, 1, true), "all other hosts can confirm the fence");
}

#[test]
fn a_lost_host_blocks_neither_the_image_test_nor_declare() {
    let (service, spec) = (name("files"), spec(r#"{"kind":"s3","image":"muster/minio:other"}"#));
    let mut members = trio();
    members.iter_mut().for_each(|m| m.current = false);
    (members[0].host_up, members[0].seen) = (false, None);
    let facts = facts(&service, &spec, members);
    let due = S3.due(&facts).unwrap();
    let mut answers: Vec<(String, TaskOutcome)> = Vec::new();
    let mut asked = Vec::new();
    // An agent restart during the test does not count against the image.
    for outcome in
        [TaskOutcome::Interrupted, TaskOutcome::Done { answer: String::new() }, TaskOutcome::Interrupted]
    {
        let ProcedureStep::Task { label, task, .. } = S3.proceed(&facts, &due, &answers) else { panic!() };
        asked.push(task.member.0);
        answers.push((label, outcome));
    }
    assert_eq!(asked, [2, 2, 3]);
    let declared = declare::due(&facts, Settings::of(&spec)).unwrap();
    assert!(S3.resumes_automatically(&facts, &due) && S3.resumes_automatically(&facts, &declared));
}

#[test]
fn a_lost_host_does_not_block_the_root_password_rotation() {
    let (service, spec) = (name("files"), spec(THREE));
    let row = SecretRow { sealed: String::new(), version: 1, changed: Timestamp(0), certificate: None };
    let secrets =
        BTreeMap::from(["files/root", "files/root@next"].map(|name| (name.to_owned(), row.clone())));
    let mut members = trio();
    for member in &mut members {
        (member.started, member.stopped, member.host_up) = (false, member.slot != 3, member.slot != 3);
    }
    let facts = ServiceFacts { secrets: &secrets, ..facts(&service, &spec, members) };
    let procedure = Procedure {
        name: rotate::NAME.to_owned(),
        why: String::new(),
        can_wait: false,
        arguments: BTreeMap::from([("files/root".to_owned(), "1".to_owned())]),
    };
    let step = rotate::proceed(&S3, &facts, &procedure, &[]);
    assert_eq!(step, ProcedureStep::Promote(vec!["files/root".to_owned()]));
}

#[test]
fn all_drives_of_the_hosts_that_are_left_count() {
    let (service, spec) = (name("files"), spec(RICH));
    let four = (1..=4).map(|slot| member(slot, "", true)).collect();
    let losses = S3.survivability(&facts(&service, &spec, four));
    assert!(losses.stops_writes.is_empty() && losses.stops_reads.is_empty(), "{losses:?}");
}

#[test]
fn a_server_needs_half_a_gibibyte() {
    let with = |memory: &str| json!({"kind": "s3", "resources": {"memory": memory}}).to_string();
    assert_eq!(problems(&with("512MiB"), &[]), []);
    refused(&with("511MiB"), "resources.memory");
}
