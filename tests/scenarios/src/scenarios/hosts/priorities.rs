//! The classes of members, on hosts with a memory limit.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::{MemberView, PlatformView};
use muster_testbed::{Host, Testbed};
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::all_engines::platform::{end, wait_whole, writers};
use crate::scenarios::network::audiences::container;
use crate::suite::{Effect, Scenario};
use crate::{cases, specs};

pub const PRIORITIES: Scenario = Scenario {
    name: "priorities",
    what: "running members get their class without a restart, and an app that thrashes or leaks on a host with a memory limit moves no role",
    effect: Effect::Creates,
    act: run,
    ..Scenario::DEFAULT
};

/// Each host's memory, unless `MUSTER_TB_MEM` is set.
const HOST_MEMORY: u64 = 1_536 << 20;
const SOON: Duration = Duration::from_secs(30);
const UNDER_LOAD: Duration = Duration::from_secs(40);
/// Rereads a mapped file of twice its limit.
const THRASH: &str = "import mmap, os, time
f = open('/data/f', 'w+b')
for _ in range(256): f.write(bytes(1 << 20)); f.flush(); os.fsync(f.fileno())
m = mmap.mmap(f.fileno(), 0)
while True: sum(m[::4096]); print('harm done', flush=True)";
/// Leaks processes that are each smaller than any server, until one is killed.
const LEAK: &str = "import os, time
while True:
    if not os.fork(): kept = b'x' * (8 << 20); time.sleep(1e6)
    time.sleep(0.1)
    if os.waitpid(-1, os.WNOHANG)[0]: print('harm done', flush=True); os._exit(1)";

fn run(platform: &Platform) -> Result<Value> {
    let mut config = platform.testbed.config().clone();
    config.memory_bytes.get_or_insert(HOST_MEMORY);
    let (settings, cli) = (platform.settings.clone(), platform.cli.clone());
    let platform = &Platform { settings, cli, testbed: Testbed::new(config)? };
    platform.up()?;
    step("PostgreSQL", || platform.apply(&spec(platform, String::new())))?;
    let all: [(&str, &dyn Fn() -> Result<Value>); 3] = [
        ("running", &|| running(platform).map(|()| Value::Null)),
        ("thrash", &|| beside(platform, THRASH, "128MiB")),
        // The agent sees the machine's memory, so this fits. It stands for memory that other software on the host has taken.
        ("leak", &|| beside(platform, LEAK, "2GiB")),
    ];
    cases::run(&all)
}

fn spec(platform: &Platform, app: String) -> String {
    let postgres = format!("  {}: {{ kind: postgres }}\n", platform.settings.service);
    specs::platform(&platform.settings, &[postgres, app])
}

/// The start time of each member of the database, and whether it is the primary.
fn roles(status: &PlatformView) -> Vec<String> {
    let services = status.services.iter().filter(|service| service.kind.as_str() != "app");
    let line = |it: &MemberView| {
        format!("{} {:?} {}", it.slot, it.running_since, it.role.as_deref() == Some("leader"))
    };
    services.flat_map(|service| &service.members).map(line).collect()
}

/// Lowers the weight of running containers, as those of an earlier version have it.
fn running(platform: &Platform) -> Result<()> {
    let before = wait_whole(platform)?;
    let (_, host) = platform.leader(platform.settings.service.as_str())?;
    let mut expected = Vec::new();
    for (kind, settings) in [("postgres", "8192 268435456 536870912"), ("etcd", "12288 67108864 134217728")] {
        let mut members =
            before.services.iter().filter(|it| it.kind.as_str() == kind).flat_map(|it| &it.members);
        let member = members.find(|it| it.host.as_str() == host.name()).context("no member")?;
        let id = container(&host, member)?;
        host.docker(&["update", "--cpu-shares=1024", "--memory-reservation=8m", &id], SOON)?;
        expected.push((id, settings));
    }
    host.unit_restart("muster-agent")?;
    let format = "{{with .HostConfig}}{{.CpuShares}} {{.MemoryReservation}} {{.Memory}}{{end}}";
    for (id, settings) in expected {
        wait("the settings of its class", SOON, || {
            let found = host.docker(&["inspect", "-f", format, &id], SOON)?;
            ensure!(found.trim() == settings, "{found}");
            Ok(())
        })?;
    }
    ensure!(roles(&wait_whole(platform)?) == roles(&before), "a member was restarted");
    Ok(())
}

/// Runs a Python program on the primary's host, under writes from another.
fn beside(platform: &Platform, program: &str, memory: &str) -> Result<Value> {
    let before = roles(&wait_whole(platform)?);
    let (_, host) = platform.leader(platform.settings.service.as_str())?;
    let client =
        platform.hosts()?.into_iter().find(|it| it.name() != host.name()).context("no other host")?;
    // It waits for a signal, so that the rollout ends first.
    let gated = format!("import os, time\nwhile not os.path.exists('/tmp/go'): time.sleep(0.2)\n{program}");
    let app = json!({
        "kind": "app", "image": specs::IMAGE, "command": ["/opt/patroni/bin/python", "-c", gated],
        "networks": ["proxy"], "place": { "hosts": [host.name()] }, "resources": { "memory": memory, "pids": 1_000 },
        "volumes": [{ "name": "data", "path": "/data" }], "update": { "soak": "1s" },
    });
    let name = platform.settings.app.as_str();
    platform.apply(&spec(platform, format!("  {name}: {app}\n")))?;
    let id = container(&host, &platform.wait_healthy(name, SOON)?.members[0])?;
    let writers = writers(platform, &client)?;
    host.docker(&["exec", &id, "touch", "/tmp/go"], SOON)?;
    sleep(UNDER_LOAD);
    wait("the app's harm", SOON * 4, || has_harmed(&host, &id))?;
    let writes = end(writers, &[])?;
    let changed: Vec<String> =
        roles(&wait_whole(platform)?).into_iter().filter(|it| !before.contains(it)).collect();
    ensure!(changed.is_empty(), "restarted, promoted or demoted: {changed:?}; {writes}");
    ensure!(score(&host, &id)? == "300", "the app has another OOM score");
    Ok(writes)
}

fn has_harmed(host: &Host, id: &str) -> Result<()> {
    ensure!(host.docker(&["logs", id], SOON)?.contains("harm done"), "none yet");
    Ok(())
}

fn score(host: &Host, id: &str) -> Result<String> {
    let first = host.docker(&["inspect", "-f", "{{.State.Pid}}", id], SOON)?;
    Ok(exec(host, &["cat", &format!("/proc/{}/oom_score_adj", first.trim())])?.trim().to_owned())
}
