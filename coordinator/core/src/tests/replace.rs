//! Replacements that an operator requests, and the rule that services do not lose their redundancy at the same time.

use muster_model::view::{OperationState, Scheduling};

use super::families::found;
use super::next_steps::{next, seen, web};
use super::*;
use crate::reconcile::{replace_refusal, rests};
use crate::state::command::{Act, Verb};
use crate::state::{OperationKind, Phase};

fn replace(world: &mut World, service: &str, slot: u32, confirm_lost: bool) -> u64 {
    let kind = OperationKind::Replace { slot, confirm_lost };
    let reply = world.must(CommandKind::StartOperation { service: name(service), kind, seen: None });
    reply.operation.unwrap().0
}

fn host_of(world: &World, service: &str, slot: u32) -> HostId {
    world.state.members_of(&name(service))[&slot].1.host.clone()
}

#[test]
fn a_member_is_replaced_on_another_host_and_its_old_one_is_retired() {
    let mut world = World::with_postgres();
    world.join(4);
    let old = world.state.members_of(&name("pg-main"))[&2].0;
    let id = replace(&mut world, "pg-main", 2, false);
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_eq!(host_of(&world, "pg-main", 2), host_id(4));
    let (new, row) = world.state.members_of(&name("pg-main"))[&2];
    assert!(new != old && row.joins_existing);
    world.run_until("the old one is gone", |state| !state.members.contains_key(&old));
    assert!(all_ready(&world.state));
}

/// A three-member Galera cluster, with the slot and ID of a member that is not the writer.
fn galera(hosts: usize) -> (World, u32, MemberId) {
    let mut world = World::new(hosts);
    world.apply_spec(&spec(serde_json::json!({ "shop": { "kind": "mariadb" } })));
    world.run_until("ready", |s| s.members_of(&name("shop")).len() == 3 && all_ready(s));
    world.run_for(Millis::seconds(5));
    let leader = world.leaders[&name("shop")];
    let members = world.state.members_of(&name("shop"));
    let (slot, old) =
        members.iter().map(|(slot, (id, _))| (*slot, *id)).find(|(_, id)| *id != leader).unwrap();
    (world, slot, old)
}

#[test]
fn a_member_of_galera_runs_on_until_the_new_one_and_all_others_serve() {
    let (mut world, slot, old) = galera(4);
    let id = replace(&mut world, "shop", slot, false);
    world.run_until("both", |s| s.members_of(&name("shop")).get(&slot).is_some_and(|(new, _)| *new != old));
    assert_eq!(world.state.members[&old].phase, Phase::Outgoing);
    world.run_for(Millis::seconds(2));
    let address = world.state.members[&old].addresses[0].address.to_string();
    let proxies = world.state.members_of(&name("shop-proxy"));
    let text = format!("{:?}", proxies.values().next().unwrap().1.rendering);
    assert!(text.contains(&address), "clients write there while nobody else can take it over");
    let other =
        world.state.members_of(&name("shop")).into_values().find(|(_, m)| m.slot.index != slot).unwrap();
    let away = (1..=4).find(|number| host_id(*number) == other.1.host).unwrap();
    world.down(away);
    world.run_for(Millis::seconds(20));
    assert!(world.state.members[&old].is_planned(), "another one is away");
    assert!(
        world.operation(id).status.text().contains("waiting for all members to catch up"),
        "{}",
        world.operation(id).status
    );
    world.up(away, "boot-2");
    assert_eq!(world.await_end(id), OperationState::Done);
    world.run_until("the old one is gone", |s| !s.members.contains_key(&old) && all_ready(s));
}

#[test]
fn a_member_of_galera_runs_on_only_if_it_serves() {
    let (mut world, slot, old) = galera(4);
    replace(&mut world, "shop", slot, false);
    let relieved = next(&world).expect("there is room for the new one");
    assert_eq!(relieved.acts, [(name("shop"), vec![Act::Relieve { member: old }])]);
    assert_eq!(relieved.todo, Some(Vec::new()), "nobody is to be taken away any more");
    seen(&mut world, &format!("shop/{slot}")).ready = false;
    let acts = next(&world).expect("it takes nothing with it").acts;
    assert!(matches!(acts[0].1[..], [Act::Retire { member, .. }] if member == old), "{acts:?}");
}

