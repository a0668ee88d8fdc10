//! The event history: each event is recorded once, and retention is limited.

use muster_model::observed::{Condition, ENGINE_NOT_ANSWERING};

use super::*;
use crate::observe::reports::from_report;
use crate::state::EVENTS_KEPT;

/// Applies a command, and returns the events that it adds.
fn events_of(world: &mut World, what: CommandKind) -> Vec<String> {
    let before = world.state.events.len();
    world.must(what);
    world.state.events.iter().skip(before).map(|event| event.text.clone()).collect()
}

#[test]
fn once_it_is_full_its_oldest_line_goes_for_each_new_one() {
    let mut world = World::new(0);
    let kept = |world: &World| (world.state.events.len(), world.state.events[0].index);
    for _ in 1..EVENTS_KEPT {
        world.must(CommandKind::ReleaseBrake);
    }
    assert_eq!(kept(&world), (EVENTS_KEPT, LogIndex(1)));
    world.must(CommandKind::ReleaseBrake);
    assert_eq!(kept(&world), (EVENTS_KEPT, LogIndex(2)));
}

#[test]
fn an_agent_restart_is_distinguished_from_resumed_heartbeats() {
    let mut world = World::new(1);
    for (boot, text) in [("boot-1", "up: heartbeat resumed"), ("boot-2", "up: agent started")] {
        world.down(1);
        let boot = Some(BootId(boot.to_owned()));
        let up = CommandKind::HostLiveness { host: host_id(1), liveness: Liveness::Up, boot };
        assert_eq!(events_of(&mut world, up), [text]);
    }
}

#[test]
fn each_docker_change_and_host_condition_is_recorded_once() {
    let mut world = World::new(1);
    let complaint = |code: &str| Condition { code: code.to_owned(), text: "look there".to_owned() };
    let (full, slow) = (complaint("disk-full"), complaint("disk-slow"));
    let steps = [
        (true, vec![], vec![]),
        (false, vec![full.clone()], vec!["Docker is not responding", "disk-full: look there"]),
        (false, vec![full.clone(), slow.clone()], vec!["disk-slow: look there"]),
        (true, vec![slow], vec!["Docker is responding"]),
        (true, vec![full], vec!["disk-full: look there"]),
    ];
    for (answers, conditions, lines) in steps {
        let facts = CommandKind::HostFacts {
            host: host_id(1),
            boot: BootId("boot-1".to_owned()),
            facts: Arc::default(),
            engine: (answers, world.now),
            conditions,
        };
        assert_eq!(events_of(&mut world, facts), lines);
    }
}

#[test]
fn docker_is_not_reported_as_failed_before_a_request_has_failed() {
    let mut world = World::new(1);
    let mut report = super::recovering::report(&world, Generation::default(), Vec::new());
    let failed = Condition { code: ENGINE_NOT_ANSWERING.to_owned(), text: "timeout".to_owned() };
    for (answering, conditions, responds) in
        [(true, vec![], true), (false, vec![], true), (false, vec![failed], false), (false, vec![], false)]
    {
        (report.engine.answering, report.conditions) = (answering, conditions);
        for command in from_report(&world.state, &host_id(1), &report) {
            world.must(command.what);
        }
        assert_eq!(world.state.hosts[&host_id(1)].engine.0, responds, "{:?}", report.conditions);
    }
}

#[test]
fn each_significant_member_change_is_recorded_once() {
    let mut world = World::with_postgres();
    let (member, row) = world.state.members_of(&name("pg-main"))[&1];
    let host = row.host.clone();
    let runs = Observed { running: true, started_at: Some(Timestamp(1)), ..Observed::default() };
    let restarted = Observed { started_at: Some(Timestamp(2)), ..runs.clone() };
    let role = Some("leader".to_owned());
    let leads = Observed { role, ready: true, writes: Some(true), ..restarted.clone() };
    let stuck = Observed { writes: Some(false), ..leads.clone() };
    let busy = Observed { detail: "busy".to_owned(), ..stuck.clone() };
    let follows = Observed { role: Some("replica".to_owned()), releases: 1, ..busy.clone() };
    let counted_anew = Observed { releases: 0, ..follows.clone() };
    let stopped = Observed { stopped: true, ..Observed::default() };
    let steps = [
        (None, vec![]),
        (Some(Observed::default()), vec![]),
        (None, vec![]),
        (Some(runs.clone()), vec!["running"]),
        (Some(restarted), vec!["running"]),
        (Some(leads), vec!["role leader, ready"]),
        (Some(stuck), vec!["write check fails"]),
        (Some(busy), vec![]),
        (Some(follows), vec!["released the primary role, role replica"]),
        (Some(counted_anew), vec![]),
        (Some(stopped), vec!["stopped, not ready"]),
        (Some(runs), vec!["running"]),
        (Some(Observed::default()), vec!["not running"]),
    ];
    for (seen, lines) in steps {
        let case = format!("{seen:?}");
        let report = CommandKind::Observe(Observation {
            host: host.clone(),
            boot: BootId("boot-1".to_owned()),
            generation: generation(1),
            members: vec![(member, seen)],
            gone: Vec::new(),
            answers: Vec::new(),
        });
        assert_eq!(events_of(&mut world, report), lines, "{case}");
    }
}
