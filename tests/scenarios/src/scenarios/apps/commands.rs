//! `logs`, `exec`, `run`, `cp` and `top` with the name of a service, on real containers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{TopView, UsageUnavailable};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::platform::refusal::refused;
use crate::specs;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "app-commands",
    what: "`logs`, `exec`, `run`, `cp` and `top` accept a service's name, and `logs` and `run` continue through an update",
    act: app_commands,
    ..Scenario::DEFAULT
}];

const SOON: Duration = Duration::from_secs(45);

/// Each container of `web` numbers its lines. `bare` finds no program by its name.
const SERVICES: &str = r#"  bare:
    kind: app
    image: muster/busybox:1.35
    command: [/bin/busybox, httpd, -f, -p, "8080"]
    init: true
    env: { PATH: /none }
    ports: [8080]
  web:
    kind: app
    image: muster/busybox:1.35
    replicas: 3
    command: [sh, -c, "for n in `seq 9999`; do echo $RELEASE $n; sleep 0.2; done"]
    init: true
    env: { RELEASE: "rNUMBER", KEY: "${secret:commands-key}" }
    uses: [bare]
    resources: { memory: 64MiB }
    update: { soak: 2s }
secrets:
  commands-key: { generate: 16 }
"#;

fn apply(platform: &Platform, release: &str) -> Result<String> {
    platform.apply(&specs::platform(&platform.settings, &[SERVICES.replace("NUMBER", release)]))
}

/// A command that is killed when this is dropped.
struct Background {
    child: Child,
    output: NamedTempFile,
}

impl Background {
    fn start(platform: &Platform, words: &[&str]) -> Result<Self> {
        let output = NamedTempFile::new()?;
        let child =
            platform.cli.command(words).stdin(Stdio::piped()).stdout(File::create(&output)?).spawn()?;
        Ok(Self { child, output })
    }

    fn text(&self) -> Result<String> {
        Ok(fs::read_to_string(&self.output)?)
    }

