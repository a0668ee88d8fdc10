//! `muster drill show` and `history`, and the JUnit and HTML files of `run` and `show`.

use super::*;

/// A report with every part, whose outage lasted `rto_ms`.
fn report(started: u64, rto_ms: u64) -> Value {
    let fault = started + 10_000;
    json!({
        "drill": "kill-host", "service": "web", "fault": "kill-host", "target": "web/1", "host": "h1",
        "started": started, "fault_at": fault, "healthy_after_ms": 52_000, "rto_ms": rto_ms, "lost": 0,
        "acted": "fenced failover", "thresholds": { "rto_ms": 5_000, "lost": 0 },
        "phases": { "detection_ms": 2_500, "fencing_ms": 200, "promotion_ms": rto_ms - 3_000, "reconnection_ms": 300 },
        "writer": {
            "acked": 900, "gaps": [{ "from_ms": fault, "to_ms": fault + rto_ms, "ms": rto_ms }],
            "latency": { "from_ms": fault - 2_000, "step_ms": 2_000, "max_ms": [3, null, null, 40, 4], "failed": [1] }
        },
        "services": [
            { "service": "cache", "rto_ms": 8_000, "lost": 0, "fallback": { "text": "host h2 is down too" } },
            { "service": "shop", "rto_ms": 900, "lost": 0, "writer": { "protocol": "http", "acked": 70, "unknown": 3 } }
        ],
        "unmeasured": [{ "service": "bus", "reason": "it has no writer" }],
        "timeline": [[fault + 2_500, "h1", "down: no heartbeat"]],
        "passed": rto_ms <= 5_000, "missed": if rto_ms <= 5_000 { json!([]) } else { json!(["RTO exceeds 5s"]) },
        "failure": null
    })
}

fn ended(id: u64, result: Value) -> OperationView {
    let state = if result["passed"] == true { OperationState::Done } else { OperationState::Failed };
    OperationView { id: OperationId(id), result: Some(result), ..operation("drill", state, "ended") }
}

/// Runs 1 to 3 of `kill-host`, run 4 of another drill, and an update.
async fn with_history() -> World {
    let world = World::new(1, 1).await;
    let mut other = report(400_000, 3_100);
    other["drill"] = "partition".into();
    world.script().operations = vec![
        ended(1, report(100_000, 4_000)),
        ended(2, report(200_000, 3_600)),
        ended(3, report(300_000, 7_600)),
        ended(4, other),
        operation("update", OperationState::Done, "done"),
    ];
    world
}

/// Runs a command with `--junit` and `--html`: its exit code, its output and errors, and the two files.
async fn exported(world: &World, words: &[&str]) -> (Exit, String, String, String) {
    let (junit, html) = (world.file("out.xml", "stale"), world.file("out.html", "stale"));
    let (exit, out, err) = world.run(&[words, &["--junit", &junit, "--html", &html]].concat()).await;
    let read = |path| std::fs::read_to_string(path).unwrap();
    (exit, out + &err, read(junit), read(html))
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    let spaced = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in parts {
        assert!(spaced.contains(part), "`{part}` is not in:\n{text}");
    }
}

