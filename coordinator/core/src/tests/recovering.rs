//! After a recovery: additive-only plans, inventories, and IDs that are never reused.

use std::collections::BTreeSet;

use muster_model::backup::{RecoveryDrill, RecoveryOrigin};
use muster_model::ids::{BootId, Generation, LogIndex, MemberId, Revision, Slot};
use muster_model::observed::{ContainerState, EngineStatus, MemberStatus, Report};
use muster_model::time::Timestamp;
use muster_property::committed;

use super::outages::fixture;
use super::*;
use crate::observe::reports::from_report;
use crate::recovery::incarnation::{Beginning, begin};
use crate::state::format::{decode_command, decode_state, encode_command, encode_state};
use crate::state::platform_backup::PlatformBackupChange;

pub fn status(member: u64, slot: &str) -> MemberStatus {
    MemberStatus {
        member: MemberId(member),
        slot: slot.parse::<Slot>().unwrap(),
        revision: Revision(1),
        container_hash: String::new(),
        state: ContainerState::Running { since: Timestamp(1) },
        restarts: 0,
        restarts_done: 0,
        releases: 0,
        system_id: None,
        refused: None,
        successor: None,
        finished: None,
        hint: None,
        failures: Vec::new(),
        probes: Vec::new(),
    }
}

pub fn report(world: &World, generation: Generation, members: Vec<MemberStatus>) -> Report {
    let host = &world.state.hosts[&host_id(1)];
    Report {
        copies: Default::default(),
        disk: None,
        boot: BootId("boot-1".to_owned()),
        generation,
        engine: EngineStatus { answering: true, since: host.engine.1, version: String::new() },
        facts: HostFacts::clone(&host.facts),
        members,
        answers: Vec::new(),
        conditions: Vec::new(),
        images: None,
        links: None,
    }
}

pub fn inventories(world: &World, report: &Report) -> Vec<Option<Vec<String>>> {
    let commands = from_report(&world.state, &host_id(1), report).into_iter();
    let found = commands.filter_map(|command| match command.what {
        CommandKind::HostInventory { found, .. } => Some(found),
        _ => None,
    });
    found.collect()
}

#[test]
fn nothing_is_stopped_or_placed_until_the_inventory_is_known() {
    let mut world = World::new(1);
    let app = |name: &str| serde_json::json!({ name: { "kind": "app", "image": "a:1" } });
    world.apply_spec(&spec(app("a")));
    for _ in 0..6 {
        world.lead();
        world.agents();
    }
    let (old, known) = (plan::published(&world.state, &host_id(1)).unwrap(), world.state.next_member);
    let (id, _) = world.state.members_of(&name("a")).into_values().next().unwrap();
    let last = world.state.index;
    let (key, how) = ("own".to_owned(), "recovered".to_owned());
    let index = LogIndex(last.0 + 9);
    let beginning = Beginning { node: 7, key, incarnation: 2, index, at: world.now, how };
    assert!(begin(&mut world.state, &beginning, &BTreeSet::new()));
    assert!(world.state.next_member > known && world.state.index == LogIndex(last.0 + 9));
    assert!(world.state.audit.entries.back().unwrap().action.contains("incarnation 2"));
    for _ in 0..8 {
        world.lead();
    }
    let plan = plan::published(&world.state, &host_id(1)).unwrap();
    assert!(plan.additive_only && plan.generation > old.generation && plan.members == old.members);

    // A report under a plan of the previous incarnation is ignored.
    let hash = world.state.members[&id].rendering.as_ref().unwrap().container_hash.clone();
    let mine = || MemberStatus { container_hash: hash.clone(), ..status(id.0, "a/1") };
    assert_eq!(inventories(&world, &report(&world, old.generation, vec![mine()])), []);
    // The snapshot predates an update. A complete plan would re-create the newer container, whether it runs or has crashed.
    let told = format!("a/1 (member {id}, of another revision)");
    for state in [ContainerState::Running { since: Timestamp(1) }, ContainerState::Stopped { code: None }] {
        let newer = MemberStatus { container_hash: "newer".to_owned(), state, ..status(id.0, "a/1") };
        let updated = report(&world, plan.generation, vec![newer]);
        assert_eq!(inventories(&world, &updated), [Some(vec![told.clone()])]);
    }
    // The host has rebooted, and its agent has not inspected the container yet.
    let unsure = MemberStatus { state: ContainerState::Unknown, ..status(id.0, "a/1") };
    assert_eq!(inventories(&world, &report(&world, plan.generation, vec![unsure])), []);
    // A member that the state does not know.
    let found = report(&world, plan.generation, vec![mine(), status(900, "web/1")]);
    let told = vec!["web/1 (member 900)".to_owned()];
    assert_eq!(inventories(&world, &found), [Some(told.clone())]);
    world.must(CommandKind::HostInventory { host: host_id(1), found: Some(told) });
    assert_eq!(inventories(&world, &found), []);
    world.apply_spec(&spec(serde_json::json!({
        "a": { "kind": "app", "image": "a:1" }, "b": { "kind": "app", "image": "a:1" }
    })));
    for _ in 0..8 {
        world.lead();
    }
    assert!(world.state.members_of(&name("b")).is_empty());
    assert!(plan::published(&world.state, &host_id(1)).unwrap().additive_only);

    // The unknown member is gone, or an operator retires it.
    let clean = report(&world, plan.generation, vec![mine()]);
    assert_eq!(inventories(&world, &clean), [None]);
    world.must(CommandKind::HostInventory { host: host_id(1), found: None });
    for _ in 0..8 {
        world.lead();
    }
    assert!(!plan::published(&world.state, &host_id(1)).unwrap().additive_only);
    let (new, _) = world.state.members_of(&name("b")).into_values().next().unwrap();
    assert!(new.0 > known.0 + 900, "{new} may be in use on a host");
}

#[test]
fn of_members_that_a_host_invents_only_some_go_into_the_log() {
    let mut world = World::new(1);
    world.state.hosts.get_mut(&host_id(1)).unwrap().inventory = Some(Vec::new());
    let incarnation = world.state.platform.as_ref().unwrap().incarnation;
    let invented = (900..9_000).map(|number| status(number, "web/1")).collect();
    let found = inventories(&world, &report(&world, Generation { incarnation, counter: 0 }, invented));
    let named = found[0].as_ref().unwrap().len();
    assert!((1..=100).contains(&named), "{named}");
}

#[test]
fn the_records_of_a_recovery_drill_are_read_whole() {
    let drill =
        RecoveryDrill { at: Timestamp(1), duration_ms: Millis(2), snapshot: "3".to_owned(), failure: None };
    let mut state = World::new(1).state;
    let row = &mut state.platform_backup;
    row.failed_drill = Some(RecoveryDrill { failure: Some("damaged".to_owned()), ..drill.clone() });
    row.recovered = Some(RecoveryOrigin { drill: true, ..RecoveryOrigin::default() });
    row.passed_drill = Some(drill.clone());
    let bytes = committed(&fixture("state-6-drill.json"), || encode_state(&state));
    assert_eq!(decode_state(&bytes).unwrap().platform_backup, state.platform_backup);

    let command =
        Command::internal(CommandKind::PlatformBackup(Box::new(PlatformBackupChange::Drilled(drill))));
    let entry = committed(&fixture("command-6-drill.json"), || encode_command(&command));
    assert_eq!(decode_command(&entry).unwrap().what, command.what);
}
