//! An S3 server is retired only after all its peers have fenced it off.

use muster_model::observed::{Failure, FailureCause};
use muster_model::view::OperationState;

use super::*;
use crate::kind::ProcedureStep;
use crate::model::procedure::{Procedure, ProcedureProgress};
use crate::reconcile::{Turn, step_of};
use crate::state::command::Verb;
use crate::state::{Member, OperationKind, Phase};

const PATIENCE: Millis = Millis::seconds(1_200);

pub fn files() -> World {
    servers(3, 4)
}

/// A healed S3 service with `count` servers.
fn servers(count: u32, hosts: usize) -> World {
    let mut world = World::new(hosts);
    world.apply_spec(&spec(serde_json::json!({ "files": { "kind": "s3", "hosts": count } })));
    world
        .run_until("ready", |s| s.services.get(&name("files")).is_some_and(|row| row.formed) && all_ready(s));
    world.run_for(Millis::seconds(60));
    world
}

fn server(world: &World, slot: u32) -> (MemberId, Member) {
    let (id, row) = world.state.members_of(&name("files"))[&slot];
    (id, row.clone())
}

fn number_of(host: &HostId) -> usize {
    (1..=7).find(|number| host_id(*number) == *host).unwrap()
}

/// The number of hosts that report blocking this member.
fn refusing(state: &State, lost: MemberId) -> usize {
    let address = state.members[&lost].addresses[0].address;
    state.hosts.values().filter(|host| host.facts.shut_out.contains(&address)).count()
}

/// Runs until the member is retired. By then all peers must block it, and must have been healed since.
fn given_up(world: &mut World, lost: MemberId) {
    let mut since = None;
    for _ in 0..10_000 {
        match world.state.members.get(&lost) {
            Some(row) if row.phase == Phase::Active => since = row.shut_out,
            _ => break,
        }
        world.round();
    }
    assert_ne!(world.state.members[&lost].phase, Phase::Active, "{:?}", world.state.events);
    let healed: u64 = world.state.services[&name("files")].records["healed"].parse().unwrap();
    assert_eq!(refusing(&world.state, lost), 2);
    assert!(since.is_some_and(|since| since < Timestamp(healed)), "{since:?} {healed}");
}

#[test]
fn a_lost_server_is_replaced_once_all_peers_block_it() {
    let mut world = files();
    let (lost, row) = server(&world, 1);
    world.down(number_of(&row.host));
    given_up(&mut world, lost);
    world.run_until("replaced", |s| s.members_of(&name("files")).contains_key(&1));
    let new = server(&world, 1).1;
    world.run_for(Millis::seconds(60));
    // Every host with a server blocks the old one until its stop is confirmed.
    assert_eq!(refusing(&world.state, lost), 3, "the new one's host too");
    world.up(number_of(&row.host), "boot-2");
    world.run_until("the old one is gone", |s| !s.members.contains_key(&lost));
    world.run_for(Millis::seconds(5));
    assert!(world.state.hosts.values().all(|host| host.facts.shut_out.is_empty()));
    assert_eq!(server(&world, 1).1.host, new.host);
}

#[test]
fn no_server_is_retired_until_every_host_confirms_the_fence() {
    let mut world = files();
    let (lost, row) = server(&world, 1);
    world.down(number_of(&row.host));
    // This agent is up, but does not apply its plan.
    world.silent.insert(server(&world, 2).1.host);
    world.run_for(PATIENCE);
    assert_eq!(refusing(&world.state, lost), 1);
    assert_eq!(world.state.members[&lost].phase, Phase::Active);
    let why = crate::reconcile::replace_refusal(&world.state, &name("files"), 1, false, world.now).unwrap();
    assert!(why.text().contains("files/1 on vps-1 is not fenced off by all other hosts yet"), "{why}");
    // The server returns before it is retired, and is unfenced.
    world.up(number_of(&row.host), "boot-2");
    world.silent.clear();
    world.run_for(Millis::seconds(60));
    assert_eq!(world.state.members[&lost].shut_out, None);
    assert_eq!(refusing(&world.state, lost), 0);
    assert_eq!(server(&world, 1).0, lost);
}

#[test]
fn a_server_that_serves_is_stopped_before_it_is_fenced() {
    let mut world = files();
    let (old, _) = server(&world, 2);
    let kind = OperationKind::Replace { slot: 2, confirm_lost: false };
    let reply = world.must(CommandKind::StartOperation { service: name("files"), kind, seen: None });
    world.run_until("the stop is ordered", |state| !state.members[&old].started);
    // During the stop, its agent reports it as neither running nor stopped.
    world.silent.insert(server(&world, 2).1.host);
    let seen = world.state.members.get_mut(old).unwrap().observed.as_mut().unwrap();
    (seen.running, seen.ready, seen.stopped) = (false, false, false);
    world.rounds(4);
    assert_eq!(world.state.members[&old].shut_out, None);
    world.silent.clear();
    world.run_until("fenced", |state| state.members[&old].shut_out.is_some());
    assert!(world.state.members[&old].observed.as_ref().is_some_and(|seen| seen.stopped && !seen.running));
    given_up(&mut world, old);
    assert_eq!(world.await_end(reply.operation.unwrap().0), OperationState::Done);
    assert_ne!(server(&world, 2).0, old);
}

