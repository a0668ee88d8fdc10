//! Tests the CLI against fake coordinators over real TLS: exit codes, retries and leader hints.
#![allow(clippy::unwrap_used, reason = "tests")]

mod drill_reports;
mod fake;
mod output;

use clap::Parser as _;
use fake::{World, name, plan_reply};
use muster_cli::args::Cli;
use muster_cli::exit::Exit;
use muster_model::ids::{HostId, LogIndex, OperationId, Revision};
use muster_model::reason::Reason;
use muster_model::time::Timestamp;
use muster_model::view::{
    ChangeView, CoordinatorDetail, CoordinatorView, Diagnostic, EventView, Health, HealthWord, HostView,
    Liveness, OperationState, OperationView, PlanView, PlatformView, Scheduling, ServiceView,
};
use muster_proto::control::PlanReply;
use serde_json::{Value, json};
use tonic::Status;

const SPEC: &str = "muster: 1\nplatform: shop\nservices:\n  web:\n    kind: app\n    image: demo:1\n";

fn plan() -> PlanView {
    let what = "service web".to_owned();
    PlanView {
        affected: Default::default(),
        index: LogIndex(811),
        changes: vec![ChangeView { mark: "+".to_owned(), what, from: None, to: None }],
        placement: vec!["web/1 on h1".to_owned()],
        survivability: Vec::new(),
        warnings: Vec::new(),
        refusals: Vec::new(),
        companions: Vec::new(),
        sections: Vec::new(),
    }
}

/// A refusal located at the line `services:`.
fn refusal(message: &str, help: &str) -> Diagnostic {
    let (message, help) = (message.to_owned(), help.to_owned());
    Diagnostic { line: 3, column: 1, path: "services".to_owned(), message, help }
}

fn status(at: u64, word: HealthWord, operations: Vec<OperationView>) -> PlatformView {
    let reasons = if word == HealthWord::Healthy { vec![] } else { vec![Reason::untyped("web/1 starts")] };
    PlatformView {
        platform: name("shop"),
        index: LogIndex(820),
        at: Timestamp(at),
        coordinators: Vec::new(),
        hosts: Vec::new(),
        services: vec![ServiceView {
            standby: Default::default(),
            details: Vec::new(),
            name: name("web"),
            kind: name("app"),
            version: None,
            owner: None,
            revision: Revision(1),
            health: Health { word, reasons },
            creating: false,
            stopped: false,
            job: None,
            backup: None,
            per_host: None,
            pending: None,
            members: Vec::new(),
            promises: Vec::new(),
            operation: None,
            endpoints: Default::default(),
        }],
        operations,
        backup: None,
        drills: Vec::new(),
        problems: Vec::new(),
        updates: Vec::new(),
        entry_points: Vec::new(),
        stale: None,
        notices: Vec::new(),
        advice: None,
    }
}

fn operation(kind: &str, state: OperationState, step: &str) -> OperationView {
    OperationView {
        id: OperationId(9),
        kind: kind.to_owned(),
        service: name("web"),
        state,
        step: step.to_owned(),
        code: String::new(),
        data: Default::default(),
        signals: Vec::new(),
        remedy: None,
        started: Timestamp(0),
        ended: None,
        log: vec![(Timestamp(1_000), format!("begins {step}"))],
        result: None,
        failure: None,
    }
}

/// A platform whose only host is not this machine.
fn one_host(scheduling: Scheduling, rests: bool, run: &str) -> PlatformView {
    let host = HostView {
        former_name: None,
        id: HostId::new("0123456789abcdef").unwrap(),
        name: name("h-far"),
        address: "192.0.2.1".to_owned(),
        zone: String::new(),
        labels: Default::default(),
        liveness: Liveness::Ready,
        since: Timestamp(0),
        scheduling,
        rests,
        run: run.to_owned(),
        facts: Default::default(),
        members: 0,
        conditions: Vec::new(),
        disk: None,
    };
    PlatformView { hosts: vec![host], ..status(0, HealthWord::Healthy, vec![]) }
}

fn coordinators(endpoints: &[String]) -> Vec<CoordinatorView> {
    let one = |endpoint: &String| {
        let endpoint = endpoint.clone();
        CoordinatorView { id: 1, endpoint, leader: false, voter: true, reachable: None }
    };
    endpoints.iter().map(one).collect()
}

