//! Pushes that send only the layers that hosts lack.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::image::{PushState, PushView};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::wait;
use crate::platform::Platform;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "image-layers",
    what: "a 1 MiB change sends under 2 MiB, also to a new leader; the image runs and exports without its predecessors",
    act: layers,
    ..Scenario::DEFAULT
}];

const SOON: Duration = Duration::from_secs(60);
const BASE_MIB: u64 = 32;
const VERSIONS: [&str; 3] = ["muster-show/layers:1", "muster-show/layers:2", "muster-show/layers:3"];

fn layers(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    let [builder, second, third, ..] = hosts.as_slice() else { anyhow::bail!("three hosts are needed") };
    let [base, next, last] = VERSIONS;
    extend(builder, "muster/busybox:1.35", base, BASE_MIB)?;
    extend(builder, base, next, 1)?;
    extend(builder, base, last, 1)?;
    let full = push(platform, builder, base, true)?;
    ensure!(full > BASE_MIB << 20, "the first push had {full} bytes");
    let begin = Instant::now();
    let thin = push(platform, builder, next, true)?;
    let took = begin.elapsed().as_secs_f64();
    ensure!(thin < 2 << 20, "a change of 1 MiB had {thin} bytes");

    let leader = platform.leading_coordinator()?;
    leader.unit_stop("muster-coordinator")?;
    let elected = wait("another leader", SOON, || {
        ensure!(platform.leading_coordinator()?.name() != leader.name(), "the leader has not changed");
        Ok(())
    });
    leader.unit_start("muster-coordinator")?;
    elected?;
    let saved = push(platform, builder, last, false)?;
    ensure!(saved < 2 << 20, "a change of 1 MiB had {saved} bytes after a leader change");

    second.docker(&["rmi", base, next], SOON)?;
    third.docker(&["rmi", base, next, last], SOON)?;
    let path = platform.testbed.config().dir.join("layers.tar");
    let file = path.to_str().context("the path is not UTF-8")?;
    second.docker(&["save", "-o", file, last], SOON)?;
    let exported: PushView = platform.cli.json(&["image", "push", file])?;
    std::fs::remove_file(&path)?;
    ensure!(exported.bytes > BASE_MIB << 20, "a host without the base got {} bytes", exported.bytes);
    let sums = |host: &Host| {
        host.docker(&["run", "--rm", "--network", "none", last, "sh", "-c", "md5sum /bulk-*"], SOON)
    };
    let expected = sums(builder)?;
    ensure!(sums(second)? == expected && sums(third)? == expected, "the hosts have different files");
    let tags = builder.docker(&["image", "ls"], SOON)?;
    ensure!(!tags.contains("muster-transfer"), "a temporary tag is left: {tags}");
    for host in &hosts {
        host.docker(&["rmi", "-f", last, next, base], SOON)?;
    }
    Ok(json!({ "full_bytes": full, "thin_bytes": thin, "thin_s": took }))
}

/// Creates `name` from `base` and a layer of random bytes.
fn extend(host: &Host, base: &str, name: &str, mib: u64) -> Result<()> {
    let script = format!("dd if=/dev/urandom of=/bulk-{mib} bs=1M count={mib}");
    host.docker(&["rm", "-f", "layer-maker"], SOON).ok();
    host.docker(
        &["run", "--name", "layer-maker", "--network", "none", "--user", "0:0", base, "sh", "-c", &script],
        SOON,
    )?;
    host.docker(&["commit", "--change", "LABEL muster.image=", "layer-maker", name], SOON)?;
    host.docker(&["rm", "layer-maker"], SOON).map(drop)
}

/// Pushes from the builder's Docker, and returns the archive's size. Unless the CLI is `local` to that Docker's network, it
/// must fall back to `docker save`.
fn push(platform: &Platform, builder: &Host, name: &str, local: bool) -> Result<u64> {
    let words = ["-o", "json", "image", "push", name];
    let mut cli =
        if local { platform.cli.command_on(builder, &words)? } else { platform.cli.command(&words) };
    let output = cli.env("DOCKER_HOST", format!("unix://{}", builder.docker_socket().display())).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let view: PushView = serde_json::from_slice(&output.stdout)?;
    let loaded = view.hosts.iter().filter(|host| host.state == PushState::Loaded).count();
    ensure!(loaded + 1 == platform.hosts()?.len(), "{view:?}");
    Ok(view.bytes)
}
