//! Reasons across versions: what 0.1 stored, what a group with coordinators of 0.1 is sent, and the typed form.
//!
//! The texts of 0.1 in this file are stored data and must not be reworded.

use std::path::Path;

use muster_model::observed::{ContainerState, MemberStatus, Refusal};
use muster_property::committed;
use serde_json::{Value, json};

use super::next_steps::{RESTART, next, seen, start, web};
use super::recovering::{report, status};
use super::*;
use crate::model::drill::DrillStep;
use crate::model::procedure::Procedure;
use crate::observe::reports::from_report;
use crate::state::OperationKind;
use crate::state::command::Verb;
use crate::state::format::{REASONS_FORMAT, decode_state, encode_command, encode_state};

const REPLACE: OperationKind = OperationKind::Replace { slot: 1, confirm_lost: false };
/// The hint of a failed step of operation 1 in 0.1.
const RETRY: &str = "`muster op continue 1` tries again, `muster op cancel 1` leaves it as it is";

/// Pauses operation 1 in the form that 0.1 stored.
fn pause_as_0_1(world: &mut World, reason: &str, remedy: &str) {
    let mut stored = json!(world.operation(1));
    stored["status"] = json!(reason);
    stored["needs_operator"] = json!({ "reason": reason, "remedy": remedy });
    world.state.operations.insert(OperationId(1), serde_json::from_value(stored).unwrap());
}

fn resumes(world: &World) -> bool {
    next(world).is_some_and(|next| next.needs_operator.is_none())
}

fn procedure(name: &str) -> OperationKind {
    let (name, why, arguments) = (name.to_owned(), String::new(), BTreeMap::new());
    OperationKind::Procedure(Procedure { name, why, can_wait: false, arguments })
}

#[test]
fn a_pause_of_0_1_resumes_automatically_only_if_it_did_in_0_1() {
    let update = OperationKind::Update;
    for (kind, settling, reason, expected) in [
        (&update, false, "web/1 on vps-1: host is down", true),
        (&update, false, "web/1 on vps-1: host is in maintenance", true),
        (&update, true, "waits for web/1 on vps-1: its host is down", true),
        (&update, true, "waits for web/1 on vps-1: it is not ready", false),
        (&RESTART, false, "web/2 is not stopped: another member leads: does not hold", true),
        (&RESTART, true, "web/1 is not stopped: another member leads: does not hold", true),
        (&RESTART, false, "refused: another member leads: does not hold (5 tries)", false),
        (&REPLACE, false, "web/1 is not taken away: another member leads: does not hold (5 tries)", true),
        (&REPLACE, false, "whether web/1 may be taken away was not told (5 tries)", false),
        (
            &update,
            false,
            "demo/web:2 was tried first, no member is touched: image missing; goes on by itself once that is mended",
            true,
        ),
        (&update, false, "members are being rendered", false),
    ] {
        let mut world = web(2);
        let id = start(&mut world, "web", kind.clone());
        if settling {
            let (member, _) = world.state.members_of(&name("web"))[&1];
            world.state.operations.get_mut(&id).unwrap().step = Step::Settle { member, good_since: None };
        }
        pause_as_0_1(&mut world, reason, RETRY);
        assert_eq!(resumes(&world), expected, "{reason}");
    }
}

#[test]
fn a_pause_of_0_1_lasts_as_long_as_its_host_is_down() {
    let mut world = web(2);
    start(&mut world, "web", OperationKind::Update);
    world.down(1);
    pause_as_0_1(&mut world, "web/1 on vps-1: host is down", RETRY);
    assert!(!resumes(&world));
    world.up(1, "boot-1");
    assert_eq!(world.await_end(1), OperationState::Done);
}

#[test]
fn a_question_of_0_1_keeps_waiting_for_confirmation_and_a_timeout_does_not() {
    let mut world = World::new(0);
    world.apply_spec(&spec(json!({ "shop": { "kind": "mariadb" } })));
    let id = start(&mut world, "shop", procedure("cold-start"));
    pause_as_0_1(
        &mut world,
        "the volumes belong to another cluster than before: slot 1 on vps-1",
        "put the right volumes back; to continue is your word that 7301 is the true one; \
         `muster op continue 1` is that word, `muster op cancel 1` leaves it",
    );
    let asked = world.operation(1).needs_operator.clone().unwrap();
    assert_eq!(asked.signal(id), Some(Signal::NeedsConfirmation));
    world.run_for(Millis::seconds(60));
    assert_eq!(world.operation(1).needs_operator, Some(asked));

    pause_as_0_1(&mut world, "waits until the members have stopped", RETRY);
    let question =
        next(&world).and_then(|next| next.needs_operator).expect("the kind's question replaces it");
    assert!(question.reason.is_typed(), "{question:?}");
}