async fn ready_to_apply() -> (World, String) {
    let world = World::new(1, 1).await;
    world.script().plan = Some(plan_reply(&plan(), 0));
    world.script().status = [
        status(0, HealthWord::Down, vec![operation("update", OperationState::Running, "starts web/1")]),
        status(1_000, HealthWord::Healthy, vec![]),
        status(4_000, HealthWord::Healthy, vec![]),
    ]
    .into();
    let file = world.file("shop.yaml", SPEC);
    (world, file)
}

#[tokio::test]
async fn the_exit_code_of_plan_shows_whether_there_are_changes() {
    let (world, file) = ready_to_apply().await;
    let (exit, out, _) = world.run(&["plan", &file]).await;
    assert_eq!(exit, Exit::Changes);
    assert_eq!(world.with_closed_stdout(&["plan", &file]).await, Exit::Changes, "as for `| head`");
    assert!(
        out.contains("  +  service web\n") && out.contains(&format!("muster apply {file} --at 811")),
        "{out}"
    );

    world.script().plan = Some(plan_reply(&PlanView { changes: vec![], ..plan() }, 0));
    assert_eq!(world.run(&["plan", &file]).await.0, Exit::Ok);

    let refusals = vec![refusal("pg-main is missing", "muster service remove pg-main --keep-data")];
    world.script().plan = Some(plan_reply(&PlanView { refusals, ..plan() }, 0));
    let (exit, _, err) = world.run(&["plan", &file]).await;
    assert_eq!(exit, Exit::Refused);
    assert!(
        err.starts_with("refused: pg-main is missing\n") && err.contains(&format!("{file}:3:1\n")),
        "{err}"
    );
    assert!(
        err.contains("3 | services:") && err.contains("help: muster service remove pg-main --keep-data"),
        "{err}"
    );
    assert!(err.contains("1 refusal, nothing was changed"), "{err}");

    let diagnostics = json!([{"line": 6, "column": 5, "path": "services.web.image", "message": "no such image", "help": "load it"}]);
    let reply = PlanReply { diagnostics: diagnostics.to_string().into(), ..PlanReply::default() };
    world.script().plan = Some(reply);
    let (exit, _, err) = world.run(&["plan", &file]).await;
    assert_eq!(exit, Exit::Error);
    assert!(err.contains("error: no such image") && err.contains(":6:5\n") && err.contains("^^^^^"), "{err}");
}

#[tokio::test]
async fn apply_needs_a_confirmation_flag_without_a_terminal() {
    let (world, file) = ready_to_apply().await;
    let (exit, _, err) = world.run(&["apply", &file]).await;
    assert_eq!(exit, Exit::Usage);
    assert!(err.contains("--at INDEX"), "{err}");
    assert!(world.script().changes.is_empty());
}

#[tokio::test]
async fn apply_waits_until_all_is_healthy_and_shows_what_happens() {
    let (world, file) = ready_to_apply().await;
    let event = |index, about: &str| EventView {
        index: LogIndex(index),
        at: Timestamp(0),
        about: about.to_owned(),
        text: "placed".to_owned(),
        code: String::new(),
        signals: Vec::new(),
    };
    world.script().events = vec![event(700, "web/1"), event(815, "web/1"), event(816, "other/1")];
    let (exit, out, err) = world.run(&["apply", &file, "--at", "811", "--verbose"]).await;
    assert_eq!((exit, out.contains("All services are healthy")), (Exit::Ok, true), "{out}{err}");
    assert_eq!(err.matches("web/1  placed").count(), 1, "{err}");
    assert!(!err.contains("other/1") && err.contains("starts web/1"), "{err}");
    let changes = world.script().changes.clone();
    assert_eq!(changes.len(), 1);
    assert_eq!(changes[0].0, format!("apply at 811: {SPEC}"));
}

#[tokio::test]
async fn a_call_that_is_repeated_has_the_same_serial_and_the_next_one_another() {
    let (world, file) = ready_to_apply().await;
    world.script().apply = [Err(Status::unavailable("no leader")), Ok(plan_reply(&plan(), 813))].into();
    let (exit, ..) = world.run(&["apply", &file, "--yes", "--detach"]).await;
    assert_eq!(exit, Exit::Ok);
    let changes = world.script().changes.clone();
    assert_eq!(changes.len(), 2);
    assert_eq!(changes[0], changes[1]);
    assert_eq!(changes[0].1.len(), 32);
}