#[test]
fn without_a_fourth_host_a_member_of_galera_leaves_first() {
    let (mut world, slot, old) = galera(3);
    let id = replace(&mut world, "shop", slot, false);
    assert_eq!(world.await_end(id), OperationState::Done);
    assert!(!world.state.members.contains_key(&old));
    assert!(world.operation(id).log.iter().any(|(_, line)| line.starts_with("removing ")));
}

#[test]
fn removing_a_service_also_removes_its_outgoing_members() {
    let (mut world, slot, old) = galera(4);
    let operation = OperationId(replace(&mut world, "shop", slot, false));
    world.run_until("both", |s| s.members_of(&name("shop")).get(&slot).is_some_and(|(new, _)| *new != old));
    world.must(CommandKind::SteerOperation { operation, verb: Verb::Cancel });
    world.run_until("cancelled", |s| s.operations[&operation].outcome.is_some());
    world.must(CommandKind::RemoveService { service: name("shop"), destroy: false });
    world.run_until("gone", |s| s.members.is_empty() && s.services.is_empty());
}

#[test]
fn an_etcd_member_is_replaced_by_being_taken_off_the_list_and_put_on_it_again() {
    let mut world = World::with_postgres();
    world.join(4);
    let id = replace(&mut world, "pg-main-etcd", 2, false);
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_eq!(host_of(&world, "pg-main-etcd", 2), host_id(4));
    let log: Vec<&str> = world.operation(id).log.iter().map(|(_, line)| line.as_str()).collect();
    let at = |text: &str| {
        log.iter().position(|line| line.contains(text)).unwrap_or_else(|| panic!("{text}: {log:#?}"))
    };
    assert!(at("from the member list") < at("as a learner") && at("as a learner") < at("to a voting member"));
    assert_eq!(world.locks.names().len(), 3);
}

#[test]
fn without_another_host_it_comes_back_on_its_own_one() {
    let mut world = World::with_postgres();
    let before = (host_of(&world, "pg-main", 3), world.state.members_of(&name("pg-main"))[&3].0);
    let id = replace(&mut world, "pg-main", 3, false);
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_eq!(host_of(&world, "pg-main", 3), before.0);
    assert_ne!(world.state.members_of(&name("pg-main"))[&3].0, before.1);
}

#[test]
fn a_leader_gives_its_role_away_first() {
    let mut world = World::with_postgres();
    world.join(4);
    let leader = world.leaders[&name("pg-main")];
    let slot = world.state.members[&leader].slot.index;
    let id = replace(&mut world, "pg-main", slot, false);
    assert_eq!(world.await_end(id), OperationState::Done);
    let log = &world.operation(id).log;
    let at = |text: &str| log.iter().position(|(_, line)| line.contains(text)).unwrap();
    assert!(at("switchover to") < at("removing pg-main/"), "{log:?}");
}

#[test]
fn a_lost_hosts_member_is_replaced_before_its_time() {
    let mut world = World::with_postgres();
    world.join(4);
    let leader = world.leaders[&name("pg-main")];
    let members = world.state.members_of(&name("pg-main"));
    let (slot, lost) =
        members.iter().find(|(_, (id, _))| *id != leader).map(|(s, (_, m))| (*s, m.host.clone())).unwrap();
    world.down((1..=3).find(|n| host_id(*n) == lost).unwrap());
    world.run_for(Millis::seconds(10));
    assert_eq!(host_of(&world, "pg-main", slot), lost, "15 minutes are not over");
    let id = replace(&mut world, "pg-main", slot, false);
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_eq!(host_of(&world, "pg-main", slot), host_id(4));
}

#[test]
fn only_the_member_being_replaced_stays_fenced() {
    let mut world = web(2);
    replace(&mut world, "web", 1, false);
    let (service, now) = (name("web"), world.now);
    world.state.members.values_mut().for_each(|row| row.shut_out = Some(now));
    let (other, _) = world.state.members_of(&service)[&2];
    let seen = world.state.fence(&service);
    let let_in = CommandKind::Service { service, seen, acts: vec![Act::LetIn { member: other }] };
    assert_eq!(found(&world, "admit"), [Command::internal(let_in)]);
}