#[test]
fn a_timeout_of_0_1_is_still_a_failed_step_after_its_reason_is_refreshed() {
    let mut world = World::with_postgres();
    let id = start(&mut world, "pg-main-etcd", procedure("defragment"));
    let behind = seen(&mut world, "pg-main-etcd/2");
    (behind.ready, behind.caught_up, behind.detail) = (false, false, "starting".to_owned());
    let host = world.state.host_name(&world.state.members_of(&name("pg-main-etcd"))[&2].1.host);
    pause_as_0_1(&mut world, &format!("pg-main-etcd/2 on {host}: not running"), RETRY);
    let asked = next(&world).and_then(|next| next.needs_operator).expect("it stays paused");
    assert_eq!((asked.reason.code(), asked.signal(id)), ("member-not-ready", Some(Signal::StepFailed)));
}

#[test]
fn a_lost_volume_that_0_1_observed_counts_as_lost_data() {
    let mut world = web(1);
    for (detail, lost) in [("volume lost: an empty directory", true), ("image missing: demo/web:1", false)] {
        let mut stored = json!(Observed::default());
        stored["detail"] = json!(detail);
        *seen(&mut world, "web/1") = serde_json::from_value(stored).unwrap();
        assert_eq!(world.state.members_of(&name("web"))[&1].1.has_lost_data(), lost, "{detail}");
    }
}

/// Nothing is proposed any more, once what is under way has finished.
fn assert_quiet(world: &mut World) {
    world.run_for(Millis::seconds(10));
    let index = world.state.index;
    (0..4).for_each(|_| world.round());
    assert_eq!(world.state.index, index, "{:?}", world.downgraded.as_ref().and_then(|log| log.last()));
}