#[tokio::test]
async fn a_concurrent_change_or_a_refusal_stops_an_apply() {
    let (world, file) = ready_to_apply().await;
    world.script().apply = [Err(Status::aborted("the spec: 811 813"))].into();
    let (exit, _, err) = world.run(&["apply", &file, "--at", "811"]).await;
    assert_eq!(exit, Exit::Error);
    assert!(err.contains("the platform has changed since the plan; run `muster plan` again"), "{err}");

    let refusals = vec![refusal("pg-main is missing", "say what becomes of pg-main")];
    world.script().apply = [Ok(plan_reply(&PlanView { refusals, ..plan() }, 0))].into();
    let (exit, _, err) = world.run(&["apply", &file, "--at", "811"]).await;
    assert_eq!((exit, err.contains("say what becomes of pg-main")), (Exit::Refused, true), "{err}");
}

#[tokio::test]
async fn an_apply_ends_with_4_when_its_operation_pauses_fails_or_time_is_up() {
    let (world, file) = ready_to_apply().await;
    let mut paused = operation("update", OperationState::NeedsOperator, "web/1 is not ready after 5m");
    paused.remedy = Some("muster service rollback web".to_owned());
    world.script().status = [status(0, HealthWord::Degraded, vec![paused])].into();
    let (exit, _, err) = world.run(&["apply", &file, "--yes"]).await;
    assert_eq!(exit, Exit::Paused);
    assert!(err.contains("not ready after 5m") && err.contains("hint: muster service rollback web"), "{err}");

    world.script().status = [status(0, HealthWord::Down, vec![])].into();
    let (exit, _, err) = world.run(&["apply", &file, "--yes", "--timeout", "1s"]).await;
    assert_eq!((exit, err.contains("web is down: web/1 starts")), (Exit::Paused, true), "{err}");
    let (exit, out, _) = world.run(&["apply", &file, "--yes", "--timeout", "1s", "-o", "json"]).await;
    let said: Value = serde_json::from_str(&out).unwrap();
    assert_eq!((exit, &said["index"], &said["reached"]), (Exit::Paused, &json!(813), &json!(false)));
}

#[tokio::test]
async fn an_apply_can_unblock_a_paused_operation() {
    let (world, file) = ready_to_apply().await;
    let paused = operation("update", OperationState::NeedsOperator, "web/1 is not ready after 5m");
    world.script().operations = vec![paused.clone()];
    world.script().status.push_front(status(0, HealthWord::Degraded, vec![paused.clone()]));
    let (exit, _, err) = world.run(&["apply", &file, "--yes"]).await;
    assert_eq!(exit, Exit::Ok, "{err}");

    let waits = |at| status(at, HealthWord::Degraded, vec![paused.clone()]);
    world.script().status = [waits(0), waits(11_000)].into();
    let (exit, _, err) = world.run(&["apply", &file, "--yes"]).await;
    assert_eq!((exit, err.contains("not ready after 5m")), (Exit::Paused, true), "nobody goes on: {err}");
}

#[tokio::test]
async fn an_update_to_the_current_image_resumes_a_cancelled_one() {
    let world = World::new(1, 1).await;
    world.script().operation = [operation("update", OperationState::Done, "every member is new")].into();
    assert_eq!(world.run(&["service", "update", "web", "--image", "demo:same", "-y"]).await.0, Exit::Ok);
    assert_eq!(world.run(&["service", "update", "web", "-y"]).await.0, Exit::Ok);
    let changes: Vec<String> = world.script().changes.iter().map(|change| change.0.clone()).collect();
    assert_eq!(changes, ["update web  demo:same", "update web  ", "update web  "]);
}

