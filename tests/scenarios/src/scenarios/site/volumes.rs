//! Moves of a volume that two apps share, a manual failover, and the routine work of a standby.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{SOON, fresh_standby, place_of, remove, shell};
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::waiting::shared_mesh_outage;
use crate::specs;

/// Appends the time to a file ten times a second, and `stop` as its last write.
pub const WRITER: &str = r#"  files:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, "trap 'echo stop >>/data/log; exit' TERM; while :; do cut -d' ' -f1 /proc/uptime >>/data/log; usleep 100000; done"]
    volumes: ["data:/data"]
"#;
pub const STANDBY: &str = "    standby: { every: 10s }\n";
const READER: &str = "  reader:
    kind: app
    image: muster/busybox:1.35
    command: [sleep, inf]
    stop: { timeout: 1s }
    volumes: [{ name: data, path: /data, from: files }]
";
const FILL: &str = "mkdir -p /data/tree/empty; cd /data/tree; head -c 5000000 /dev/urandom >'a b'; ln 'a b' hard; \
    ln -s /etc/passwd link; truncate -s 50M sparse; chmod 640 sparse; touch -- -rf";
const DESCRIBE: &str = "cd /data/tree; stat -c '%N %A %u %h' ./*; md5sum hard sparse";

pub fn run(platform: &Platform) -> Result<Value> {
    let apply = |more| {
        platform.apply(&specs::platform(&platform.settings, &[WRITER.to_owned() + more, READER.to_owned()]))
    };
    step("apply", || apply(""))?;
    let tree = shell(platform, "files", &format!("{FILL}; {DESCRIBE}"))?;
    let has_left = |host: &str, stops: u32| {
        let found = wait("both apps run elsewhere", SOON, || {
            ensure!(place_of(platform, "reader")?.0.name() != host, "the reader is still on {host}");
            shell(platform, "reader", &format!("{DESCRIBE}; grep -c stop /data/log"))
        })?;
        ensure!(found.trim() == format!("{}\n{stops}", tree.trim()), "{tree} became {found}");
        Ok(place_of(platform, "files")?.0)
    };
    let first = place_of(platform, "files")?.0;
    step("replace", || platform.cli.run(&["--yes", "service", "replace", "files/1"]))?;
    let second = has_left(first.name(), 1)?;
    step("drain", || platform.cli.run(&["--yes", "host", "drain", second.name()]))?;
    let third = has_left(second.name(), 2)?;
    platform.cli.run(&["--yes", "host", "uncordon", second.name()])?;
    let standby = step("standby", || apply(STANDBY).and_then(|_| fresh_standby(platform, "files")))?;
    step("a shared fault moves nothing", || shared_mesh_outage(platform, &third))?;
    let kept = || {
        third
            .exec(&["sh", "-c", "find /var/lib/muster*/ -path '*/quarantine/*' -name sparse"])
            .map(|it| it.stdout.lines().count())
    };
    let kept_before = kept()?;
    step("failover by command", || {
        third.kill()?;
        wait("the host is down", SOON, || {
            ensure!(platform.service("files")?.members.iter().all(|it| !it.ready), "its member is ready");
            Ok(())
        })?;
        ensure!(
            platform.cli.run(&["--yes", "service", "replace", "files/1"]).is_err(),
            "the loss needed no confirmation"
        );
        platform.cli.run(&["--yes", "service", "replace", "files/1", "--confirm-lost"])?;
        has_left(third.name(), 2)
    })?;
    third.start()?;
    wait("the old data is in quarantine", SOON, || {
        ensure!(kept()? > kept_before, "it is not there");
        Ok(())
    })?;
    remove(platform, &["reader", "files"])?;
    Ok(json!({ "freeze_ms": standby.freeze_ms }))
}

/// Each pass reads this whole file during its freeze.
const LARGE_FILE: &str = "dd if=/dev/zero of=/data/log bs=1M count=1500 conv=notrunc";

pub fn long_freeze(platform: &Platform) -> Result<Value> {
    let app = format!("{WRITER}    probe: {{ exec: {{ argv: [\"true\"] }}, every: 1s, timeout: 1s }}\n");
    let apply = |more| platform.apply(&specs::platform(&platform.settings, &[app.clone() + more]));
    apply("")?;
    shell(platform, "files", LARGE_FILE)?;
    let count = || platform.cli.run(&["events"]).map(|text| text.matches("not ready").count());
    let before = count()?;
    apply("    standby: { every: 10s, max_freeze: 30s }\n")?;
    let freeze = wait("a freeze", SOON, || {
        platform.service("files")?.standby.pop().and_then(|it| it.freeze_ms).context("none yet")
    })?;
    ensure!(count()? == before, "a freeze of {freeze} made the member unready");
    wait("a small file", SOON, || shell(platform, "files", "echo kept >/data/log"))?;
    let host = place_of(platform, "files")?.0;
    platform.cli.run(&["--yes", "host", "maintenance", host.name()])?;
    ensure!(place_of(platform, "files")?.0.name() != host.name(), "the app has not moved");
    wait("its last writes", SOON, || shell(platform, "files", "grep kept /data/log; grep stop /data/log"))?;
    platform.cli.run(&["--yes", "host", "uncordon", host.name()])?;
    wait("the move has ended", SOON, || remove(platform, &["files"]))?;
    Ok(json!({ "freeze_ms": freeze }))
}
