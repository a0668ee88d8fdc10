//! The cost of copying a volume with many files, beside plain rsync over the same mesh.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use muster_bench::rounds::{Measure, report};
use muster_testbed::Host;
use serde_json::json;

use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::site::volumes::{STANDBY, WRITER};
use crate::scenarios::site::{SOON, fresh_standby, place_of, shell};
use crate::specs;

const DIGEST: &str = "cd /data; find tree -type f | sort | xargs cat | md5sum";

/// Returns the number of missed targets.
pub fn beside_rsync(platform: &Platform) -> Result<usize> {
    platform.up()?;
    let apply = |more| platform.apply(&specs::platform(&platform.settings, &[WRITER.to_owned() + more]));
    // Each directory has 1,000 files of 20 kB.
    let fill = |range: &str| {
        let (host, data) = data_of(platform)?;
        let one = "mkdir -p tree/$d; head -c 20000000 /dev/urandom | split -a 3 -b 20000 - tree/$d/";
        let script = format!("cd {data}; umask 022; for d in $(seq {range}); do {one}; done; sync -f .");
        ensure!(host.exec_within(&["sh", "-ec", &script], SOON)?.success(), "cannot create the files");
        Ok(())
    };
    let freeze = || {
        fresh_standby(platform, "files")
            .and_then(|_| Ok(fresh_standby(platform, "files")?.freeze_ms.unwrap_or_default()))
    };
    apply(STANDBY)?;
    let small = step("10,000 files", || fill("1 10").and_then(|()| freeze()))?;
    apply("")?;
    step("100,000 files", || fill("11 100"))?;
    let digest = shell(platform, "files", DIGEST)?;
    let plain = step("plain rsync", || plain_rsync(platform))?;
    let started = Instant::now();
    step("move", || platform.cli.run(&["--yes", "service", "replace", "files/1"]))?;
    let moved = started.elapsed().as_secs_f64();
    ensure!(shell(platform, "files", DIGEST)? == digest, "the files differ after the move");
    let pause: f64 = shell(platform, "files", "grep -C1 stop /data/log | xargs | awk '{ print $3 - $1 }'")?
        .trim()
        .parse()?;
    let large = step("their standby", || apply(STANDBY).and_then(|_| freeze()))?;
    println!(
        "{}",
        json!({ "move_s": moved, "pause_s": pause, "freeze_10000_ms": small, "freeze_100000_ms": large })
    );
    platform.testbed.down(false, false)?;
    let measure =
        Measure { pairs: vec![(moved - 10.0, plain)], ..Measure::new("move less 10 s, s", 1.2, false) };
    Ok(report(&[measure], "RSYNC")? + usize::from(pause > 10.0))
}

/// The host of the volume, and its directory there.
fn data_of(platform: &Platform) -> Result<(Host, String)> {
    let (source, container) = place_of(platform, "files")?;
    let data = source.docker(
        &[
            "inspect",
            "-f",
            r#"{{range .Mounts}}{{if eq .Destination "/data"}}{{.Source}}{{end}}{{end}}"#,
            &container,
        ],
        SOON,
    )?;
    Ok((source, data.trim().to_owned()))
}

/// The seconds that `rsync -a` and a sync take to another host.
fn plain_rsync(platform: &Platform) -> Result<f64> {
    let (source, data) = data_of(platform)?;
    let target =
        platform.hosts()?.into_iter().find(|host| host.name() != source.name()).context("no other host")?;
    let address =
        exec(&target, &["sh", "-c", "ip -4 -o address show muster0 | awk -F'[ /]+' '{ printf $4; exit }'"])?;
    // The mesh admits no other port, so the agent is stopped while its firewall is open.
    target.unit_stop("muster-agent")?;
    let serve = format!(
        "nft delete table inet muster; mkdir /var/lib/plain; \
         printf 'pid file=/run/plain.pid\\nreverse lookup=no\\n[plain]\\npath=/var/lib/plain\\nread only=no\\nuid=0\\n' >/run/plain.conf; \
         rsync --daemon --address {address} --config /run/plain.conf </dev/null"
    );
    exec(&target, &["sh", "-ec", &serve])?;
    let url = format!("rsync://{address}/plain/");
    wait("rsync's daemon", SOON, || exec(&source, &["rsync", &url]))?;
    let started = Instant::now();
    ensure!(source.exec_within(&["rsync", "-a", &data, &url], 5 * SOON)?.success(), "rsync failed");
    exec(&target, &["sync", "-f", "/var/lib/plain"])?;
    let seconds = started.elapsed().as_secs_f64();
    exec(&target, &["sh", "-ec", "kill $(cat /run/plain.pid)"])?;
    target.unit_start("muster-agent")?;
    wait("the mesh", SOON, || platform.cli.run(&["net", "check"]))?;
    Ok(seconds)
}
