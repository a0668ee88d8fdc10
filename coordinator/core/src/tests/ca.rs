//! CA rotation: which CAs are trusted, what the rotation waits for, and when it ends.

use muster_model::ca::mark;

use super::*;
use crate::plan::certificates::{needed_certificates, signed_by_previous_ca};
use crate::state::command::NewCa;
use crate::state::{CA_KEY, CaFollower, CaRow, CertificateNote};

fn new_ca(pem: &str, former: &str) -> CommandKind {
    CommandKind::BeginCaRotation(Box::new(NewCa {
        pem: format!("{pem}\n"),
        vouched: "vouched\n".to_owned(),
        former: format!("{former}\n"),
        sealed: format!("key of {pem}"),
    }))
}

fn follow(follower: CaFollower, mark: &str) -> CommandKind {
    CommandKind::FollowCa { follower, mark: mark.to_owned() }
}

/// A started rotation with two hosts and a coordinator, none of which has renewed its certificate.
fn rotating() -> (World, String) {
    let mut world = World::new(2);
    world.must(CommandKind::PutSecret {
        name: CA_KEY.to_owned(),
        sealed: "key of A".to_owned(),
        replaces: 0,
        certificate: None,
    });
    world.must(CommandKind::NameCoordinator { node: 1, name: name("c1") });
    world.must(new_ca("B", "A"));
    (world, mark("B\nA\n"))
}

fn rotates(world: &World) -> bool {
    world.state.ca.as_ref().is_some_and(|ca| ca.rotation.is_some())
}

#[test]
fn it_ends_when_every_agent_and_coordinator_has_followed_and_not_before() {
    let (mut world, mark) = rotating();
    let ca = world.state.ca.clone().unwrap();
    assert_eq!((ca.bundle().as_str(), ca.version), ("B\nA\n", 2));
    assert_eq!(world.state.secrets[CA_KEY].sealed, "key of B");
    let all = [CaFollower::Coordinator(1), CaFollower::Host(host_id(1)), CaFollower::Host(host_id(2))];
    assert_eq!(world.state.ca_waits_for(), all);
    for (done, follower) in all.into_iter().enumerate() {
        world.run_for(Millis::seconds(5));
        assert!(rotates(&world), "{done} have followed");
        assert!(world.propose(CommandKind::FinishCaRotation { version: 2 }).is_err());
        assert!(world.propose(follow(follower.clone(), "another mark")).is_err());
        world.must(follow(follower, &mark));
    }
    world.run_for(Millis::seconds(1));
    let ca = world.state.ca.clone().unwrap();
    assert_eq!((ca.bundle().as_str(), ca.version, ca.rotation), ("B\n", 3, None));
    let told: Vec<&str> = world.state.events.iter().map(|event| event.text.as_str()).collect();
    assert!(told.iter().any(|text| text.contains("no longer trusted")), "{told:?}");
}

#[test]
fn a_second_one_is_refused_while_one_is_under_way_and_on_another_ca() {
    let (mut world, mark) = rotating();
    let refused = world.propose(new_ca("C", "B")).unwrap_err();
    assert!(refused.to_string().contains("already in progress"), "{refused}");
    for follower in world.state.ca_waits_for() {
        world.must(follow(follower, &mark));
    }
    world.run_for(Millis::seconds(1));
    let refused = world.propose(new_ca("C", "A")).unwrap_err();
    assert!(refused.to_string().contains("changed in the meantime"), "{refused}");
    world.must(new_ca("C", "B"));
    assert_eq!(world.state.ca.as_ref().unwrap().bundle(), "C\nB\n");
    assert_eq!(world.state.ca_waits_for().len(), 3);
}

#[test]
fn an_abandoned_or_removed_host_is_not_awaited() {
    let (mut world, mark) = rotating();
    world.must(follow(CaFollower::Coordinator(1), &mark));
    world.must(follow(CaFollower::Host(host_id(1)), &mark));
    let refused = world.propose(CommandKind::CaWithout { host: host_id(1) }).unwrap_err();
    assert!(refused.to_string().contains("already has a certificate from the new CA"), "{refused}");
    assert!(world.propose(CommandKind::CaWithout { host: host_id(9) }).is_err());
    world.down(2);
    world.run_for(Millis::seconds(5));
    assert!(rotates(&world));
    world.must(CommandKind::CaWithout { host: host_id(2) });
    world.run_for(Millis::seconds(1));
    assert!(!rotates(&world));
    assert!(world.propose(CommandKind::CaWithout { host: host_id(2) }).is_err(), "none is under way");

    let (mut world, mark) = rotating();
    world.must(follow(CaFollower::Coordinator(1), &mark));
    world.must(follow(CaFollower::Host(host_id(1)), &mark));
    world.down(2);
    world.must(CommandKind::RemoveHost { host: host_id(2) });
    world.run_for(Millis::seconds(1));
    assert!(!rotates(&world));
}

#[test]
fn services_get_a_certificate_of_the_new_ca_before_the_end_and_no_member_is_restarted() {
    let mut world = World::with_postgres();
    let make = |world: &mut World| {
        for need in needed_certificates(&world.state, world.now) {
            let later = Timestamp(world.now.0 + 3_600_000_000);
            let ca = world.state.ca.as_ref().map(|ca| ca.signer()).unwrap_or_default();
            let note = CertificateNote { names: need.names, renew: later, expires: later, ca };
            let (name, replaces) = (need.secret, need.replaces);
            let sealed = "made".to_owned();
            world.must(CommandKind::PutSecret { name, sealed, replaces, certificate: Some(note) });
        }
    };
    make(&mut world);
    world.run_for(Millis::seconds(5));
    let counter = |world: &World| world.state.hosts[&host_id(1)].plan_counter;
    let (restarts, before) = (world.restarts.len(), counter(&world));
    world.must(new_ca("B", "A"));
    world.run_for(Millis::seconds(2));
    assert!(counter(&world) > before, "members are told of both CAs");
    for follower in world.state.ca_waits_for() {
        world.must(follow(follower, &mark("B\nA\n")));
    }
    world.run_for(Millis::seconds(5));
    assert_eq!(signed_by_previous_ca(&world.state), [name("pg-main")]);
    assert!(rotates(&world), "a service's certificate is of the old CA");
    make(&mut world);
    assert_eq!(signed_by_previous_ca(&world.state), []);
    world.run_for(Millis::seconds(5));
    assert!(!rotates(&world));
    assert_eq!(world.restarts.len(), restarts);
}

#[test]
fn what_is_stored_of_it_can_be_read_for_ever() {
    let entries = include_str!("../../fixtures/commands-2.jsonl");
    for line in entries.lines() {
        let command = crate::state::format::decode_command(line.as_bytes()).unwrap();
        assert_eq!(crate::state::format::encode_command(&command), line.as_bytes());
    }
    assert_eq!(entries.lines().count(), 9);
    let row = r#"{"version":2,"pem":"B","vouched":"V","since":5,"rotation":{"former":"A","followed":[{"host":"0000000000000001"},{"coordinator":7}]}}"#;
    let read: CaRow = serde_json::from_str(row).unwrap();
    assert_eq!(serde_json::to_string(&read).unwrap(), row);
    let ended = r#"{"version":3,"pem":"B","vouched":"V","since":5}"#;
    let read: CaRow = serde_json::from_str(ended).unwrap();
    assert_eq!(serde_json::to_string(&read).unwrap(), ended);
}
