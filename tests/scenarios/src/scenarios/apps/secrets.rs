//! Secrets and relaxed containers, from the spec to the running program.

use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::specs;
use crate::suite::{Scenario, Tier};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "app-secrets",
    what: "secrets reach an app only as files and variables, root, seeded and shared volumes work, and a crash is reported with a hint",
    tier: Tier::Commit,
    act: app_secrets,
    ..Scenario::DEFAULT
}];

const SOON: Duration = Duration::from_secs(90);
/// With characters that a shell or a template would interpret.
const FIRST: &str = "first-7d41 'x' $HOME ${secret:key}";
const SECOND: &str = "second-9c02";

const SERVICES: &str = r#"  owner:
    kind: app
    image: muster/busybox:1.35
    command: sleep 100000
    init: true
    user: root
    read_only: false
    env:
      - SMTP_PASSWORD=${secret:smtp}
      - APP_KEY=hex:${secret:key}
      - PORT=8080
    files: [{ path: /app.conf, content: "password=${secret:smtp}" }]
    secrets: [key]
    volumes: [{ name: etc, path: /etc, nocopy: false }]
  reader:
    kind: app
    image: muster/busybox:1.35
    command: sleep 100000
    init: true
    volumes: [{ name: etc, path: /shared, from: owner, read_only: true }]
"#;
const CRASHING: &str = r#"  crashing:
    kind: app
    image: muster/busybox:1.35
    command: [mkdir, /cache]
"#;
const SECRETS: &str = "secrets:\n  key: { generate: 16 }\n  smtp: { external: true }\n";

fn write_spec(platform: &Platform, services: &[&str]) -> Result<String> {
    let yaml = specs::platform(&platform.settings, &[services.concat()]) + SECRETS;
    Ok(platform.write_spec("secrets.yaml", &yaml)?.display().to_string())
}

fn set(platform: &Platform, value: &str) -> Result<String> {
    let mut command = platform.cli.command(&["secret", "set", "smtp"]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    writeln!(child.stdin.take().context("no standard input")?, "{value}")?;
    let out = child.wait_with_output()?;
    ensure!(out.status.success(), "`secret set` failed");
    Ok(String::from_utf8(out.stdout)?)
}

fn inside(platform: &Platform, slot: &str, script: &str) -> Result<String> {
    platform.cli.run(&["exec", slot, "--", "sh", "-c", script])
}

/// Waits until the program itself has these values; returns the generated one.
fn has_values(platform: &Platform, smtp: &str) -> Result<String> {
    let key = platform.cli.run(&["secret", "get", "key"])?.trim_end().to_owned();
    ensure!(key.len() == 32, "the key has {} characters", key.len());
    wait("the program has its secrets", SOON, || {
        let variables = inside(platform, "owner/1", "tr '\\0' '\\n' </proc/$(pidof sleep)/environ")?;
        for line in [format!("SMTP_PASSWORD={smtp}"), format!("APP_KEY=hex:{key}"), "PORT=8080".to_owned()] {
            ensure!(variables.lines().any(|found| found == line), "no {line} in {variables}");
        }
        let files = inside(platform, "owner/1", "cat /app.conf /run/secrets/key")?;
        ensure!(files == format!("password={smtp}{key}"), "the files hold {files}");
        Ok(key.clone())
    })
}

fn shows_none_of(platform: &Platform, file: &str, values: &[&str]) -> Result<()> {
    let mut texts = Vec::new();
    for words in [
        &["plan", file][..],
        &["status", "owner"],
        &["events"],
        &["audit"],
        &["secret", "ls"],
        &["logs", "owner/1"],
    ] {
        texts.push((words[0].to_owned(), platform.cli.run(words)?));
    }
    for host in platform.hosts()? {
        for id in host.docker(&["ps", "-aq"], SOON)?.split_whitespace() {
            texts.push((format!("docker inspect on {}", host.name()), host.docker(&["inspect", id], SOON)?));
        }
    }
    for expected in ["PORT=8080", "read secret _secret/key"] {
        ensure!(texts.iter().any(|(_, text)| text.contains(expected)), "`{expected}` is missing");
    }
    for (place, text) in &texts {
        ensure!(values.iter().all(|value| !text.contains(value)), "a secret is in {place}");
    }
    Ok(())
}

fn app_secrets(platform: &Platform) -> Result<Value> {
    let file = write_spec(platform, &[SERVICES])?;
    step("apply names the secret that is not set", || {
        let out = wait("the platform takes secrets", SOON, || {
            let out = platform.cli.output(&["--yes", "apply", &file])?;
            ensure!(out.status.code() == Some(4), "{}: {}", out.status, String::from_utf8_lossy(&out.stderr));
            Ok(out)
        })?;
        ensure!(String::from_utf8_lossy(&out.stdout).contains("owner: `user: root` runs it as root"));
        ensure!(String::from_utf8_lossy(&out.stderr).contains("muster secret set smtp"));
        ensure!(platform.cli.run(&["status"])?.contains("muster secret set smtp"));
        Ok(())
    })?;
    let key = step("the app starts when it is set", || {
        set(platform, FIRST)?;
        has_values(platform, FIRST)
    })?;
    step("root writes to its root file system, and shares a volume from the image", || {
        inside(
            platform,
            "owner/1",
            "test $(id -u) = 0 && touch /new && test -s /etc/passwd && echo hello >/etc/note",
        )?;
        platform.wait_healthy("reader", SOON)?;
        ensure!(
            inside(platform, "reader/1", "cat /shared/note; touch /shared/x 2>&1 | grep -c Read-only")?
                == "hello\n1\n"
        );
        ensure!(
            !platform.cli.output(&["--yes", "service", "remove", "owner", "--keep-data"])?.status.success()
        );
        Ok(())
    })?;
    let rotated = step("a new value rolls the app", || {
        ensure!(set(platform, FIRST)?.contains("already has this value"));
        set(platform, SECOND)?;
        has_values(platform, SECOND)?;
        platform.cli.run(&["--yes", "secret", "rotate", "key"])?;
        has_values(platform, SECOND)
    })?;
    ensure!(rotated != key, "the key was not rotated");
    step("no value is shown", || {
        ensure!(!platform.cli.output(&["secret", "get", "smtp"])?.status.success());
        shows_none_of(platform, &file, &["first-7d41", SECOND, &key, &rotated])
    })?;
    step("status names the field that prevents a crash", || {
        platform.cli.run(&["--yes", "apply", "--detach", &write_spec(platform, &[SERVICES, CRASHING])?])?;
        wait("the hint", SOON, || {
            let status = platform.cli.run(&["status", "crashing"])?;
            ensure!(status.contains("read_only: false"), "{status}");
            Ok(())
        })
    })?;
    step("services and secrets are removed", || {
        for service in ["crashing", "reader", "owner"] {
            platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
        }
        platform.apply(&specs::platform(&platform.settings, &[]).replace("services:\n", ""))?;
        ["key", "smtp"]
            .iter()
            .try_for_each(|name| platform.cli.run(&["--yes", "secret", "rm", name]).map(drop))
    })?;
    Ok(json!({}))
}