/// The encoded commands of one variant, after checking that 0.1 can read their reasons.
fn sent(world: &World, variant: &str) -> Vec<Value> {
    let decoded = |command| serde_json::from_slice::<Value>(&encode_command(command)).unwrap();
    let commands = world.downgraded.iter().flatten().map(decoded);
    let found: Vec<Value> = commands.filter_map(|command| command["what"].get(variant).cloned()).collect();
    for command in &found {
        let reasons = ["/status", "/note", "/needs_operator/reason", "/drill/failure", "/result/failure"];
        for value in reasons.into_iter().filter_map(|pointer| command.pointer(pointer)) {
            assert!(value.is_string() || value.is_null(), "{command}");
        }
        let text = command.to_string();
        assert!(!text.contains(r#""signal":"#) && !text.contains(r#""flags":"#), "{text}");
    }
    found
}

/// Starts an update while a replica's host is down, and runs until it pauses. Returns that host's number.
fn pause_on_a_lost_host(world: &mut World) -> usize {
    let leader = &world.state.members[&world.leaders[&name("pg-main")]].host;
    let lost = (1..=3).find(|number| host_id(*number) != *leader).unwrap();
    world.down(lost);
    world.apply_spec(&spec(json!({ "pg-main": { "kind": "postgres", "image": "muster/postgres:15-next" } })));
    world.run_until("paused", |state| state.operations.values().any(|op| op.needs_operator.is_some()));
    lost
}

#[test]
fn in_format_2_an_update_pauses_on_a_lost_host_and_resumes() {
    let mut world = World::with_postgres();
    world.downgraded = Some(Vec::new());
    let lost = pause_on_a_lost_host(&mut world);
    let (id, _) = world.state.holder(&name("pg-main")).unwrap();
    assert_quiet(&mut world);
    let advances = sent(&world, "advance");
    let asked = &advances.last().unwrap()["needs_operator"];
    assert!(asked["reason"].as_str().unwrap().ends_with("host is down"), "{asked}");
    assert!(asked["remedy"].as_str().unwrap().starts_with(&RETRY.replace('1', &id.to_string())), "{asked}");
    assert!(advances.len() < 10, "a wait is proposed once: {advances:?}");

    world.up(lost, "boot-1");
    assert_eq!(world.await_end(id.0), OperationState::Done);
    world.run_until("all are updated", all_ready);
    assert_quiet(&mut world);
    assert!(sent(&world, "advance").len() > advances.len() && !sent(&world, "observe").is_empty());
}

#[test]
fn in_format_2_a_failed_guard_has_the_phrase_of_0_1_and_resumes() {
    for (kind, phrase) in [
        (OperationKind::Restart { slot: Some(2) }, "does not hold"),
        (OperationKind::Replace { slot: 2, confirm_lost: false }, "is not taken away"),
    ] {
        let mut world = World::with_postgres();
        world.join(4);
        (world.downgraded, world.refusing) = (Some(Vec::new()), true);
        let id = start(&mut world, "pg-main", kind);
        world.run_until("paused", |state| state.operations[&id].needs_operator.is_some());
        let asked = sent(&world, "advance").pop().unwrap()["needs_operator"].take();
        assert!(asked["reason"].as_str().unwrap().ends_with(phrase), "{asked}");
        assert_quiet(&mut world);
        world.refusing = false;
        assert_eq!(world.await_end(id.0), OperationState::Done);
    }
}

#[test]
fn in_format_2_a_lost_volume_is_proposed_once_with_the_phrase_of_0_1() {
    let mut world = web(1);
    world.downgraded = Some(Vec::new());
    let (member, _) = world.state.members_of(&name("web"))[&1];
    let why = Refusal::VolumeLost { found: "an empty directory".to_owned() };
    let lost = MemberStatus { state: ContainerState::Refused { why }, ..status(member.0, "web/1") };
    let report = report(&world, generation(world.state.hosts[&host_id(1)].plan_counter), vec![lost]);
    for command in from_report(&world.state, &host_id(1), &report) {
        world.command(&command).unwrap();
    }
    assert_eq!(from_report(&world.state, &host_id(1), &report), []);
    assert!(world.state.members[&member].has_lost_data());
    let observed = sent(&world, "observe").pop().unwrap();
    assert!(observed["members"][0][1]["detail"].as_str().unwrap().starts_with("volume lost"), "{observed}");
}

fn start_host_drill(world: &mut World, until: DrillStep) -> OperationId {
    let file =
        json!({ "drill": 1, "name": "test", "service": "pg-main", "fault": "kill-host", "by": "outside" });
    let id = start(world, "pg-main", OperationKind::Drill(Box::new(serde_json::from_value(file).unwrap())));
    world.run_until("the step", |state| state.operations[&id].step == Step::Drill(until));
    id
}

#[test]
fn a_drill_names_the_host_to_power_off_in_both_formats() {
    for downgraded in [None, Some(Vec::new())] {
        let mut world = World::with_postgres();
        world.downgraded = downgraded;
        let id = start_host_drill(&mut world, DrillStep::AwaitFault);
        assert_quiet(&mut world);
        let drill = world.operation(id.0);
        let host = world.state.host_name(drill.drill.as_ref().unwrap().target_host.as_ref().unwrap());
        assert_eq!(drill.status.signals(), [Signal::AwaitsFault]);
        match sent(&world, "advance").pop() {
            Some(last) => {
                let request = format!("cut the power of host {host} now");
                assert!(last["status"].as_str().unwrap().starts_with(&request), "{last}");
            }
            None => assert_eq!(drill.status.data()["host"], host),
        }
        world.must(CommandKind::SteerOperation { operation: id, verb: Verb::FaultDone });
        assert_eq!(world.await_end(id.0), OperationState::Done);
        let report = world.operation(id.0).result.as_ref().unwrap();
        assert!(report["failure"].is_null() && report.get("code").is_none(), "{report}");
    }
}

#[test]
fn the_report_of_a_refused_drill_has_its_text_code_and_signal_in_both_formats() {
    for (downgraded, code) in [(None, "drill-refused"), (Some(Vec::new()), "untyped")] {
        let mut world = World::with_postgres();
        world.downgraded = downgraded;
        let id = start_host_drill(&mut world, DrillStep::WarmUp);
        world.state.hosts.get_mut(&host_id(3)).unwrap().engine.0 = false;
        assert_eq!(world.await_end(id.0), OperationState::Failed);
        let drill = world.operation(id.0);
        let report = drill.result.as_ref().unwrap();
        assert!(drill.status.has(Signal::DrillRefused));
        assert!(report["failure"].as_str().unwrap().starts_with("refused"), "{report}");
        assert_eq!((&report["code"], &report["signals"]), (&json!(code), &json!(["drill-refused"])));
        assert_eq!(sent(&world, "advance").is_empty(), world.downgraded.is_none());
    }
}

#[test]
fn typed_reasons_of_format_3_are_read_and_written_without_loss() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/reasons-3.json");
    let bytes = committed(&file, || {
        let mut world = World::with_postgres();
        world.must(CommandKind::RaiseFormat { to: REASONS_FORMAT });
        pause_on_a_lost_host(&mut world);
        seen(&mut world, "pg-main/3").flag(MemberFlag::NotStreaming);
        encode_state(&world.state)
    });
    let state = decode_state(&bytes).unwrap();
    assert!(state.format == REASONS_FORMAT && encode_state(&state) == bytes);
    let (id, operation) = state.holder(&name("pg-main")).unwrap();
    let asked = operation.needs_operator.as_ref().unwrap();
    assert!(asked.reason.is_typed() && asked.reason.has(Signal::HostUnavailable), "{asked:?}");
    assert_eq!(asked.signal(id), Some(Signal::StepFailed));
    assert!(state.events.iter().any(|event| !["", "untyped"].contains(&event.code.as_str())));
    let replica = state.members_of(&name("pg-main"))[&3].1.observed.as_ref().unwrap();
    assert_eq!(replica.flags, Some([MemberFlag::NotStreaming].into()));
}