#[test]
fn a_lost_member_is_unfenced_once_another_is_lost_too() {
    let mut world = web(2);
    (3..=4).for_each(|number| world.join(number));
    let (lost, now) = (world.state.members_of(&name("web"))[&1].0, world.now);
    world.state.members.get_mut(lost).expect("it is placed").shut_out = Some(now);
    let lose = |world: &mut World, slot: u32| {
        let host = host_of(world, "web", slot);
        world.down((1..=2).find(|number| host_id(*number) == host).expect("it is one of the two"));
    };
    lose(&mut world, 1);
    assert!(found(&world, "admit").is_empty(), "it is given up");
    // Outside the window of the mass-failure hold.
    world.now = world.now.after(Millis::seconds(120));
    lose(&mut world, 2);
    assert_eq!(found(&world, "admit").len(), 1, "it might be needed");
}

#[test]
fn what_would_be_unsafe_is_refused_with_the_reason() {
    let mut world = World::with_postgres();
    world.join(4);
    let why = |world: &World, service: &str, slot: u32, lost: bool| {
        replace_refusal(&world.state, &name(service), slot, lost, world.now)
            .map(|why| why.to_string())
            .unwrap_or_default()
    };
    assert_eq!(why(&world, "pg-main", 2, false), "");
    assert!(why(&world, "pg-main", 9, false).contains("no member in slot 9"));
    let leader = world.leaders[&name("pg-main")];
    let members = world.state.members_of(&name("pg-main"));
    let others: Vec<u32> =
        members.iter().filter(|(_, (id, _))| *id != leader).map(|(slot, _)| *slot).collect();
    let lost = host_of(&world, "pg-main", others[0]);
    world.down((1..=3).find(|n| host_id(*n) == lost).unwrap());
    world.run_for(Millis::seconds(5));
    assert!(why(&world, "pg-main", others[1], false).contains("is not ready"), "another member is away");
}

#[test]
fn two_lost_members_do_not_block_each_others_replacement() {
    let mut world = World::with_postgres();
    (4..=6).for_each(|number| world.join(number));
    let leader = world.leaders[&name("pg-main")];
    let members = world.state.members_of(&name("pg-main"));
    let lost: Vec<(u32, HostId)> =
        members.iter().filter(|(_, (id, _))| *id != leader).map(|(s, (_, m))| (*s, m.host.clone())).collect();
    for (_, host) in &lost {
        world.down((1..=3).find(|number| host_id(*number) == *host).unwrap());
    }
    world.run_for(Millis::seconds(5));
    for (slot, _) in lost {
        assert_eq!(replace_refusal(&world.state, &name("pg-main"), slot, false, world.now), None);
    }
}

/// The agent may only be restarting while its member still runs as the last working replica.
#[test]
fn a_silent_host_is_no_reason_to_take_a_copy_away_while_another_one_does_not_serve() {
    let mut world = World::with_postgres();
    world.join(4);
    let leader = world.leaders[&name("pg-main")];
    let members = world.state.members_of(&name("pg-main"));
    let others: Vec<(u32, MemberId)> =
        members.iter().filter(|(_, (id, _))| *id != leader).map(|(slot, (id, _))| (*slot, *id)).collect();
    let silent = host_of(&world, "pg-main", others[0].0);
    world.state.members.get_mut(others[1].1).unwrap().observed.as_mut().unwrap().ready = false;
    world.down((1..=3).find(|number| host_id(*number) == silent).unwrap());
    let refusal = |lost| replace_refusal(&world.state, &name("pg-main"), others[0].0, lost, world.now);
    let why = refusal(false).unwrap();
    assert!(
        why.code() == "replace-peer-not-ready-host-lost" && why.text().contains("--confirm-lost"),
        "{why}"
    );
    assert_eq!(refusal(true), None, "nobody runs there");
}

