//! A stop is confirmed only by a report under a plan that contains the order.

use crate::reconcile::hosts::publish;
use muster_model::ids::LogIndex;
use muster_model::observed::{ContainerState, EngineStatus, MemberStatus, Refusal, Report};
use muster_model::view::HealthWord;

use super::*;
use crate::facts::service_facts;
use crate::kind::MemberFacts;
use crate::observe::reports::from_report;
use crate::state::command::Act;
use crate::status::explain;

const SERVICE: &str = "pg-main";

fn first(world: &World) -> MemberId {
    world.state.members_of(&name(SERVICE))[&1].0
}

fn fact(world: &World) -> MemberFacts {
    let service = name(SERVICE);
    service_facts(&world.state, &service, world.now).unwrap().members[0].clone()
}

fn act(world: &mut World, act: Act) {
    let what = CommandKind::Service { service: name(SERVICE), seen: LogIndex(u64::MAX), acts: vec![act] };
    world.must(what);
}

/// Publishes the plan of the member's host without running its agent. Returns the counter.
fn publish(world: &mut World) -> u64 {
    let host = world.state.members[&first(world)].host.clone();
    let of_host =
        |command: &Command| matches!(&command.what, CommandKind::PublishPlan { host: of, .. } if *of == host);
    let commands = publish::publish(&world.state);
    if let Some(command) = commands.into_iter().find(of_host) {
        world.must(command.what);
    }
    world.state.hosts[&host].plan_counter
}

/// Reports the member's state under the plan with this counter.
fn report(world: &mut World, counter: u64, state: ContainerState) {
    report_with(world, counter, state, |_| {});
}

fn report_with(world: &mut World, counter: u64, state: ContainerState, change: impl Fn(&mut MemberStatus)) {
    let member = first(world);
    let row = &world.state.members[&member];
    let host = row.host.clone();
    let there = !matches!(state, ContainerState::Absent | ContainerState::Refused { .. });
    let hash = row.rendering.as_ref().map(|r| r.container_hash.clone()).filter(|_| there).unwrap_or_default();
    let mut report = Report {
        copies: Default::default(),
        disk: None,
        boot: world.state.hosts[&host].boot.clone().unwrap(),
        generation: Generation { incarnation: 1, counter },
        engine: EngineStatus { answering: true, since: world.now, version: String::new() },
        facts: (*world.state.hosts[&host].facts).clone(),
        members: vec![MemberStatus {
            member,
            slot: row.slot.clone(),
            revision: Revision(1),
            container_hash: hash,
            state,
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
        }],
        answers: Vec::new(),
        conditions: Vec::new(),
        images: None,
        links: None,
    };
    change(&mut report.members[0]);
    for command in from_report(&world.state, &host, &report) {
        if let CommandKind::Observe(_) = command.what {
            world.must(command.what);
        }
    }
}

#[test]
fn what_was_seen_before_a_stop_was_ordered_does_not_confirm_it() {
    for state in [ContainerState::Stopped { code: Some(137) }, ContainerState::Absent] {
        let mut world = World::with_postgres();
        let member = first(&world);
        let before = publish(&mut world);
        report(&mut world, before, state.clone());
        assert!(!fact(&world).stopped, "its agent will start it again");
        act(&mut world, Act::Stop { member });
        assert!(!fact(&world).stopped, "{state:?} was seen before the order");
        let order = publish(&mut world);
        assert!(order > before);
        report(&mut world, before, state.clone());
        assert!(!fact(&world).stopped, "its agent does not know of the order yet");
        report(&mut world, order, state.clone());
        assert!(fact(&world).stopped, "{state:?} under the order");
        act(&mut world, Act::Start { member });
        let again = publish(&mut world);
        report(&mut world, again, state.clone());
        act(&mut world, Act::Stop { member });
        assert!(!fact(&world).stopped, "another order");
        // A start and a stop leave the plan's content unchanged.
        act(&mut world, Act::Start { member });
        act(&mut world, Act::Stop { member });
        let order = publish(&mut world);
        report(&mut world, order, state);
        assert!(fact(&world).stopped);
    }
}

