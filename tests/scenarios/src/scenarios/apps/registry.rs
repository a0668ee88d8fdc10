//! Images that Muster fetches itself: pulled from a private registry, or built on a host and copied to the others.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::PlanView;
use muster_testbed::{Host, Registry};
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::platform::refusal::refused;

const SOON: Duration = Duration::from_secs(120);
const BASE: &str = "muster/busybox:1.35";
const SERVICE: &str = "pulled";
const PASSWORD: &str = "correct-horse-7d41";

/// Creates an image whose file `/version` has this text, and pushes it. No host keeps it.
pub(super) fn publish(host: &Host, registry: &Registry, name: &str, version: &str) -> Result<String> {
    let script = format!("echo {version} >/version");
    host.docker(
        &["run", "--name", "maker", "--network", "none", "--user", "0:0", BASE, "sh", "-c", &script],
        SOON,
    )?;
    host.docker(&["commit", "maker", "maker:1"], SOON)?;
    host.docker(&["rm", "maker"], SOON)?;
    let pushed = registry.push(|words| host.docker_command(words), "maker:1", name);
    host.docker(&["rmi", "maker:1"], SOON)?;
    pushed
}

/// The platform's spec with one more app, and `extra` at the top level.
fn write_spec(platform: &Platform, base: &str, image: &str, extra: &str) -> Result<String> {
    let app = format!(
        "services:\n  {SERVICE}:\n    kind: app\n    image: {image}\n    replicas: 2\n    command: [sh, -c, \"trap exit TERM; sleep 9999 & wait\"]\n"
    );
    let yaml = base.replacen("services:\n", &format!("{extra}{app}"), 1);
    Ok(platform.write_spec("registry.yaml", &yaml)?.display().to_string())
}

fn plan(platform: &Platform, file: &str) -> Result<PlanView> {
    let out = platform.cli.output(&["-o", "json", "plan", file])?;
    ensure!(matches!(out.status.code(), Some(0 | 2)), "plan: {}", String::from_utf8_lossy(&out.stderr));
    Ok(serde_json::from_slice(&out.stdout)?)
}

fn warns(platform: &Platform, file: &str, words: &str) -> Result<PlanView> {
    let plan = plan(platform, file)?;
    ensure!(
        plan.warnings.iter().any(|warning| warning.contains(words)),
        "no `{words}` in {:?}",
        plan.warnings
    );
    Ok(plan)
}

fn runs(platform: &Platform, version: &str) -> Result<()> {
    wait(&format!("both replicas at version {version}"), SOON, || {
        let mut versions = BTreeSet::new();
        for slot in 1..=2 {
            versions.insert(platform.cli.run(&[
                "exec",
                &format!("{SERVICE}/{slot}"),
                "--",
                "cat",
                "/version",
            ])?);
        }
        ensure!(versions == BTreeSet::from([format!("{version}\n")]), "they run {versions:?}");
        Ok(())
    })
}