#[tokio::test]
async fn a_rolled_back_update_is_not_a_success() {
    let (world, file) = ready_to_apply().await;
    let old = OperationView {
        id: OperationId(3),
        ended: Some(Timestamp(1)),
        ..operation("update", OperationState::Failed, "long ago")
    };
    world.script().operations = vec![old];
    assert_eq!(world.run(&["apply", &file, "--yes"]).await.0, Exit::Ok);

    let (world, file) = ready_to_apply().await;
    let script = world.script.clone();
    let words = ["apply", &file, "--yes"];
    let applying = world.run(&words);
    let meanwhile = async {
        // An operation that ended before the spec was submitted would be ignored.
        let submitted = async {
            while script.lock().unwrap().changes.is_empty() {
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(60), submitted).await.unwrap();
        script.lock().unwrap().operations = vec![OperationView {
            ended: Some(Timestamp(1)),
            ..operation("update", OperationState::RolledBack, "web/1 never became ready")
        }];
    };
    let ((exit, _, err), ()) = tokio::join!(applying, meanwhile);
    assert_eq!((exit, err.contains("rolled back: web/1 never became ready")), (Exit::Paused, true), "{err}");
}

#[tokio::test]
async fn logs_come_from_the_leader_also_if_the_context_does_not_know_it() {
    for known in [3, 1] {
        let world = World::new(3, known).await;
        let leader = world.addresses[2].clone();
        world.script().leader = Some(leader.clone());
        world.script().coordinators = world.addresses.clone();
        let (exit, out, err) = world.run(&["logs", "web/1"]).await;
        assert_eq!((exit, out.as_str()), (Exit::Ok, "hello\n"), "{err}");
        assert_eq!(world.script().logs_from, [world.addresses[0].clone(), leader]);
    }
}

/// The fake sends no header, like a 0.1 coordinator.
#[tokio::test]
async fn logs_are_not_shown_if_the_coordinator_ignored_the_selection() {
    let world = World::new(1, 1).await;
    for flag in ["--stored", "--since=1h", "--member=m4"] {
        let (exit, out, err) = world.run(&["logs", "web/1", flag]).await;
        assert_eq!((exit, out.as_str()), (Exit::Error, ""));
        assert!(err.contains("muster upgrade"), "{err}");
    }
}

#[tokio::test]
async fn a_context_learns_the_other_coordinators_and_outlives_the_first() {
    let world = World::new(2, 1).await;
    let mut view = status(0, HealthWord::Healthy, vec![]);
    view.coordinators = coordinators(&world.addresses);
    world.script().status = [view].into();
    world.script().coordinators = world.addresses.clone();
    assert_eq!(world.run(&["status"]).await.0, Exit::Ok);
    let stored = muster_runtime::context::Context::load(&world.context).unwrap();
    assert_eq!((stored.endpoints, stored.pins.len()), (world.addresses.clone(), 2));
    assert_eq!(world.run(&["status"]).await.0, Exit::Ok);
    assert_eq!(world.script().renewals, 1, "learned once is enough");
}

#[tokio::test]
async fn tunnels_stay_in_the_context_and_lead_to_the_leader() {
    let world = World::new(2, 2).await;
    let (tunnels, named) = (world.addresses.clone(), ["127.0.0.1:1".to_owned(), "127.0.0.1:2".to_owned()]);
    world.script().leader = Some(tunnels[1].clone());
    world.script().leader_named = Some(named[1].clone());
    world.script().coordinators = named.to_vec();
    let view = PlatformView { coordinators: coordinators(&named), ..status(0, HealthWord::Healthy, vec![]) };
    world.script().status = [view].into();
    // Before and after the context has stored the advertised addresses.
    for _ in 0..2 {
        let (exit, out, err) = world.run(&["logs", "web/1"]).await;
        assert_eq!((exit, out.as_str()), (Exit::Ok, "hello\n"), "{err}");
        assert_eq!(world.run(&["status"]).await.0, Exit::Ok);
    }
    let stored = muster_runtime::context::Context::load(&world.context).unwrap();
    assert_eq!(stored.endpoints, [&tunnels[..], &named].concat());
}

#[tokio::test]
async fn a_context_that_cannot_be_written_asks_for_no_certificate_but_still_finds_the_leader() {
    let mut world = World::new(2, 1).await;
    // The name of a temporary file beside this one is too long, so even root cannot write it.
    let stuck = world.context.with_file_name("c".repeat(240));
    std::fs::rename(&world.context, &stuck).unwrap();
    world.context = stuck;
    let mut view = status(0, HealthWord::Healthy, vec![]);
    view.coordinators = coordinators(&world.addresses);
    world.script().status = [view].into();
    world.script().coordinators = world.addresses.clone();
    let (exit, _, err) = world.run(&["status"]).await;
    assert_eq!((exit, world.script().renewals), (Exit::Ok, 0), "{err}");
    assert_eq!(err.matches("cannot be written").count(), 1, "{err}");
    let leader = world.addresses[1].clone();
    world.script().leader = Some(leader);
    assert_eq!(world.run(&["logs", "web/1"]).await.1, "hello\n");
    assert_eq!(world.script().renewals, 0, "a coordinator gives only some in an hour");
}

#[tokio::test]
async fn unreachable_coordinators_exit_with_6_and_the_reasons() {
    let world = World::new(1, 1).await;
    let mut context = muster_runtime::context::Context::load(&world.context).unwrap();
    context.endpoints = vec!["127.0.0.1:1".to_owned(), "127.0.0.1:2".to_owned()];
    context.store(&world.context).unwrap();
    let (exit, _, err) = world.run(&["status"]).await;
    assert_eq!(exit, Exit::Unreachable);
    assert!(err.contains("127.0.0.1:1: ") && err.contains("127.0.0.1:2: ") && err.contains("hint:"), "{err}");
}

#[tokio::test]
async fn a_partitioned_coordinator_is_skipped() {
    let world = World::new(2, 2).await;
    world.script().status = [status(0, HealthWord::Healthy, vec![])].into();
    world.script().partitioned = Some(world.addresses[0].clone());
    let (exit, _, err) = world.run(&["coordinator", "ls"]).await;
    assert_eq!((exit, err.contains("no quorum")), (Exit::Ok, false), "{err}");
    // An expired certificate is renewed by another coordinator.
    world.expire();
    let (exit, _, err) = world.run(&["status"]).await;
    assert_eq!((exit, world.script().renewals), (Exit::Ok, 1), "{err}");
}

#[tokio::test]
async fn a_ca_mismatch_is_not_reported_as_a_lost_quorum() {
    let (world, other) = (World::new(1, 1).await, World::new(1, 1).await);
    let mut context = muster_runtime::context::Context::load(&other.context).unwrap();
    context.endpoints = world.addresses.clone();
    context.store(&other.context).unwrap();
    let (exit, _, err) = other.run(&["status"]).await;
    assert_eq!(exit, Exit::Unreachable);
    assert!(err.contains("admin issue") && !err.contains("majority"), "{err}");
}

#[tokio::test]
async fn a_rotation_that_ends_between_hello_and_answer_leaves_no_former_ca_in_the_context() {
    for words in [&["ca"][..], &["ca", "show"]] {
        let world = World::new(1, 1).await;
        world.rotating();
        let (exit, _, err) = world.run(words).await;
        assert_eq!(exit, Exit::Ok, "{err}");
        let trusted = muster_runtime::context::Context::load(&world.context).unwrap().ca_pem;
        assert_eq!(trusted.matches("BEGIN CERTIFICATE").count(), 1, "{words:?}");
    }
}

#[tokio::test]
async fn a_cordoned_host_stays_cordoned_after_a_reboot() {
    let world = World::new(1, 1).await;
    // The host is healthy, then in maintenance, then rebooted.
    let mut views = vec![one_host(Scheduling::Cordoned, false, "1"); 5];
    views.extend(vec![one_host(Scheduling::Maintenance, true, "1"); 2]);
    views.push(one_host(Scheduling::Maintenance, true, "2"));
    world.script().status = views.into();
    let (exit, _, err) = world.run(&["host", "reboot", "h-far", "--command", "true", "-y"]).await;
    assert_eq!(exit, Exit::Ok, "{err}");
    let requested: Vec<String> = world.script().changes.iter().map(|change| change.0.clone()).collect();
    assert_eq!(requested, ["h-far maintenance", "h-far cordoned"]);
}

#[tokio::test]
async fn a_host_can_be_selected_by_id() {
    let world = World::new(1, 1).await;
    world.script().status = [one_host(Scheduling::Open, false, "1")].into();
    let id = "0123456789abcdef";
    for words in [&["host", "cordon", id][..], &["host", "maintenance", id, "--detach", "-y"]] {
        let (exit, _, err) = world.run(words).await;
        assert_eq!(exit, Exit::Ok, "{err}");
    }
    let requested: Vec<String> = world.script().changes.iter().map(|change| change.0.clone()).collect();
    assert_eq!(requested, ["h-far cordoned", "h-far maintenance"]);
}

fn far_coordinator(voter: bool) -> CoordinatorDetail {
    CoordinatorDetail {
        id: 3,
        name: Some(name("far")),
        endpoint: "192.0.2.1:7400".to_owned(),
        host: None,
        leader: false,
        voter,
        reachable: true,
        matched: None,
        lag: None,
        version: None,
    }
}

#[tokio::test]
async fn non_voters_have_the_same_label_in_every_list() {
    let world = World::new(1, 1).await;
    world.script().group = vec![far_coordinator(false)];
    let mut view = status(0, HealthWord::Healthy, vec![]);
    view.coordinators = coordinators(&["192.0.2.1:7400".to_owned()]);
    view.coordinators[0].voter = false;
    world.script().status = [view].into();
    for words in [&["coordinator", "ls"][..], &["status"]] {
        let (_, out, err) = world.run(words).await;
        assert!(out.contains("non-voting"), "{words:?}: {out}{err}");
    }
}

#[tokio::test]
async fn the_coordinator_of_a_removed_host_is_named_and_removed_by_its_endpoint() {
    let world = World::new(1, 1).await;
    let there = coordinators(&["192.0.2.1:7400".to_owned()]);
    let view = PlatformView { coordinators: there, ..one_host(Scheduling::Open, false, "1") };
    world.script().status = [view].into();
    let (exit, _, err) = world.run(&["host", "remove", "h-far", "-y"]).await;
    assert_eq!(exit, Exit::Ok, "{err}");
    assert!(err.contains("`muster coordinator remove 192.0.2.1:7400`"), "{err}");

    world.script().group = vec![far_coordinator(true)];
    let (exit, _, err) = world.run(&["coordinator", "remove", "192.0.2.1:7400", "-y"]).await;
    assert_eq!(exit, Exit::Ok, "{err}");
    let requested: Vec<String> = world.script().changes.iter().map(|change| change.0.clone()).collect();
    assert_eq!(requested, ["remove host h-far", "remove coordinator 3"]);
}

#[tokio::test]
async fn adopting_a_service_needs_no_confirmation() {
    let world = World::new(1, 1).await;
    let (exit, out, err) = world.run(&["service", "adopt", "files"]).await;
    assert_eq!(exit, Exit::Ok, "{err}");
    assert!(out.contains("adopted files"), "{out}");
    assert!(err.contains("`muster secret rotate files/user-app`"), "{err}");
    assert_eq!(world.script().changes[0].0, "adopt files");
}

#[tokio::test]
async fn scale_prints_the_spec_change_even_if_the_wait_fails() {
    let world = World::new(1, 1).await;
    let paused = operation("update", OperationState::NeedsOperator, "web/3 is not ready after 5m");
    world.script().status = [status(0, HealthWord::Degraded, vec![paused])].into();
    let (exit, out, err) = world.run(&["service", "scale", "web", "3", "-y"]).await;
    assert_eq!(exit, Exit::Paused, "{err}");
    assert!(out.starts_with("web is scaling to 3 members. Update your spec file ("), "{out}");
}

#[tokio::test]
async fn a_service_verb_starts_its_operation_and_watches_it() {
    let world = World::new(1, 1).await;
    world.script().operation = [
        operation("switchover", OperationState::Running, "moves the lead"),
        operation("switchover", OperationState::Done, "web/2 leads"),
    ]
    .into();
    let words = ["service", "switchover", "web", "--to", "2"];
    let (exit, ..) = world.run(&words).await;
    assert_eq!((exit, world.script().changes.len()), (Exit::Usage, 0));
    let (exit, out, err) = world.run(&[&words[..], &["--yes"]].concat()).await;
    assert_eq!((exit, out.as_str()), (Exit::Ok, "switchover 9 of web: done\n"), "{err}");
    assert!(err.contains("begins moves the lead"), "{err}");
    assert_eq!(world.script().changes[0].0, "switchover web web/2 ");
}

#[tokio::test]
async fn a_refused_replacement_and_a_mistyped_service_get_hints() {
    let world = World::new(1, 1).await;
    let why = "web/2 is not replaced: web/1 on h1 is not ready";
    world.script().refusal = Some(Status::failed_precondition(why));
    let (exit, _, err) = world.run(&["service", "replace", "web/2", "-y"]).await;
    assert_eq!(exit, Exit::Refused, "{err}");
    assert!(err.starts_with(&format!("error: {why}\n")) && err.contains("`muster explain web`"), "{err}");

    world.script().refusal = Some(Status::not_found("there is no service `wbe`"));
    world.script().status = [status(0, HealthWord::Healthy, vec![])].into();
    let (exit, _, err) = world.run(&["service", "replace", "wbe/2", "-y"]).await;
    assert_eq!((exit, err.contains("did you mean `web`?")), (Exit::Error, true), "{err}");
}

#[tokio::test]
async fn continue_sends_the_prompt_that_was_confirmed() {
    let world = World::new(1, 1).await;
    let question = operation("update", OperationState::NeedsOperator, "web/1 does not start");
    world.script().operation = [question].into();
    let (exit, _, err) = world.run(&["op", "continue", "9"]).await;
    assert_eq!(exit, Exit::Ok, "{err}");
    assert_eq!(world.script().changes[0].0, "continue 9 web/1 does not start");
}

#[tokio::test]
async fn a_drill_injects_reports_and_undoes_its_fault() {
    let world = World::new(1, 1).await;
    let result = json!({"drill": "kill-host", "host": "h2", "rto_ms": 700, "lost": 3, "missed": ["3 acknowledged rows are lost"],
        "passed": false, "failure": null});
    let ended = OperationView {
        result: Some(result),
        ..operation("drill", OperationState::Failed, "a threshold was missed")
    };
    world.script().operation = [
        operation("drill", OperationState::Running, "waiting for the fault: cut power of host h2"),
        operation("drill", OperationState::Running, "the fault is done; observes"),
        ended,
    ]
    .into();
    let drill = world.file("d.yaml", "drill: 1\nname: kill-host\nservice: pg-main\nfault: kill-host\n");
    let trace = world.file("trace", "");
    let (fault, undo) = (format!("echo off {{host}} >> {trace}"), format!("echo on {{host}} >> {trace}"));
    let words = ["drill", "run", &drill, "--service", "web", "-y", "-o", "json"];
    let words = [&words[..], &["--fault-command", &fault, "--undo-command", &undo]].concat();
    let (exit, out, err) = world.run(&words).await;
    assert_eq!(exit, Exit::Missed, "{err}");
    assert_eq!(serde_json::from_str::<Value>(&out).unwrap()["rto_ms"], 700);
    assert_eq!(std::fs::read_to_string(&trace).unwrap(), "off h2\non h2\n");
    let changes: Vec<String> = world.script().changes.iter().map(|change| change.0.clone()).collect();
    assert!(changes[0].starts_with("drill web  drill: 1\n") && changes[0].contains("\nservice: web\n"));
    assert!(changes[0].contains("\nby: outside\n"), "the one with the command is the hand");
    assert_eq!(changes[1], "fault-done 9");
}

#[tokio::test]
async fn a_coordinator_of_0_1_is_named_as_the_cause_when_a_tunnel_or_a_format_is_missing() {
    let world = World::new(1, 1).await;
    for command in [&["tunnel", "pg-main"][..], &["conn", "pg-main", "--format", "url"]] {
        let (exit, out, err) = world.run(command).await;
        assert_eq!((exit, out.as_str()), (Exit::Error, ""), "{err}");
        assert!(err.contains("the coordinator is too old"), "{err}");
    }
}

#[tokio::test]
async fn exec_forwards_output_and_failure() {
    let world = World::new(1, 1).await;
    let (exit, out, err) = world.run(&["exec", "web/2", "--", "ls", "-l"]).await;
    assert_eq!((exit, out.as_str()), (Exit::Error, "web/2 ls -l\n"), "{err}");
    assert!(err.starts_with("careful\n") && err.contains("exit code 3"), "{err}");
    let (exit, out, err) = world.run_with_input("yes\nno\n", &["exec", "-i", "web/2", "--", "cat"]).await;
    assert_eq!((exit, out.as_str()), (Exit::Error, "web/2 cat\nyes\nno\n"), "{err}");
    assert_eq!(world.run(&["exec", "--exit-code", "web/2", "ls"]).await.0, Exit::Program(3));
    let nothing = Cli::try_parse_from(["muster", "exec", "web/2"]).unwrap_err();
    assert_eq!(nothing.kind(), clap::error::ErrorKind::MissingRequiredArgument);
}

#[tokio::test]
async fn operators_are_listed_and_revocation_needs_confirmation() {
    let world = World::new(1, 1).await;
    let (exit, out, _) = world.run(&["operator", "ls"]).await;
    assert_eq!(exit, Exit::Ok);
    assert!(
        out.contains("ada") && out.contains("valid until 2100-01-01") && out.contains("revoked: stolen"),
        "{out}"
    );
    let words = ["operator", "revoke", "ada", "--why", "left"];
    assert_eq!(world.run(&words).await.0, Exit::Usage, "nobody can be asked");
    let (exit, out, _) = world.run(&[&words[..], &["--yes"]].concat()).await;
    assert_eq!((exit, out.as_str()), (Exit::Ok, "revoked 1 key of ada\n"));
    let (_, out, _) = world.run(&["operator", "revoke", "eve", "-y"]).await;
    assert_eq!(out, "eve was already revoked\n");
    assert_eq!(world.run(&["host", "revoke", "h1", "-y"]).await.1, "revoked 1 key of h1\n");
    let there = world.file("there.json", "");
    let (exit, _, err) = world.run(&["operator", "add", "bob", "--role", "viewer", "--out", &there]).await;
    assert!(exit == Exit::Error && err.contains("already exists"), "{err}");
}

#[tokio::test]
async fn images_are_listed_by_host_and_a_silent_host_is_not_an_empty_one() {
    let world = World::new(1, 1).await;
    let (exit, out, err) = world.run(&["image", "ls"]).await;
    assert_eq!(exit, Exit::Ok, "{err}");
    assert!(out.contains("h1     app:1") && out.contains("3 MiB   yes"), "{out}");
    assert!(out.contains("h2     unknown"), "{out}");
}

#[tokio::test]
async fn a_mistyped_host_is_reported_before_an_archive_is_read() {
    let world = World::new(1, 1).await;
    world.script().status = [one_host(Scheduling::Open, false, "1")].into();
    let (exit, _, err) = world.run(&["image", "push", "/nowhere/app.tar", "--host", "h-fra"]).await;
    assert_eq!(exit, Exit::Error, "{err}");
    assert!(err.contains("no host `h-fra`") && err.contains("did you mean `h-far`?"), "{err}");
}

#[tokio::test]
async fn json_has_the_keys_of_the_contract() {
    let world = World::new(1, 1).await;
    world.script().status = [status(0, HealthWord::Healthy, vec![])].into();
    let json = async |words: &[&str]| {
        let (exit, out, err) = world.run(&[words, &["-o", "json"]].concat()).await;
        assert_eq!(exit, Exit::Ok, "{err}");
        serde_json::from_str::<Value>(&out).unwrap()
    };
    let token = json(&["token", "host"]).await;
    assert_eq!(token["token"], "mt1.h.a.b");
    assert!(token["command"].as_str().unwrap().contains("--coordinator 10.0.0.2:7400"));
    assert_eq!(token["then"], "systemctl enable --now muster-mesh muster-agent");
    assert_eq!(json(&["conn", "pg-main"]).await, json!({"write": ["postgresql://a", "postgresql://b"]}));
    assert_eq!(json(&["status"]).await["services"][0]["health"]["word"], "healthy");
    assert!(json(&["host", "ls"]).await.as_array().unwrap().is_empty());
    assert!(json(&["op", "ls"]).await.as_array().unwrap().is_empty());
    assert!(json(&["ca"]).await["pem"].as_str().unwrap().starts_with("-----BEGIN CERTIFICATE"));
    let removed = json(&["service", "remove", "web", "--keep-data", "--detach", "-y"]).await;
    assert_eq!(removed, json!({"service": "web", "removed": false}));
    let prepared = json(&["host", "maintenance", "h1", "--detach", "-y"]).await;
    assert_eq!(prepared, json!({"host": "h1", "rests": false}));
    for words in [&["status", "wbe"], &["metrics", "wbe"]] {
        let (exit, _, err) = world.run(words).await;
        assert_eq!((exit, err.contains("did you mean `web`?")), (Exit::Error, true), "{err}");
    }
    world.script().status = [one_host(Scheduling::Open, false, "1")].into();
    let shown = json(&["host", "show", "h-far"]).await;
    assert_eq!([&shown["name"], &shown["placed"]], [&json!("h-far"), &json!([])]);
}