#[test]
fn the_only_copy_is_replaced_only_if_its_host_is_confirmed_lost() {
    let mut world = World::new(2);
    let web = serde_json::json!({ "web": {
        "kind": "app", "image": "demo/web:1", "volumes": [{ "name": "data", "path": "/data" }] } });
    world.apply_spec(&spec(web));
    world.run_until("ready", |s| s.members.len() == 1 && all_ready(s));
    world.run_for(Millis::seconds(5));
    let refused = |world: &World, lost| {
        replace_refusal(&world.state, &name("web"), 1, lost, world.now)
            .map(|why| why.to_string())
            .unwrap_or_default()
    };
    assert!(refused(&world, true).contains("has the only copy"), "{}", refused(&world, true));
    let host = host_of(&world, "web", 1);
    let maintain = |world: &mut World, scheduling| {
        world.must(CommandKind::SetScheduling { host: host.clone(), scheduling, outage: true });
    };
    maintain(&mut world, Scheduling::Maintenance);
    world.run_until("at rest", |s| rests(s, &host));
    assert!(
        refused(&world, true).contains("has the only copy"),
        "its agent beats: {}",
        refused(&world, true)
    );
    assert!(refused(&world, false).contains("muster host uncordon"), "{}", refused(&world, false));
    maintain(&mut world, Scheduling::Open);
    world.run_until("as before", all_ready);
    world.down((1..=2).find(|n| host_id(*n) == host).unwrap());
    assert!(refused(&world, false).contains("--confirm-lost"), "{}", refused(&world, false));
    assert_eq!(refused(&world, true), "");
    let id = replace(&mut world, "web", 1, true);
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_ne!(host_of(&world, "web", 1), host);
}

#[test]
fn two_services_never_lose_their_last_spares_at_once() {
    let mut world = World::new(3);
    let app = |image: &str| serde_json::json!({ "kind": "app", "image": image, "replicas": 2 });
    world.apply_spec(&spec(serde_json::json!({ "a": app("demo/a:1"), "b": app("demo/b:1") })));
    world.run_until("ready", |s| s.members.len() == 4 && all_ready(s));
    world.run_for(Millis::seconds(5));
    world.apply_spec(&spec(serde_json::json!({ "a": app("demo/a:2"), "b": app("demo/b:2") })));
    let mut waited = false;
    world.run_until("both begin", |s| s.operations.len() == 2);
    while world.state.operations.values().any(|op| op.outcome.is_none()) {
        world.round();
        let away = |op: &&Operation| matches!(op.step, Step::Settle { .. }) && op.outcome.is_none();
        assert!(world.state.operations.values().filter(away).count() <= 1);
        waited |= world.state.operations.values().any(|op| op.status.code() == "redundancy-in-use");
    }
    assert!(waited);
    assert!(world.state.operations.values().all(|op| op.state() == OperationState::Done));
}

#[test]
fn a_new_member_that_never_served_takes_the_image_that_mends_it() {
    let mut world = World::new(3);
    let app =
        |image: &str| spec(serde_json::json!({ "web": { "kind": "app", "image": image, "replicas": 2 } }));
    world.apply_spec(&app("demo/web:1"));
    world.run_until("ready", |s| s.members.len() == 2 && all_ready(s));
    world.run_for(Millis::seconds(5));
    let id = replace(&mut world, "web", 1, false);
    world.run_until("retired", |s| !s.members_of(&name("web")).contains_key(&1));
    world.bad_image = "web:1".to_owned();
    world.run_for(Millis::seconds(30));
    assert!(world.operation(id).outcome.is_none(), "the image no longer works");
    world.apply_spec(&app("demo/web:2"));
    assert_eq!(world.await_end(id), OperationState::Done);
    world.run_until("both updated", |s| {
        let new =
            |m: &crate::state::Member| m.rendering.as_ref().is_some_and(|r| r.rendered.image.ends_with(":2"));
        all_ready(s) && s.members.values().all(new)
    });
}

#[test]
fn a_place_that_was_found_late_needs_no_operator() {
    let mut world = World::with_postgres();
    world.join(4);
    let id = OperationId(replace(&mut world, "pg-main", 2, false));
    world.run_until("taken away", |s| !s.members_of(&name("pg-main")).contains_key(&2));
    let schedule = |world: &mut World, scheduling| {
        for host in (1..=4).map(host_id) {
            world.must(CommandKind::SetScheduling { host, scheduling, outage: false });
        }
    };
    schedule(&mut world, Scheduling::Cordoned);
    world.run_until("paused", |s| s.operations[&id].needs_operator.is_some());
    let why = &world.operation(id.0).status;
    assert!(why.text().contains("waiting for a host for pg-main/2"), "{why}");
    schedule(&mut world, Scheduling::Open);
    assert_eq!(world.await_end(id.0), OperationState::Done);
}