#[test]
fn an_agent_that_does_not_know_yet_confirms_nothing() {
    let mut world = World::with_postgres();
    let member = first(&world);
    act(&mut world, Act::Stop { member });
    let order = publish(&mut world);
    report(&mut world, order, ContainerState::Unknown);
    assert!(!fact(&world).stopped);
    report(&mut world, order, ContainerState::Absent);
    assert!(fact(&world).stopped);
    // The host goes down and its agent restarts, which invalidates its earlier reports.
    let host = world.state.members[&member].host.clone();
    let boot = Some(BootId("another".to_owned()));
    world.must(CommandKind::HostLiveness { host: host.clone(), liveness: Liveness::Down, boot: None });
    assert!(!fact(&world).stopped);
    world.must(CommandKind::HostLiveness { host, liveness: Liveness::Up, boot });
    assert!(!fact(&world).stopped);
    report(&mut world, order, ContainerState::Absent);
    assert!(fact(&world).stopped);
}

#[test]
fn a_member_without_a_container_is_missing_only_if_its_agent_cannot_make_one() {
    let mut world = World::with_postgres();
    let counter = publish(&mut world);
    report(&mut world, counter, ContainerState::Absent);
    assert!(!fact(&world).missing, "it is about to make one");
    let why = Refusal::VolumeLost { found: "nothing".to_owned() };
    report(&mut world, counter, ContainerState::Refused { why });
    assert!(fact(&world).missing);
}

#[test]
fn a_member_is_kept_while_its_new_container_cannot_be_created() {
    let mut world = World::new(1);
    world.apply_spec(&spec(serde_json::json!({ SERVICE: { "kind": "app", "image": "demo/web:1" } })));
    world.run_until("ready", |state| state.members.len() == 1 && all_ready(state));
    let counter = publish(&mut world);
    let running = || ContainerState::Running { since: Timestamp(1) };
    let why = || Some(Refusal::ImageMissing { image: "muster/nowhere:1".to_owned(), detail: String::new() });
    report_with(&mut world, counter, running(), |status| status.successor = why());
    assert!(!fact(&world).kept, "what runs is what is asked for");
    report_with(&mut world, counter, running(), |status| status.container_hash = "older".to_owned());
    assert!(!fact(&world).kept, "it is about to be replaced");
    report_with(&mut world, counter, running(), |status| {
        (status.container_hash, status.successor) = ("older".to_owned(), why());
    });
    let fact = fact(&world);
    assert!(fact.kept && fact.seen.is_none() && !fact.missing);
}

#[test]
fn an_update_shows_why_a_container_cannot_be_created() {
    let app = |image: &str| spec(serde_json::json!({ SERVICE: { "kind": "app", "image": image } }));
    let mut world = World::new(1);
    world.apply_spec(&app("demo/web:1"));
    world.run_until("ready", |state| state.members.len() == 1 && all_ready(state));
    world.apply_spec(&app("demo/web:2"));
    world.run_until("re-creating", |state| state.operations.values().any(|op| op.awaited_member().is_some()));
    let counter = publish(&mut world);
    let why = Refusal::Setup { problem: "no such user".to_owned() };
    report(&mut world, counter, ContainerState::Refused { why });
    world.lead();
    let update = world.state.operations.values().next_back().unwrap();
    assert!(format!("{:?}", update.status).contains("no such user"), "{update:?}");
}

#[test]
fn status_and_explain_show_why_docker_refuses_a_container() {
    let refused = || Refusal::Engine { message: "range of CPUs is from 0.01 to 1.00".to_owned() };
    let mut world = World::new(1);
    world.apply_spec(&spec(serde_json::json!({ SERVICE: { "kind": "postgres", "mode": "single" } })));
    world.run_until("ready", |state| !state.members.is_empty() && all_ready(state));
    world.run_for(Millis::seconds(5));
    let counter = publish(&mut world);
    // Without a container, with one that does not start, with an older stopped one, and with an older running one.
    for (hash, runs) in [(Some(""), false), (None, false), (Some("older"), false), (Some("older"), true)] {
        let planned = world.state.members[&first(&world)].rendering.as_ref().unwrap().container_hash.clone();
        let state = match runs {
            true => ContainerState::Running { since: Timestamp(1) },
            false => ContainerState::Refused { why: refused() },
        };
        report_with(&mut world, counter, state, |status| {
            status.container_hash = hash.unwrap_or(&planned).to_owned();
            status.successor = runs.then(refused);
        });
        let health = world.shown(SERVICE).health;
        let explained = explain::named(&world.state, &name(SERVICE), world.now).unwrap();
        for text in [format!("{health:?}"), format!("{:?}", explained.sections)] {
            assert!(text.contains("Docker error: range of CPUs"), "{hash:?}, {runs}: {text}");
        }
        assert!(hash.is_some_and(|it| !it.is_empty()) || health.word == HealthWord::Down, "{health:?}");
    }
}
