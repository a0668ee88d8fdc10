//! Real drivers write through a failover from inside an app, given only the single-host URL or its parts.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::OperationState;
use muster_testbed::Host;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::specs;
use crate::suite::Scenario;

const fn scenario(
    name: &'static str,
    images: &'static [&'static str],
    act: fn(&Platform) -> Result<Value>,
) -> Scenario {
    let what = "real drivers in an app, with a claimed user, write through the loss of the host with the primary and a proxy";
    Scenario { name, what, images, act, ..Scenario::DEFAULT }
}

pub const SCENARIOS: &[Scenario] = &[
    scenario("drivers-postgres", &["drivers"], |platform| run(platform, "postgres", "", "url jdbc-url")),
    scenario("drivers-mariadb", &["drivers", "mariadb-11"], |platform| {
        run(platform, "mariadb", "", "url jdbc-url host port user password database ca")
    }),
    scenario("drivers-redis", &["drivers", "redis-8"], |platform| {
        run(platform, "redis", ", mode: replicated, replicas: 2", "url tls-url ca")
    }),
    scenario("drivers-s3", &["drivers", "minio"], |platform| {
        run(platform, "s3", "", "endpoint tls-endpoint access-key secret-key bucket region ca")
    }),
    super::outside::OUTSIDE,
];

const SERVICE: &str = "orders";
const APP: &str = "drivers";
const WHOLE: Duration = Duration::from_secs(240);
/// Writes that every driver must add before the fault, and again after it.
const WRITES: u64 = 20;

/// One driver's results, from `drivers.py report`.
#[derive(Debug, Serialize, Deserialize)]
struct Results {
    acknowledged: u64,
    over_tls: u64,
    lost: u64,
    longest_gap_ms: u64,
}

type Report = BTreeMap<String, Results>;

fn run(platform: &Platform, kind: &str, settings: &str, parts: &str) -> Result<Value> {
    let service = format!("  {SERVICE}: {{ kind: {kind}{settings} }}\n");
    step("create the service", || {
        platform.apply(&specs::platform(&platform.settings, std::slice::from_ref(&service)))?;
        platform.wait_healthy(SERVICE, WHOLE)
    })?;
    let victim = step("move the primary to a proxy's host", || victim(platform, kind))?;
    let home = platform.hosts()?.into_iter().find(|host| host.name() != victim.name()).context("one host")?;
    step("start the drivers", || {
        platform.apply(&specs::platform(&platform.settings, &[service, app(kind, parts, &home)]))?;
        platform.wait_healthy(APP, WHOLE)
    })?;
    let report = || -> Result<Report> {
        let command = ["exec", &format!("{APP}/1"), "--", "python3", "/drivers/drivers.py", "report", kind];
        Ok(serde_json::from_str(&platform.cli.run(&command)?)?)
    };
    let progress = |since: &Report| {
        wait("writes of every driver", WHOLE, || {
            std::thread::sleep(Duration::from_secs(2));
            let now = report()?;
            let before = |driver| since.get(driver).map_or(0, |results: &Results| results.acknowledged);
            ensure!(
                now.iter().all(|(driver, results)| results.acknowledged >= before(driver) + WRITES),
                "{now:?}"
            );
            Ok(now)
        })
    };
    step("every driver writes", || progress(&Report::new()))?;
    let after = step("cut the host's power; every driver writes again", || {
        victim.kill()?;
        if kind == "redis" {
            confirm_power_off(platform)?;
        }
        progress(&wait("the service", WHOLE, report)?)
    })?;
    for (driver, results) in &after {
        // Redis replicates asynchronously, so the write in flight at the fault can be lost.
        ensure!(results.lost <= u64::from(kind == "redis"), "{driver} lost writes: {results:?}");
        let promised = kind == "postgres" || driver.ends_with("-tls");
        ensure!(results.over_tls == if promised { results.acknowledged } else { 0 }, "{driver}: {results:?}");
    }
    step("start the host and remove the services", || {
        platform.testbed.start(victim.name())?;
        platform.cli.run(&["--yes", "service", "remove", APP, "--destroy-data"])?;
        platform.wait_healthy(SERVICE, WHOLE)?;
        platform.cli.run(&["--yes", "service", "remove", SERVICE, "--destroy-data"])
    })?;
    Ok(json!(after))
}

fn app(kind: &str, parts: &str, host: &Host) -> String {
    let variable =
        |part: &str| format!("      {}: ${{uses:{SERVICE}.{part}}}\n", part.to_uppercase().replace('-', "_"));
    let env: String = parts.split(' ').map(variable).collect();
    format!(
        "  {APP}:
    kind: app
    image: muster/drivers:1
    command: [python3, /drivers/drivers.py, run, {kind}]
    networks: [dbnet, cachenet, stornet]
    uses: [{{ service: {SERVICE}, database: shop }}]
    place: {{ hosts: [{}] }}
    resources: {{ memory: 768MiB }}
    stop: {{ timeout: 1s }}
    env:
{env}",
        host.name()
    )
}

/// A host with a proxy and, where the kind has one, the primary.
fn victim(platform: &Platform, kind: &str) -> Result<Host> {
    let proxies = platform.wait_healthy(&format!("{SERVICE}-proxy"), WHOLE)?.members;
    if kind == "s3" {
        return platform.testbed.host(proxies.first().context("no proxy")?.host.as_str());
    }
    let has_proxy = |host: &str| proxies.iter().any(|proxy| proxy.host.as_str() == host);
    let members = platform.service(SERVICE)?.members;
    let primary = members.iter().find(|member| matches!(member.role.as_deref(), Some("leader" | "master")));
    let host = primary.context("no primary")?.host.as_str();
    if has_proxy(host) {
        return platform.testbed.host(host);
    }
    let next =
        members.iter().find(|member| has_proxy(member.host.as_str())).context("no member beside a proxy")?;
    platform.cli.run(&["--yes", "service", "switchover", SERVICE, "--to", &next.slot.to_string()])?;
    platform.wait_healthy(SERVICE, WHOLE)?;
    platform.testbed.host(next.host.as_str())
}

fn confirm_power_off(platform: &Platform) -> Result<()> {
    wait("the request for confirmation", WHOLE, || {
        let operations = platform.status()?.operations;
        let paused =
            operations.iter().find(|one| one.state == OperationState::NeedsOperator).context("none")?;
        platform.cli.run(&["--yes", "op", "continue", &paused.id.to_string()]).map(drop)
    })
}