    /// Waits for a text in the output after the first `skip` bytes.
    fn prints(&self, skip: usize, expected: &str) -> Result<()> {
        wait(expected, SOON, || {
            ensure!(self.text()?[skip..].contains(expected), "it has not been printed");
            Ok(())
        })
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

fn app_commands(platform: &Platform) -> Result<Value> {
    wait("the apps", SOON, || apply(platform, "1"))?;
    step("exec selects a member, and logs merges all of them", || exec_and_logs(platform))?;
    step("cp copies in both directions", || copy(platform))?;
    let logs = Background::start(platform, &["logs", "web", "-f"])?;
    step("a run and the log continue through an update", || update(platform, &logs))?;
    step("top and the log continue without a host", || silent_host(platform, &logs))?;
    drop(logs);
    step("a run needs no running member, and is removed when the CLI is killed", || {
        platform.cli.run(&["--yes", "service", "stop", "web"])?;
        refused(&platform.cli, &["exec", "web", "true"], "no-running-member")?;
        ensure!(platform.cli.output(&["run", "bare", "missing"])?.status.code() == Some(127));
        let script = "trap '' HUP; echo $RELEASE; sleep 600";
        Background::start(platform, &["run", "web", "sh", "-c", script])?.prints(0, "r2")?;
        ensure!(platform.cli.run(&["audit"])?.contains("run in web: sh -c trap"));
        wait("the removal", SOON, || {
            ensure!(platform.status()?.services.iter().all(|one| !one.name.as_str().contains("-run-")));
            Ok(())
        })
    })?;
    for service in ["web", "bare"] {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    Ok(json!({}))
}

fn exec_and_logs(platform: &Platform) -> Result<()> {
    for (option, code) in [("-it", 1), ("--exit-code", 7)] {
        let output = platform.cli.output(&["exec", option, "web", "sh", "-c", "exit 7"])?;
        ensure!(output.status.code() == Some(code), "{output:?}");
    }
    platform.cli.run(&["exec", "-t", "web", "sh", "-c", "test -t 1"])?;
    let text = platform.cli.run(&["-o", "json", "logs", "web", "--tail", "3"])?;
    let lines: Vec<Value> = text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let slots: BTreeSet<_> = lines.iter().filter_map(|line| line["slot"].as_str()).collect();
    let times: Vec<_> = lines.iter().filter_map(|line| line["at"].as_u64()).collect();
    ensure!(slots.len() == 3 && times.len() == 9 && times.is_sorted(), "{text}");
    Ok(())
}

fn copy(platform: &Platform) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let at = |path: &str| format!("{}/{path}", dir.path().display());
    let data: Vec<u8> = (0..=250).cycle().take(3 << 20).collect();
    fs::create_dir_all(at("tree/sub"))?;
    fs::write(at("tree/sub/a b"), &data)?;
    for (source, destination, back, local, file) in [
        ("tree", "web:/tmp", "web:/tmp/tree", "one", "one/sub/a b"),
        ("tree", "web:/tmp/new", "web:/tmp/new/", "one", "one/new/sub/a b"),
        ("tree/.", "web/2:/tmp", "web/2:/tmp/sub/.", "one", "one/a b"),
        ("tree/sub/a b", "web:/tmp/file", "web:/tmp/file", "two", "two"),
    ] {
        platform.cli.run(&["cp", &at(source), destination])?;
        platform.cli.run(&["cp", back, &at(local)])?;
        ensure!(fs::read(at(file)).context(file)? == data, "{file} differs");
    }
    refused(&platform.cli, &["cp", &at("two"), "web:/muster"], "cp-write-failed")?;
    refused(&platform.cli, &["cp", "web:/missing", &at("")], "not-found")?;
    refused(&platform.cli, &["cp", "bare:/bin", &at("")], "cp-tar-missing").map(drop)
}

fn update(platform: &Platform, logs: &Background) -> Result<()> {
    let script = "test -n \"$KEY\" && nc bare 8080 </dev/null && echo connected; echo $RELEASE `cat`; exit 7";
    let mut run = Background::start(platform, &["run", "web", "--", "sh", "-c", script])?;
    run.prints(0, "connected")?;
    apply(platform, "2")?;
    run.child.stdin.take().context("no input")?.write_all(b"piped")?;
    run.prints(0, "r1 piped")?;
    ensure!(run.child.wait()?.code() == Some(7));
    (1..=3).try_for_each(|slot| logs.prints(0, &format!("web/{slot} | r2 1\n")))
}

fn silent_host(platform: &Platform, logs: &Background) -> Result<()> {
    let top: TopView = platform.cli.json(&["top", "web"])?;
    let members: Vec<_> = top.members.iter().filter(|one| one.slot.service.as_str() == "web").collect();
    ensure!(
        members.len() == 3 && members.iter().all(|one| one.memory_limit_bytes == Some(64 << 20)),
        "{top:?}"
    );
    ensure!(members.iter().all(|one| one.usage.is_some_and(|usage| usage.memory_bytes > 0)), "{top:?}");
    // The CLI connects to the first host, and is redirected to the leader.
    let (leader, hosts) = (platform.leading_coordinator()?, platform.hosts()?);
    let host = hosts.iter().rfind(|host| host.name() != leader.name()).context("no other host")?;
    host.pause()?;
    let begun = Instant::now();
    let (top, took) = (platform.cli.json::<TopView>(&["top", "web"]), begun.elapsed());
    let continued = logs.text().and_then(|text| logs.prints(text.len(), " | r2"));
    host.resume()?;
    continued?;
    ensure!(took < Duration::from_secs(4), "top took {took:?}");
    for member in top?.members.iter().filter(|one| one.slot.service.as_str() == "web") {
        let expected = (member.host.as_str() == host.name()).then_some(UsageUnavailable::NoResponse);
        ensure!(member.unavailable == expected, "{member:?}");
    }
    let before = logs.text()?.len();
    (1..=3).try_for_each(|slot| logs.prints(before, &format!("web/{slot} | r2")))?;
    let (text, mut last) = (logs.text()?, BTreeMap::new());
    for (container, number) in text.lines().filter_map(|line| line.rsplit_once(' ')) {
        let number: u32 = number.parse()?;
        let follows = last.insert(container, number).is_none_or(|previous| previous + 1 == number);
        ensure!(follows, "a line is missing or repeated before `{container} {number}`");
    }
    platform.wait_healthy("web", SOON).map(drop)
}
