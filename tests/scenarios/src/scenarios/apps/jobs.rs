//! Migrations, scheduled jobs, start order, and stopping an app, on real containers.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::JobResultView;
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::platform::refusal::refused;
use crate::specs;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "app-jobs",
    what: "a migration runs once before each rollout and pauses it on failure, scheduled and manual jobs run, and an app stops and starts",
    act: app_jobs,
    ..Scenario::DEFAULT
}];

const SOON: Duration = Duration::from_secs(90);

/// Every program appends to a journal in the app's volume. The migration fails while `/data/fail` exists.
const SERVICES: &str = r#"  api:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, "sleep 3; exec httpd -f -p 8080"]
    init: true
    ports: [8080]
    probe: { tcp: { port: 8080 }, every: 500ms }
  web:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, "echo start $RELEASE >>/data/journal; exec sleep 100000"]
    init: true
    env: { RELEASE: "NUMBER" }
    uses: [api]
    depends_on: [api]
    volumes: [{ name: data, path: /data }]
    jobs:
      migrate:
        run: before-rollout
        command: [sh, -c, "nc api 8080 </dev/null || exit 9; test -e /data/fail && echo locked && exit 3; echo migrate $RELEASE >>/data/journal"]
      tick: { schedule: "* * * * *", command: [sh, -c, "echo $RELEASE >/data/tick"] }
      slow: { run: manual, command: [sleep, "600"], timeout: 2s }
"#;

fn spec_file(platform: &Platform, release: u32) -> Result<String> {
    let yaml = specs::platform(&platform.settings, &[SERVICES.replace("NUMBER", &release.to_string())]);
    Ok(platform.write_spec("jobs.yaml", &yaml)?.display().to_string())
}

fn apply(platform: &Platform, release: u32) -> Result<String> {
    platform.cli.run(&["--yes", "apply", &spec_file(platform, release)?])
}

fn inside(platform: &Platform, script: &str) -> Result<String> {
    platform.cli.run(&["exec", "web/1", "--", "sh", "-c", script])
}

fn has_journal(platform: &Platform, expected: &str) -> Result<()> {
    wait("the journal", SOON, || {
        let journal = inside(platform, "cat /data/journal")?.lines().collect::<Vec<_>>().join(", ");
        ensure!(journal == expected, "the journal is `{journal}`");
        Ok(())
    })
}

/// Runs a command that must fail because of a job, and returns the job's result as the status shows it.
fn fails_with(platform: &Platform, words: &[&str], code: &str, job: &str) -> Result<JobResultView> {
    let refusal = refused(&platform.cli, words, code)?;
    ensure!(refusal.exit == Some(4) && refusal.message.contains(job), "{refusal:?}");
    let last = platform.service(job)?.job.and_then(|view| view.last);
    last.filter(|last| !last.succeeded).with_context(|| format!("the status shows no failure of {job}"))
}

fn app_jobs(platform: &Platform) -> Result<Value> {
    step("the first start waits for its dependency and its migration", || {
        wait("the platform takes jobs", SOON, || apply(platform, 1))?;
        has_journal(platform, "migrate 1, start 1")
    })?;
    step("a failed migration pauses the rollout, and continue runs it again", || {
        inside(platform, "touch /data/fail")?;
        let file = spec_file(platform, 2)?;
        let result = fails_with(platform, &["apply", &file], "update-job-failed", "web-migrate")?;
        ensure!(result.exit_code == Some(3), "{result:?}");
        ensure!(platform.cli.run(&["logs", "web-migrate/1"])?.contains("locked"));
        ensure!(inside(platform, "rm /data/fail; echo $RELEASE")? == "1\n", "the old member does not run");
        let paused = platform.service("web")?.operation.map(|id| id.to_string()).unwrap_or_default();
        platform.cli.run(&["--yes", "op", "continue", &paused])?;
        has_journal(platform, "migrate 1, start 1, migrate 2, start 2")
    })?;
    step("a manual run is stopped at its timeout, and the app stays healthy", || {
        fails_with(platform, &["service", "run", "web-slow"], "job-timed-out", "web-slow")?;
        let notices = platform.status()?.notices;
        ensure!(notices.iter().any(|notice| notice.contains("web-slow")), "{notices:?}");
        platform.wait_healthy("web", SOON).map(drop)
    })?;
    step("the scheduled job runs with the new revision", || {
        wait("a run", SOON, || {
            ensure!(inside(platform, "cat /data/tick")? == "2\n");
            Ok(())
        })
    })?;
    step("a stopped app stays stopped through an apply, and is migrated when it starts", || {
        platform.cli.run(&["--yes", "service", "stop", "web"])?;
        apply(platform, 3)?;
        let web = platform.service("web")?;
        ensure!(web.stopped && web.members.iter().all(|member| member.state == "stopped"), "{web:?}");
        platform.cli.run(&["service", "start", "web"])?;
        has_journal(platform, "migrate 1, start 1, migrate 2, start 2, migrate 3, start 3")
    })?;
    for service in ["web", "api"] {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    Ok(json!({}))
}
