//! Golden files and decisions of this kind.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;
use muster_model::observed::{Answer, TaskOutcome};
use muster_model::plan::{Ask, TaskKind};
use muster_model::view::HealthWord;
use muster_state::model::procedure::Procedure;
use serde_json::json;

use super::{Nats, WHY_MAX};
use crate::golden::{alone, compare, facts, member, name, peer, refused, running, spec};
use crate::kind::{Configurable, Kind, Lifecycle, ProcedureStep, Procedures, Provider, UpdateStep};

const NATS: &str = r#"{"kind":"nats","users":[{"name":"shop"},{"name":"mail"}],"storage":"2GiB"}"#;

#[test]
fn members_are_rendered_as_the_golden_files_say() {
    let scene = alone(NATS, vec![peer(1, 1, 17), peer(2, 2, 33), peer(3, 3, 49)]);
    compare("nats/cluster-2", &scene.render(1));
    let scene = alone(r#"{"kind":"nats","members":1}"#, vec![peer(1, 1, 17)]);
    compare("nats/single", &scene.render(0));
}

#[test]
fn a_changed_peer_needs_no_new_container() {
    let mut scene = alone(NATS, vec![peer(1, 1, 17), peer(2, 2, 33), peer(3, 3, 49)]);
    let before = scene.render(0);
    scene.peers[1] = peer(2, 9, 36);
    let after = scene.render(0);
    assert_ne!(before.files, after.files);
    assert_eq!(before.container_hash(), after.container_hash());
}

#[test]
fn a_server_is_stopped_only_while_every_other_one_says_that_it_serves() {
    let scene = alone(NATS, vec![peer(1, 1, 17), peer(2, 2, 33), peer(3, 3, 49)]);
    let guard = scene.stop_guard(0).unwrap();
    let Ask::HttpEach { at, .. } = &guard.probe.ask else { panic!("{:?}", guard.probe.ask) };
    assert_eq!(at.keys().collect::<Vec<_>>(), ["bus-2-2", "bus-3-3"]);
    let holds = |said: serde_json::Value| {
        guard.accept.holds(&Answer { ok: true, code: None, body: said.to_string() })
    };
    assert!(holds(json!({ "bus-2-2": {"status": "ok"}, "bus-3-3": {"status": "ok"} })));
    assert!(!holds(json!({ "bus-2-2": {"status": "ok"} })) && !holds(json!({})));
    assert!(alone(NATS, vec![peer(1, 1, 17)]).stop_guard(0).is_none());
}

/// The two responsive servers may be about to form a quorum without the third, which has a bad image.
#[test]
fn a_server_that_does_not_answer_is_updated_before_one_that_only_waits_for_it() {
    let (bus, spec) = (name("bus"), spec(NATS));
    let mut members = vec![member(1, "follower", false), member(2, "follower", false), member(3, "", false)];
    members.iter_mut().for_each(|member| member.current = false);
    for member in &mut members {
        member.seen.as_mut().unwrap().role = None;
    }
    for waits in &mut members[..2] {
        let not_whole = [("health", false, json!({"status": "unavailable"}))];
        waits.seen = Some(Nats.interpret(&spec, &running("bus", waits.slot, waits.member.0, &not_whole)));
    }
    assert_eq!(Nats.next_update(&facts(&bus, &spec, members)), UpdateStep::Recreate(MemberId(3)));
}

#[test]
fn wrong_settings_are_refused() {
    refused(r#"{"kind":"nats","members":2}"#, "members");
    refused(r#"{"kind":"nats","storage":"1KiB"}"#, "storage");
    refused(r#"{"kind":"nats","users":[{"name":"system"}]}"#, "users.0.name");
    refused(r#"{"kind":"nats","stream":1}"#, "stream");
}

#[test]
fn roles_and_readiness_are_read() {
    let it = |healthy: bool, leader: &str| {
        let answers = [
            ("health", healthy, json!({"status": if healthy { "ok" } else { "unavailable" }})),
            ("streams", true, json!({"meta_cluster": {"leader": leader}})),
        ];
        Nats.interpret(&spec(NATS), &running("bus", 1, 4, &answers))
    };
    let seen = it(true, "bus-1-4");
    assert_eq!((seen.role.as_deref(), seen.ready), (Some("leader"), true));
    let seen = it(false, "bus-2-5");
    assert_eq!((seen.role.as_deref(), seen.ready), (Some("follower"), false));
}

#[test]
fn a_server_says_which_stream_it_lacks() {
    let why = json!({"status": "unavailable", "error": "JetStream stream 'shop > orders' is not current"});
    let seen = Nats.interpret(&spec(NATS), &running("bus", 1, 4, &[("health", false, why)]));
    assert_eq!(seen.detail, "JetStream is not ready: JetStream stream 'shop > orders' is not current");
    let long = json!({"error": "ö".repeat(1_000)});
    let seen = Nats.interpret(&spec(NATS), &running("bus", 1, 4, &[("health", false, long)]));
    assert_eq!(seen.detail.chars().count(), "JetStream is not ready: ".len() + WHY_MAX);
}

#[test]
fn servers_that_switched_their_streams_off_do_not_wait_for_each_other_to_be_restarted() {
    let (bus, spec) = (name("bus"), spec(NATS));
    let answers = [
        ("health", false, json!({"status": "unavailable", "error": "JetStream not enabled (10076)"})),
        ("streams", true, json!({"server_id": "NA", "disabled": true})),
    ];
    let mut members = vec![member(1, "leader", true), member(2, "", false), member(3, "", false)];
    for slot in [2, 3] {
        let seen = Nats.interpret(&spec, &running("bus", slot, slot.into(), &answers));
        assert!(seen.detail.ends_with(&format!("`muster service restart bus/{slot}`")), "{}", seen.detail);
        members[slot as usize - 1].seen = Some(seen);
    }
    let it = facts(&bus, &spec, members);
    assert_eq!((Nats.may_stop(&it, MemberId(2)), Nats.may_stop(&it, MemberId(3))), (Ok(()), Ok(())));
    assert!(Nats.may_stop(&it, MemberId(1)).is_err(), "it alone serves");
}

#[test]
fn one_member_at_a_time_and_the_leader_last() {
    let (bus, spec) = (name("bus"), spec(NATS));
    let mut members =
        vec![member(1, "leader", true), member(2, "follower", true), member(3, "follower", true)];
    members.iter_mut().for_each(|member| member.current = false);
    let mut it = facts(&bus, &spec, members);
    assert_eq!(Nats.next_update(&it), UpdateStep::Recreate(it.members[1].member));
    assert_eq!(Nats.health(&it).word, HealthWord::Healthy);
    it.members[2].seen.as_mut().unwrap().ready = false;
    assert!(Nats.may_stop(&it, it.members[1].member).is_err());
    assert_eq!(Nats.health(&it).word, HealthWord::Critical);
    it.members[1].seen.as_mut().unwrap().ready = false;
    assert_eq!(Nats.health(&it).word, HealthWord::Down);
}

#[test]
fn endpoints_list_every_server_and_only_declared_users() {
    let peers = [peer(1, 1, 17), peer(2, 2, 33)];
    let url = |user| Nats.endpoints(&name("bus"), &spec(NATS), &peers, &BTreeMap::new(), user);
    assert_eq!(
        url(None)[0].url,
        "nats://shop:${secret:bus/user-shop}@172.31.10.17:4222,nats://shop:${secret:bus/user-shop}@172.31.10.33:4222"
    );
    assert!(url(Some("root")).is_empty());
}

/// The meta leader's peer list: the two other members, and a server that `bus/2` replaced.
fn counting(replaced: serde_json::Value) -> serde_json::Value {
    let other =
        |name: &str, id: &str| json!({"name": name, "current": true, "active": 15_000_000, "peer": id});
    json!({"meta_cluster": {"leader": "bus-1-1", "cluster_size": 4,
        "replicas": [other("bus-2-2", "roDXFCq5"), replaced, other("bus-3-3", "HhrhB4jG")]}})
}

#[test]
fn a_server_that_was_replaced_is_taken_off_the_list_of_the_others() {
    let gone = json!({"name": "bus-2-9", "current": false, "active": 37_288_405_859_u64, "lag": 3, "peer": "2FlO0da7"});
    let nameless = json!({"name": "Server name unknown at this time (peerID: 2FlO0da7)", "current": false,
        "offline": true, "active": 0, "peer": "2FlO0da7"});
    // An unknown server that is active must not be removed.
    let unknown = json!({"name": "bus-4-7", "current": true, "active": 12_000, "peer": "2FlO0da7"});
    let (bus, spec) = (name("bus"), spec(NATS));
    let with = |replaced: serde_json::Value| {
        let mut members =
            vec![member(1, "leader", true), member(2, "follower", true), member(3, "follower", true)];
        let answers = [("health", true, json!("")), ("streams", true, counting(replaced))];
        members[0].seen = Some(Nats.interpret(&spec, &running("bus", 1, 1, &answers)));
        members
    };
    for replaced in [gone.clone(), nameless] {
        let it = facts(&bus, &spec, with(replaced));
        let due = Nats.due(&it).unwrap();
        assert!(due.can_wait);
        let ProcedureStep::Task { task, .. } = Nats.proceed(&it, &due, &[]) else { panic!() };
        let TaskKind::Exec { argv } = task.what else { panic!() };
        assert_eq!(argv[4..], ["2FlO0da7", "/muster/nats.conf", "4222"]);
    }
    assert_eq!(Nats.due(&facts(&bus, &spec, with(unknown))), None);
    let mut members = with(gone.clone());
    members[2].seen = Some(Nats.interpret(&spec, &running("bus", 3, 3, &[("health", false, json!(""))])));
    assert!(Nats.due(&facts(&bus, &spec, members.clone())).is_some(), "a member that waits for the removal");
    members[2].seen = None;
    assert_eq!(Nats.due(&facts(&bus, &spec, members)), None, "no server for its streams");
    let mut members = with(gone.clone());
    members[2].member = MemberId(8);
    assert_eq!(Nats.due(&facts(&bus, &spec, members)), None, "a member that the leader does not hear");

    // With an image that has no shell, the retries end and the manual step is reported.
    let mut it = facts(&bus, &spec, with(gone));
    let due = Nats.due(&it).unwrap();
    let failed = ("x".to_owned(), TaskOutcome::Failed { why: "no such file".to_owned() });
    let records = BTreeMap::from([("left".to_owned(), "2FlO0da7".to_owned())]);
    let ProcedureStep::Record { key, value } = Nats.proceed(&it, &due, &vec![failed.clone(); 5]) else {
        panic!()
    };
    assert_eq!(BTreeMap::from([(key, value)]), records);
    assert!(Nats.detail(&it).is_empty());
    it.records = &records;
    assert!(matches!(Nats.proceed(&it, &due, &vec![failed.clone(); 5]), ProcedureStep::Failed(_)));
    assert!(Nats.due(&it).is_none() && Nats.detail(&it)[0].contains("peer-remove bus-2-9"));
    let counted = it.members[0].seen.as_mut().unwrap().facts.get_mut(super::forget::COUNTED).unwrap();
    counted.push_str(",zzz=bus-3-4");
    assert_eq!(Nats.due(&it).unwrap().arguments["id"], "zzz", "that one does not hide the next");
    let next = Nats.due(&it).unwrap();
    let both = "2FlO0da7,zzz".to_owned();
    let record = ProcedureStep::Record { key: "left".to_owned(), value: both.clone() };
    assert_eq!(Nats.proceed(&it, &next, &vec![failed; 5]), record);
    let records = BTreeMap::from([("left".to_owned(), both)]);
    it.records = &records;
    assert!(Nats.due(&it).is_none(), "neither is tried for ever");
}

#[test]
fn a_peer_that_is_already_removed_ends_the_procedure() {
    let (bus, spec) = (name("bus"), spec(NATS));
    let it = facts(&bus, &spec, vec![member(1, "leader", true)]);
    let arguments = BTreeMap::from([("id".to_owned(), "2FlO0da7".to_owned())]);
    let removal =
        Procedure { name: "forget-server".to_owned(), why: String::new(), can_wait: true, arguments };
    let after = |outcome| Nats.proceed(&it, &removal, &[("x".to_owned(), outcome)]);
    let removed = ProcedureStep::Done(super::reason::peer_removed("2FlO0da7"));
    assert_eq!(after(TaskOutcome::Done { answer: String::new() }), removed);
    assert_eq!(
        after(TaskOutcome::Failed { why: "server is not a member of the cluster".to_owned() }),
        removed
    );
    assert!(matches!(after(TaskOutcome::Interrupted), ProcedureStep::Task { .. }));
}

/// Two empty servers would agree that there are no streams, and the third one would delete its own.
#[test]
fn of_two_that_lost_their_data_none_is_replaced_before_the_third_is_there() {
    let (bus, spec) = (name("bus"), spec(NATS));
    let mut members = vec![member(1, "", false), member(2, "", false), member(3, "", false)];
    members[..2].iter_mut().for_each(|member| member.lost = true);
    assert_eq!(Nats.may_replace(&facts(&bus, &spec, members.clone()), MemberId(1)), Ok(()));
    (members[2].host_up, members[2].seen) = (false, None);
    assert!(Nats.may_replace(&facts(&bus, &spec, members), MemberId(1)).is_err());
}

/// Otherwise each would block the other's replacement forever.
#[test]
fn two_lost_servers_are_replaced_while_there_is_a_quorum() {
    let (bus, spec) = (name("bus"), spec(NATS));
    let may_replace = |servers: u32| {
        let mut members: Vec<_> = (1..=servers).map(|slot| member(slot, "follower", true)).collect();
        members[..2].iter_mut().for_each(|member| (member.host_up, member.seen) = (false, None));
        let it = facts(&bus, &spec, members);
        [1, 2].map(|id| Nats.may_replace(&it, MemberId(id)).is_ok())
    };
    assert_eq!((may_replace(5), may_replace(3)), ([true; 2], [false; 2]));
}

#[test]
fn servers_only_come_and_only_to_several() {
    let with = |members: u32| spec(&format!(r#"{{"kind":"nats","members":{members}}}"#));
    let may = |from, to| Nats.may_become(&name("bus"), &with(from), &with(to)).is_ok();
    assert!(may(1, 1) && may(3, 3) && may(3, 5));
    assert!(!may(1, 3), "one that stood alone cannot join others");
    assert!(!may(5, 3) && !may(3, 1), "they would take streams with them");
}

#[test]
fn it_is_scaled_by_its_members() {
    assert_eq!(Nats.scaled(&spec(NATS), 5), Ok(("members", json!(5))));
}

#[test]
fn two_of_three_are_a_cluster_which_then_needs_both() {
    let (bus, spec) = (name("bus"), spec(NATS));
    let with = |serve: [bool; 3]| {
        facts(&bus, &spec, (1..).zip(serve).map(|(slot, serves)| member(slot, "follower", serves)).collect())
    };
    assert!(Nats.is_formed(&with([true, true, false])) && !Nats.is_formed(&with([true, false, false])));
    let needed = |serve| Nats.survivability(&with(serve)).stops_writes.len();
    assert_eq!((needed([true; 3]), needed([true, true, false])), (0, 2));
}