fn log_in(platform: &Platform, registry: &Registry) -> Result<()> {
    let mut command = platform.cli.command(&["registry", "login", &registry.address(), "--username", "ci"]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
    writeln!(child.stdin.take().context("no standard input")?, "{PASSWORD}")?;
    ensure!(child.wait()?.success(), "the login failed");
    Ok(())
}

/// The spec that was applied last, so that this scenario can share a platform.
fn base_spec(platform: &Platform) -> Result<String> {
    let last = std::fs::read_to_string(platform.testbed.config().dir.join("spec.yaml")).ok();
    let has_services = !platform.status()?.services.is_empty();
    let empty = || format!("muster: 1\nplatform: {}\nservices:\n", platform.settings.platform);
    Ok(last.filter(|_| has_services).unwrap_or_else(empty))
}

fn remove_service(platform: &Platform) -> Result<()> {
    platform.cli.run(&["--yes", "service", "remove", SERVICE, "--destroy-data"]).map(drop)
}

/// An app whose image is only in a password-protected registry: pulled, updated under the same tag, and rolled back.
pub fn private_registry(platform: &Platform) -> Result<Value> {
    let (hosts, base) = (platform.hosts()?, base_spec(platform)?);
    let maker = hosts.last().context("no host")?;
    let registry = platform.testbed.registry(5001, Some(("ci", PASSWORD)))?;
    let image = publish(maker, &registry, "team/shop:1", "one")?;
    step("plan names a denied login and a missing tag", || {
        warns(platform, &write_spec(platform, &base, &image, "")?, "muster registry login")?;
        log_in(platform, &registry)?;
        warns(platform, &write_spec(platform, &base, &format!("{image}0"), "")?, "not found").map(drop)
    })?;
    let file = write_spec(platform, &base, &image, "")?;
    step("the image is pulled", || {
        platform.cli.run(&["--yes", "apply", &file])?;
        runs(platform, "one")
    })?;
    publish(maker, &registry, "team/shop:1", "two")?;
    step("a re-created replica keeps its revision's content", || {
        platform.cli.run(&["--yes", "service", "restart", &format!("{SERVICE}/1")])?;
        runs(platform, "one")
    })?;
    step("new content under the tag is planned and rolled out", || {
        let changes = plan(platform, &file)?.changes;
        ensure!(matches!(&changes[..], [only] if only.what.ends_with(&image)), "{changes:?}");
        platform.cli.run(&["--yes", "apply", &file])?;
        runs(platform, "two")
    })?;
    registry.stop()?;
    step("without the registry, plan warns and a rollback works", || {
        ensure!(warns(platform, &file, "cannot be reached")?.changes.is_empty(), "an outage is no change");
        platform.cli.run(&["--yes", "service", "rollback", SERVICE])?;
        runs(platform, "one")
    })?;
    step("the password is stored nowhere in clear text", || password_is_hidden(platform, &hosts))?;
    remove_service(platform)?;
    platform.cli.run(&["registry", "logout", &registry.address()])?;
    Ok(json!({ "image": image }))
}

/// While the registry hangs, denies access or is down, an apply fails, and a member on a new host gets a copy of its image.
pub fn outage(platform: &Platform) -> Result<Value> {
    let (hosts, base) = (platform.hosts()?, base_spec(platform)?);
    let [first, second, ..] = &hosts[..] else { anyhow::bail!("it needs two hosts") };
    let registry = platform.testbed.registry(5003, Some(("ci", PASSWORD)))?;
    let image = publish(first, &registry, "team/outage:1", "one")?;
    let placed = format!("{image}\n    place: {{ hosts: [{}, {}] }}", first.name(), second.name());
    let file = write_spec(platform, &base, &placed, "")?;
    log_in(platform, &registry)?;
    platform.cli.run(&["--yes", "apply", &file])?;
    runs(platform, "one")?;
    publish(first, &registry, "team/outage:1", "two")?;
    let survives = |host: &Host| {
        refused(&platform.cli, &["apply", &file], "image-lookup-failed")?;
        refused(&platform.cli, &["service", "update", SERVICE, "--image", &image], "failed-precondition")?;
        lose_image(host, "pinned.invalid/outage")?;
        runs(platform, "one")
    };
    registry.freeze(true)?;
    let survived = step("the registry hangs", || survives(second));
    registry.freeze(false)?;
    survived?;
    platform.cli.run(&["registry", "logout", &registry.address()])?;
    step("the registry denies access, and the only source is a copy", || survives(first))?;
    registry.stop()?;
    step("the registry is down, and a third replica is added", || {
        let file = write_spec(platform, &base, &image, "")?;
        std::fs::write(&file, std::fs::read_to_string(&file)?.replacen("replicas: 2", "replicas: 3", 1))?;
        refused(&platform.cli, &["apply", &file], "image-lookup-failed")?;
        platform.cli.run(&["--yes", "apply", "--allow-stale-images", &file])?;
        let version = platform.cli.run(&["exec", &format!("{SERVICE}/3"), "--", "cat", "/version"])?;
        ensure!(version == "one\n", "it runs {version}");
        Ok(())
    })?;
    remove_service(platform)?;
    Ok(json!({}))
}

/// Deletes the images of a repository on a host, and their containers.
fn lose_image(host: &Host, repository: &str) -> Result<()> {
    host.unit_stop("muster-agent")?;
    let ids = host.docker(&["images", "--quiet", repository], SOON)?;
    for id in ids.lines().collect::<BTreeSet<_>>() {
        for container in host.docker(&["ps", "-aq", "--filter", &format!("ancestor={id}")], SOON)?.lines() {
            host.docker(&["rm", "--force", container], SOON)?;
        }
        host.docker(&["rmi", "--force", id], SOON)?;
    }
    host.unit_start("muster-agent")?;
    ensure!(!ids.is_empty(), "{} has no {repository}", host.name());
    Ok(())
}

fn password_is_hidden(platform: &Platform, hosts: &[Host]) -> Result<()> {
    for command in [&["registry", "ls"][..], &["audit"], &["events"]] {
        ensure!(!platform.cli.run(command)?.contains(PASSWORD), "`muster {}` shows it", command.join(" "));
    }
    for host in hosts {
        let found = host.exec(&["grep", "-rl", "--exclude-dir=members", PASSWORD, "/var/lib/muster"])?;
        ensure!(found.stdout.is_empty(), "{}: {}", host.name(), found.stdout);
        for unit in ["muster-agent", "muster-coordinator"] {
            let log = std::fs::read_to_string(host.log_file(unit)).unwrap_or_default();
            ensure!(!log.contains(PASSWORD), "it is in the log of {unit} on {}", host.name());
        }
    }
    Ok(())
}

/// A Docker Hub name is pulled through a mirror of the spec, and a failing pull leaves the old container running.
pub fn mirror(platform: &Platform) -> Result<Value> {
    let (hosts, base) = (platform.hosts()?, base_spec(platform)?);
    let maker = hosts.last().context("no host")?;
    let mirror = platform.testbed.registry(5002, None)?;
    publish(maker, &mirror, "hub/library/shop:1", "one")?;
    let settings = format!("images:\n  mirrors:\n    docker.io: [\"{}/hub\"]\n", mirror.address());
    platform.cli.run(&["--yes", "apply", &write_spec(platform, &base, "shop:1", &settings)?])?;
    runs(platform, "one")?;
    publish(maker, &mirror, "hub/library/shop:2", "two")?;
    mirror.stop()?;
    platform.cli.run(&["--yes", "apply", "--detach", &write_spec(platform, &base, "shop:2", &settings)?])?;
    wait("the cause in the status", SOON, || {
        let operations = platform.status()?.operations;
        ensure!(operations.iter().any(|one| one.step.contains("cannot be reached")), "{operations:?}");
        Ok(())
    })?;
    runs(platform, "one")?;
    mirror.start()?;
    runs(platform, "two")?;
    platform.wait_healthy(SERVICE, SOON)?;
    wait("the end of the update", SOON, || {
        platform.status()?.operations.is_empty().then_some(()).context("it runs")
    })?;
    mirror.stop()?;
    remove_service(platform)?;
    platform.apply(
        &base.replace("services:\n", if base.ends_with("services:\n") { "" } else { "services:\n" }),
    )?;
    Ok(json!({}))
}

/// The writer's image is built on one host and copied to the others, also to one that loses it later.
pub fn host_build(platform: &Platform) -> Result<Value> {
    const WRITER: &str = "muster/writer:0.1.0";
    let hosts = platform.hosts()?;
    let (first, last) = (hosts.first().context("no host")?, hosts.last().context("no host")?);
    let remove = |host: &Host| {
        let keepers =
            host.docker(&["ps", "-aq", "--filter", &format!("label=muster.keeps={WRITER}")], SOON)?;
        keepers.lines().try_for_each(|id| host.docker(&["rm", "--force", id], SOON).map(drop))?;
        let ids = host.docker(&["images", "--quiet", "--filter", "reference=*/writer"], SOON)?;
        ids.lines()
            .collect::<BTreeSet<_>>()
            .into_iter()
            .try_for_each(|id| host.docker(&["rmi", "--force", id], SOON).map(drop))
    };
    // By content: a copy does not move a name that the receiving host already has.
    let everywhere = || {
        let built = first.docker(&["inspect", "--format", "{{.Id}}", WRITER], SOON)?;
        wait("the image on every host", SOON, || {
            hosts.iter().try_for_each(|host| host.docker(&["inspect", built.trim()], SOON).map(drop))
        })
    };
    hosts.iter().try_for_each(remove)?;
    let mut mirror = std::process::Command::new(platform.testbed.config().bin_dir.join("testbed"));
    ensure!(mirror.args(["hub-mirror"]).status()?.success(), "no Docker Hub mirror");
    let failed = platform.cli.output(&["image", "build", "busybox"])?;
    let said = String::from_utf8_lossy(&failed.stderr);
    let tried = BTreeSet::from_iter(said.lines().filter(|line| line.starts_with("Building ")));
    ensure!(
        failed.status.code() == Some(1) && said.contains("build needs") && tried.len() == 2,
        "a build without its base: {said}"
    );
    let registry = platform.testbed.registry(5001, Some(("ci", PASSWORD)))?;
    let builder = muster_testbed::Builder::start(platform.testbed.config())?;
    let base = registry.push(|words| builder.docker_command(words), "debian:13-slim", "bases/debian:13")?;
    let argument = format!("WRITER_BASE_IMAGE={base}");
    let build = ["image", "build", "writer", "--host", first.name(), "--build-arg", &argument];
    let said = String::from_utf8(platform.cli.output(&build)?.stderr)?;
    ensure!(said.contains("muster registry login"), "a base image behind a login: {said}");
    log_in(platform, &registry)?;
    let stages = || first.docker(&["images", "--quiet", "--filter", "dangling=true"], SOON);
    let before = stages()?;
    platform.cli.run(&build)?;
    ensure!(stages()?.lines().all(|id| before.contains(id)), "a build stage was left behind");
    ensure!(first.docker(&["inspect", &base], SOON).is_err(), "the base image was left behind");
    password_is_hidden(platform, &hosts)?;
    platform.cli.run(&["registry", "logout", &registry.address()])?;
    registry.stop()?;
    everywhere()?;
    last.unit_stop("muster-agent")?;
    remove(last)?;
    last.unit_start("muster-agent")?;
    everywhere()?;
    let left = exec(first, &["sh", "-c", "ls -A /var/lib/muster/agent/images"])?;
    ensure!(left.is_empty(), "archives were left behind: {left}");
    Ok(json!({}))
}
