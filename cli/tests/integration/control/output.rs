//! What commands print while they wait and when they fail, and that they decide by signals, not by wording.

use muster_model::reason::Signal;
use muster_proto::control::start_operation_request::Parameter;
use muster_runtime::error_code;

use super::*;

/// An operation of a coordinator that sends codes and signals.
fn run_with_input(kind: &str, state: OperationState, step: &str, signals: &[Signal]) -> OperationView {
    OperationView { code: "some-code".to_owned(), signals: signals.to_vec(), ..operation(kind, state, step) }
}

fn without_times(text: &str) -> Vec<&str> {
    text.lines().map(|line| line.split_once("  ").unwrap().1).collect()
}

fn last_json(text: &str) -> Value {
    serde_json::from_str(text.lines().last().unwrap()).unwrap()
}

#[tokio::test]
async fn apply_prints_only_changes_of_phase_and_a_new_service_is_creating() {
    let (world, file) = ready_to_apply().await;
    let mut new = status(0, HealthWord::Down, vec![]);
    new.services[0].creating = true;
    let healthy = |at| status(at, HealthWord::Healthy, vec![]);
    world.script().status =
        [new.clone(), status(1, HealthWord::Critical, vec![]), healthy(2), healthy(4_000)].into();
    let event = json!({ "index": 815, "at": 0, "about": "web/1", "text": "placed", "code": "member-placed" });
    world.script().events = vec![serde_json::from_value(event).unwrap()];
    let (exit, _, err) = world.run(&["apply", &file, "--yes"]).await;
    assert_eq!(exit, Exit::Ok, "{err}");
    assert_eq!(without_times(&err), ["web  creating  members 0/0", "web  healthy  members 0/0"]);

    world.script().status = [new].into();
    assert!(world.run(&["status"]).await.1.contains("creating"));
    let json =
        async |command| serde_json::from_str::<Value>(&world.run(&[command, "-o", "json"]).await.1).unwrap();
    assert_eq!(json("status").await["services"][0]["health"]["word"], "down");
    assert_eq!(json("events").await[0]["code"], "member-placed");
}

#[tokio::test]
async fn a_drill_prints_each_line_once_and_takes_its_host_from_the_data() {
    let world = World::new(1, 1).await;
    let log = [(Timestamp(1), "power off the host".to_owned()), (Timestamp(2), "observing".to_owned())];
    let at = |state, step: &str, lines: usize, signals| OperationView {
        log: log[..lines].to_vec(),
        data: [("host".to_owned(), "h2".to_owned())].into(),
        ..run_with_input("drill", state, step, signals)
    };
    let timeline = json!([[2, "web", "operation 9: observing"], [2, "web/2", "promoted"]]);
    let result = Some(json!({ "drill": "kill-host", "passed": true, "timeline": timeline }));
    world.script().operation = [
        at(OperationState::Running, "power off the host", 1, &[Signal::AwaitsFault]),
        at(OperationState::Running, "observing", 2, &[]),
        OperationView { result, ..at(OperationState::Done, "passed", 2, &[]) },
    ]
    .into();
    let words = ["drill", "run", "kill-host", "--service", "web", "-y", "--fault-command", "true {host}"];
    let (exit, out, err) = world.run(&words).await;
    assert_eq!(exit, Exit::Ok, "{err}");
    for line in ["power off the host", "true h2", "observing", "promoted"] {
        assert_eq!(format!("{err}{out}").matches(line).count(), 1, "{line}: {err}{out}");
    }
    assert!(matches!(world.script().parameters[..], [Some(Parameter::DrillYaml(_))]));
}

#[tokio::test]
async fn continue_prompts_by_signal_and_for_0_1_by_phrase() {
    let world = World::new(1, 1).await;
    let (paused, phrase) =
        (OperationState::NeedsOperator, Some("`muster op continue 9` is that word".to_owned()));
    for (view, exit) in [
        (run_with_input("takeover", paused, "is h1 off?", &[Signal::NeedsConfirmation]), Exit::Usage),
        (
            OperationView { remedy: phrase.clone(), ..operation("takeover", paused, "is h1 off?") },
            Exit::Usage,
        ),
        (OperationView { remedy: phrase, ..run_with_input("update", paused, "not ready", &[]) }, Exit::Ok),
    ] {
        world.script().operation = [view].into();
        assert_eq!(world.run(&["op", "continue", "9"]).await.0, exit);
    }
    assert_eq!(world.script().changes.len(), 1);
}

#[tokio::test]
async fn a_drain_ends_when_only_members_that_stay_are_left() {
    let world = World::new(1, 1).await;
    let mut view = one_host(Scheduling::Draining, false, "1");
    view.hosts[0].members = 1;
    world.script().status = [view].into();
    let members = json!([{ "text": "web/1 is pinned", "stays": true }]);
    world.script().explanation =
        Some(json!({ "about": "h-far", "sections": [], "events": [], "members": members }));
    let began = std::time::Instant::now();
    let (exit, _, err) = world.run(&["host", "drain", "h-far", "-y", "--timeout", "1m"]).await;
    assert!(exit == Exit::Refused && err.contains("\n  web/1 is pinned\n"), "{err}");
    assert!(began.elapsed().as_secs() < 60, "it did not wait for the timeout");
    assert_eq!(err.matches("members left").count(), 1, "{err}");
}

#[tokio::test]
async fn a_parameter_is_sent_typed_and_as_the_text_of_0_1() {
    let world = World::new(1, 1).await;
    world.script().status = [status(0, HealthWord::Healthy, vec![])].into();
    for words in [&["scale", "web", "3"][..], &["replace", "web/1", "--confirm-lost"], &["restart", "web"]] {
        let (exit, _, err) = world.run(&[&["service"], words, &["-y", "--detach"]].concat()).await;
        assert_eq!(exit, Exit::Ok, "{err}");
    }
    let script = world.script();
    assert_eq!(script.parameters, [Some(Parameter::Members(3)), Some(Parameter::ConfirmLost(true)), None]);
    let texts: Vec<&str> = script.changes.iter().map(|change| change.0.as_str()).collect();
    assert_eq!(texts, ["scale web  3", "replace web web/1 confirm-lost", "restart web  "]);
}

#[tokio::test]
async fn with_json_a_failure_has_a_code() {
    let (world, file) = ready_to_apply().await;
    world.script().refusal = Some(error_code::attach(Status::failed_precondition("no"), "single-member"));
    let (exit, out, err) = world.run(&["service", "switchover", "web", "-y", "-o", "json"]).await;
    assert_eq!((exit, out.as_str()), (Exit::Refused, ""));
    assert!(err.starts_with("error: no\n"), "{err}");
    assert_eq!(last_json(&err), json!({ "code": "single-member", "error": "no", "hint": null }));

    let paused = run_with_input("update", OperationState::NeedsOperator, "not ready", &[]);
    world.script().status = [status(0, HealthWord::Degraded, vec![paused])].into();
    let (exit, out, err) = world.run(&["apply", &file, "-y", "-o", "json"]).await;
    let result: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(
        (exit, &result["code"], &result["reached"]),
        (Exit::Paused, &json!("some-code"), &json!(false))
    );
    assert_eq!(last_json(&err)["code"], "some-code");
}