#[test]
fn a_cancelled_replacement_starts_and_unfences_the_server() {
    let mut world = files();
    let (old, _) = server(&world, 2);
    let kind = OperationKind::Replace { slot: 2, confirm_lost: false };
    let reply = world.must(CommandKind::StartOperation { service: name("files"), kind, seen: None });
    world.run_until("fenced", |state| state.members[&old].shut_out.is_some());
    world.must(CommandKind::SteerOperation { operation: reply.operation.unwrap(), verb: Verb::Cancel });
    world.run_for(Millis::seconds(60));
    assert!(all_ready(&world.state));
    assert_eq!((server(&world, 2).0, refusing(&world.state, old)), (old, 0));
}

/// A replacement that has stopped and fenced a working server.
fn replacing() -> (World, MemberId, OperationId) {
    let mut world = files();
    let (old, _) = server(&world, 2);
    let kind = OperationKind::Replace { slot: 2, confirm_lost: false };
    let reply = world.must(CommandKind::StartOperation { service: name("files"), kind, seen: None });
    world.run_until("fenced", |state| refusing(state, old) == 2);
    (world, old, reply.operation.unwrap())
}

#[test]
fn a_replacement_is_aborted_only_if_a_peer_stays_unready() {
    let (mut world, _, operation) = replacing();
    let (peer, row) = server(&world, 1);
    // An agent reports an exit for ten minutes, so it says nothing about the current health check.
    let cause = FailureCause::Exited { exit_code: 1, out_of_memory: false };
    let failure = Some(Failure { cause, log: Vec::new() });
    world.silent.insert(row.host);
    outages::report(&mut world, peer, |seen| (seen.ready, seen.failure) = (false, failure.clone()));
    world.run_for(Millis::seconds(5));
    assert_eq!(world.operation(operation.0).outcome, None);
    world.run_for(Millis::seconds(10));
    assert_eq!(world.operation(operation.0).state(), OperationState::Failed);
}

#[test]
fn a_replacement_is_aborted_immediately_if_a_peer_stops() {
    let (mut world, _, operation) = replacing();
    let (peer, row) = server(&world, 1);
    world.silent.insert(row.host);
    outages::report(&mut world, peer, |seen| (seen.running, seen.ready) = (false, false));
    world.run_for(Millis::seconds(2));
    assert_eq!(world.operation(operation.0).state(), OperationState::Failed);
}

#[test]
fn a_stopped_server_returns_to_service_if_another_host_fails() {
    let (mut world, old, operation) = replacing();
    let other = number_of(&server(&world, 1).1.host);
    world.down(other);
    world.run_for(Millis::seconds(10));
    let row = &world.state.members[&old];
    assert!(
        row.shut_out.is_none() && row.seen().is_some_and(|seen| seen.running),
        "it is still stopped or fenced"
    );
    assert_eq!(world.operation(operation.0).state(), OperationState::Failed);

    // If the host was only unreachable, no server has been lost.
    world.up(other, "boot-2");
    world.run_for(Millis::seconds(60));
    assert!(all_ready(&world.state));
    assert_eq!((server(&world, 2).0, refusing(&world.state, old)), (old, 0));
}

#[test]
fn of_two_lost_servers_only_the_first_replacement_needs_confirmation() {
    let mut world = servers(5, 7);
    let lost = [1, 2].map(|slot| server(&world, slot));
    lost.iter().for_each(|(_, row)| world.down(number_of(&row.host)));
    let refusal = |confirm_lost| {
        crate::reconcile::replace_refusal(&world.state, &name("files"), 1, confirm_lost, world.now)
    };
    let why = refusal(false).unwrap();
    assert!(why.text().contains("--confirm-lost") && why.has(Signal::HostUnavailable), "{why}");
    assert_eq!(refusal(true), None);
    let kind = OperationKind::Replace { slot: 1, confirm_lost: true };
    let reply = world.must(CommandKind::StartOperation { service: name("files"), kind, seen: None });
    assert_eq!(world.await_end(reply.operation.unwrap().0), OperationState::Done);
    assert_ne!(server(&world, 1).0, lost[0].0);
    assert_eq!(refusing(&world.state, lost[0].0), 4, "the old one is refused should it return after all");
    assert_eq!(server(&world, 2).0, lost[1].0);
    world.run_for(PATIENCE);
    let replaced = |s: &State| s.members_of(&name("files")).get(&2).is_some_and(|(id, _)| *id != lost[1].0);
    world.run_until("the other one is replaced, too", replaced);
}

#[test]
fn a_lost_server_is_replaced_while_what_is_declared_waits_for_an_operator() {
    let mut world = files();
    let declare = Procedure {
        name: "declare".to_owned(),
        why: String::new(),
        can_wait: true,
        arguments: BTreeMap::new(),
    };
    let kind = OperationKind::Procedure(declare);
    let id = world
        .must(CommandKind::StartOperation { service: name("files"), kind, seen: None })
        .operation
        .unwrap();
    // The servers have rejected every attempt to apply the declared users.
    let refused = ("users".to_owned(), TaskOutcome::Failed { why: "no such policy".to_owned() });
    let progress = ProcedureProgress { asked: None, answers: vec![refused; 10] };
    let turn = Turn { state: &world.state, id, operation: &world.state.operations[&id], now: world.now };
    let service = name("files");
    let facts = crate::facts::service_facts(&world.state, &service, world.now).unwrap();
    let stuck = ProcedureStep::stuck(&facts, 1, test_reason("no such policy"));
    let advance = step_of(&turn, stuck, progress).unwrap();
    world.must(CommandKind::Advance(Box::new(advance)));
    world.run_for(Millis::seconds(60));
    assert!(world.operation(id.0).needs_operator.is_some(), "{:?}", world.operation(id.0));
    let (lost, row) = server(&world, 1);
    world.down(number_of(&row.host));
    given_up(&mut world, lost);
    assert_eq!(world.operation(id.0).state(), OperationState::Cancelled);
}
