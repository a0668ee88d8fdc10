//! A small change to a large image: `muster deploy` beside a push to a local registry and Swarm's start-first update.

use std::io::Read as _;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use muster_bench::rounds::{Measure, report};
use muster_testbed::Host;
use serde_json::Value;

use super::swarm::{NETWORK, Swarm};
use super::{LONGEST, Side as _};
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::gateway::https::Client;
use crate::scenarios::gateway::load::get;
use crate::scenarios::install::provision::succeeded;
use crate::specs;

const NAME: &str = "large.example.test";
/// Both sides run it every 2 s, which is Muster's default.
const CHECK: &str = "wget -qO /dev/null http://127.0.0.1:8080/";
const BASE: &str = "FROM muster/busybox:1.35\nLABEL muster.image=\"\"\nCOPY data /base\nCMD trap exit TERM; httpd -f -p 8080 -h /www & wait\n";
const CHANGE: &str = "FROM base:1\nCOPY data index.html /www/\n";
const SENT_MAX: u64 = 2 << 20;

/// Returns the number of missed targets.
pub fn beside_registry(platform: &Platform, rounds: usize) -> Result<usize> {
    platform.up()?;
    let swarm = Swarm::up(platform)?;
    // On each side, a fourth host has the operator's Docker.
    let (laptop, operator) = (platform.testbed.up(4)?.remove(3), swarm.testbed.up(4)?.remove(3));
    let build = |name: &str, dockerfile, size| {
        [&laptop, &operator].iter().try_for_each(|host| build(host, name, dockerfile, size))
    };
    let registry = swarm.testbed.registry(5001, None)?;
    let image = |version: usize| format!("{}/large:{version}", registry.address());
    step("both sides get 500 MiB", || {
        build("base:1", BASE, 500)?;
        build(&image(0), CHANGE, 1)?;
        create(&swarm, &operator, &image(0))?;
        apply(platform, "")?;
        deploy(platform, &laptop, &image(0))
    })?;
    let mut measures = [
        Measure::new("serving, default soak of 2 s, s", 0.8, false),
        Measure::new("serving, no soak, s", 0.8, false),
    ];
    let (mut version, mut most) = (0, 0);
    for (measure, update) in measures.iter_mut().zip(["", "soak: 0s"]) {
        apply(platform, update)?;
        for _ in 0..rounds {
            version += 1;
            let name = image(version);
            build(&name, CHANGE, 1)?;
            let first = (version % 2 == 0).then(|| update_swarm(&swarm, &operator, &name));
            let (ours, sent) = deploy(platform, &laptop, &name)?;
            measure.pairs.push((ours, first.unwrap_or_else(|| update_swarm(&swarm, &operator, &name))?));
            most = most.max(sent);
        }
    }
    println!("most bytes sent for one change: {most}; the target is under {SENT_MAX}");
    let missed = report(&measures, "SWARM")? + usize::from(most >= SENT_MAX);
    registry.stop()?;
    swarm.down()?;
    platform.testbed.down(false, false).map(|()| missed)
}

/// Builds an image with so many MiB of random data, whose page is its name.
fn build(operator: &Host, name: &str, dockerfile: &str, mebibytes: u64) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let path: &Path = directory.path();
    std::io::copy(
        &mut fs::File::open("/dev/urandom")?.take(mebibytes << 20),
        &mut fs::File::create(path.join("data"))?,
    )?;
    fs::write(path.join("index.html"), name)?;
    fs::write(path.join("Dockerfile"), dockerfile)?;
    succeeded(operator.docker_command(&["build", "--tag", name]).arg(path).env("DOCKER_BUILDKIT", "0"))
        .map(drop)
}

fn apply(platform: &Platform, update: &str) -> Result<()> {
    let services = format!(
        "  edge: {{ kind: gateway, replicas: 3 }}\n  large:\n    kind: app\n    build: .\n    image: muster/busybox:1.35\n    \
         update: {{ {update} }}\n    probe: {{ exec: {{ argv: [sh, -c, \"{CHECK}\"] }} }}\n    routes: [{{ host: {NAME}, port: 8080 }}]\n"
    );
    let file = platform.write_spec("spec.yaml", &specs::platform(&platform.settings, &[services]))?;
    platform.cli.run(&["--yes", "apply", "--detach", "--no-build", &file.to_string_lossy()])?;
    platform.wait_healthy("edge", LONGEST).map(drop)
}

/// The seconds until a gateway responds with the new version, and the bytes that were sent.
fn deploy(platform: &Platform, operator: &Host, image: &str) -> Result<(f64, u64)> {
    let (tls, gateway) = (Client::of_platform(platform)?.tls()?, platform.hosts()?[0].address());
    let mut command =
        platform.cli.command_on(operator, &["-o", "json", "deploy", "large", "--image", image])?;
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let (started, mut child) = (Instant::now(), command.spawn()?);
    let serves = || get(&tls, NAME, gateway).is_ok_and(|page| page == image);
    while !serves() && child.try_wait()?.is_none() {
        thread::sleep(Duration::from_millis(50));
    }
    let (seconds, output) = (started.elapsed().as_secs_f64(), child.wait_with_output()?);
    ensure!(output.status.success() && serves(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok((
        seconds,
        serde_json::from_slice::<Value>(&output.stdout)?["sent_bytes"].as_u64().context("no `sent_bytes`")?,
    ))
}

fn create(swarm: &Swarm, operator: &Host, image: &str) -> Result<()> {
    operator.docker(&["push", image], LONGEST)?;
    swarm.fleet().hosts.iter().try_for_each(|host| host.docker(&["pull", image], LONGEST).map(drop))?;
    let options = "service create --quiet --no-resolve-image --name large --endpoint-mode dnsrr --update-order start-first --health-interval 2s";
    swarm
        .manager(&Vec::from_iter(options.split(' ').chain([
            "--network",
            NETWORK,
            "--health-cmd",
            CHECK,
            image,
        ])))
        .map(drop)
}

/// The seconds until the new container is healthy, which is when Swarm begins to route to it.
fn update_swarm(swarm: &Swarm, operator: &Host, image: &str) -> Result<f64> {
    let started = swarm.fleet().now();
    operator.docker(&["push", image], LONGEST)?;
    swarm.manager(&["service", "update", "--quiet", "--no-resolve-image", "--image", image, "large"])?;
    let running: u128 = wait("the new task", LONGEST, || {
        let task = swarm.manager(&["service", "ps", "--quiet", "--filter=desired-state=running", "large"])?;
        let status = swarm.manager(&[
            "inspect",
            "--type=task",
            "--format={{.Status.State}} {{.Status.Timestamp.UnixNano}}",
            task.trim(),
        ])?;
        Ok(status.trim().strip_prefix("running ").context("it does not run")?.parse()?)
    })?;
    Ok(Duration::from_nanos(running.checked_sub(started).context("the task is the old one")?.try_into()?)
        .as_secs_f64())
}