#[tokio::test]
async fn show_prints_a_run_by_number_and_a_built_in_drill_by_name() {
    let world = with_history().await;
    let (exit, out, junit, html) = exported(&world, &["drill", "show", "2"]).await;
    assert_eq!(exit, Exit::Ok, "{out}");
    assert_has(
        &out,
        &[
            "phases detection 2.5s, fencing 200ms, promotion 600ms, reconnection 300ms",
            "recovered by failover after the host was fenced",
            "cache: the failover was left to the database: host h2 is down too",
            "shop 900ms 70 requests succeeded, 3 failed",
            "Not measured bus: it has no writer",
        ],
    );
    assert_has(&junit, &[r#"failures="0" errors="0" time="3.600""#, r#"name="fencing_ms" value="200""#]);
    let sections = ["Phases of the outage", "Client latency", "Other services", "down: no heartbeat"];
    assert_has(&html, &sections);
    assert_has(&html, &["the last 2 completed runs"]);
    assert!(["<script", "href=", "src=", "url("].iter().all(|external| !html.contains(external)));

    assert_has(&world.run(&["drill", "show", "kill-primary"]).await.1, &["fault: kill-container"]);
    assert_eq!(exported(&world, &["drill", "show", "kill-primary"]).await.0, Exit::Usage);
    let (exit, out, junit, _) = exported(&world, &["drill", "show", "9"]).await;
    assert_eq!((exit, junit.as_str()), (Exit::Error, "stale"));
    assert_has(&out, &["there is no drill run 9"]);
}

#[tokio::test]
async fn history_has_a_trend_for_each_drill_and_its_json_can_be_shown() {
    let world = with_history().await;
    let (_, out, _) = world.run(&["drill", "history"]).await;
    assert_has(&out, &["kill-host web 2 of 3 4.0s 7.6s 7.6s +100% ▅▄█", "partition web 1 of 1"]);
    assert_has(&world.run(&["drill", "history", "--service", "other"]).await.1, &["No stored run matches"]);

    let (_, json, _) = world.run(&["drill", "history", "kill-host", "--service", "web", "-o", "json"]).await;
    let runs: Vec<Value> = serde_json::from_str(&json).unwrap();
    assert_eq!(runs.iter().map(|run| run["run"].as_u64().unwrap()).collect::<Vec<_>>(), [1, 2, 3]);
    world.script().operations.clear();
    let (exit, out, junit, html) =
        exported(&world, &["drill", "show", &world.file("runs.json", &json)]).await;
    assert_eq!(exit, Exit::Ok, "showing a missed run is no error: {out}");
    assert_has(&junit, &[r#"<failure type="threshold-missed" message="RTO exceeds 5s">"#]);
    assert_has(&html, &["run 3", "the last 3 completed runs"]);
}

#[tokio::test]
async fn run_writes_its_files_for_every_ending_and_keeps_its_exit_code() {
    let world = with_history().await;
    let words = ["drill", "run", "kill-host", "--service", "web", "-y"];
    world.script().operation = [ended(9, report(900_000, 6_000))].into();
    let (exit, out, junit, html) = exported(&world, &words).await;
    assert_eq!(exit, Exit::Missed, "{out}");
    assert_has(&junit, &[r#"failures="1" errors="0""#, r#"classname="web" name="kill-host""#]);
    assert_has(&html, &["run 9", "the last 4 completed runs"]);

    world.script().refusal = Some(Status::failed_precondition("host h3 is down"));
    let (exit, out, junit, html) = exported(&world, &words).await;
    assert_eq!(exit, Exit::Refused, "{out}");
    assert_has(&junit, &[r#"failures="0" errors="1""#, "host h3 is down"]);
    assert_has(&html, &["kill-host on web: failed", "host h3 is down"]);
}

#[tokio::test]
async fn a_file_that_cannot_be_written_stops_a_drill_before_it_starts() {
    let world = World::new(1, 1).await;
    let path = world.file("file", "") + "/out.xml";
    let (exit, _, err) = world.run(&["drill", "run", "kill-host", "-y", "--junit", &path]).await;
    assert_eq!(exit, Exit::Error);
    assert_has(&err, &["cannot write the report to"]);
    assert!(world.script().changes.is_empty());
}

#[tokio::test]
async fn a_report_of_0_1_is_rendered_without_the_parts_that_it_lacks() {
    let world = World::new(1, 1).await;
    let stored = json!({
        "drill": "kill-primary", "service": "web", "fault": "kill-container", "target": "web/1", "host": "h1",
        "started": 1_000, "fault_at": 9_000, "healthy_at": null, "healthy_after_ms": null, "rto_ms": 1_100, "lost": 0,
        "unacknowledged_present": null, "acted": "release", "timeline": [[9_100, "web/1", "not running"]],
        "writer": { "acked": 40, "gaps": [{ "from_ms": 9_000, "to_ms": 10_100, "ms": 1_100 }] },
        "passed": true, "missed": [], "failure": null
    });
    world.script().operations = vec![ended(1, stored)];
    let (exit, out, junit, html) = exported(&world, &["drill", "show", "1"]).await;
    assert_eq!(exit, Exit::Ok, "{out}");
    assert_has(&html, &["1.1s", "failover after the agent confirmed the stop", "not running"]);
    assert!(!html.contains("<svg") && !html.contains("Phases") && !junit.contains("detection_ms"));
}

#[tokio::test]
async fn text_in_a_report_stays_text() {
    let world = World::new(1, 1).await;
    let text = "\"><b0>&\u{1}\u{ffff}{{ 7 }}";
    let mut report = report(1_000, 4_000);
    for key in ["drill", "service", "fault", "target", "acted", "failure"] {
        report[key] = text.into();
    }
    report["timeline"] = json!([[1, text, text]]);
    report["services"] = json!([{ "service": text, "fallback": { "text": text } }]);
    report["unmeasured"] = json!([{ "service": text, "reason": text }]);
    let file = world.file("report.json", &report.to_string());
    let (exit, out, junit, html) = exported(&world, &["drill", "show", &file]).await;
    assert_eq!(exit, Exit::Ok, "{out}");
    for markup in [junit, html] {
        assert_has(&markup, &["&quot;&gt;&lt;b0&gt;&amp; {{ 7 }}"]);
        assert!(!markup.contains("<b0>") && !markup.contains(['\u{1}', '\u{ffff}']), "{markup}");
    }
}

#[tokio::test]
async fn a_file_without_a_report_is_explained_and_the_input_is_never_overwritten() {
    let world = World::new(1, 1).await;
    for (content, message) in [
        ("drill: 1\n", "not JSON"),
        ("[]", "contains no report"),
        (r#"{"id": 3}"#, "entry 1 is not a drill's report"),
        (r#"{"drill": "x", "passed": true, "rto_ms": -1}"#, "entry 1 is not a valid report"),
    ] {
        let (exit, _, err) = world.run(&["drill", "show", &world.file("bad.json", content)]).await;
        assert_eq!(exit, Exit::Error);
        assert_has(&err, &[message]);
    }
    let content = report(1_000, 4_000).to_string();
    let file = world.file("report.json", &content);
    assert_eq!(world.run(&["drill", "show", &file, "--html", &file]).await.0, Exit::Usage);
    assert_eq!(std::fs::read_to_string(&file).unwrap(), content);
}
