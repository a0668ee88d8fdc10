//! A client that knows one address and the standard port keeps connecting while proxies are lost.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::audiences::{container, reaches};
use super::dead_host::Idle;
use super::dns::looked_up;
use super::service_names::proxies;
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::hosts::replacement::wait_whole;
use crate::scenarios::postgres::bootstrap::bootstrap;
use crate::suite::Scenario;

pub const STABLE_NAME: Scenario = Scenario {
    name: "stable-name",
    what: "a cached service address survives a killed proxy and, with all coordinators down, an agent restart and the loss of a proxy's host",
    runs: 3,
    medians: &[("failed", 1.0)],
    act: stable_name,
    ..Scenario::DEFAULT
};

const WHOLE: Duration = Duration::from_secs(180);
const DOCKER: Duration = Duration::from_secs(30);
const PORT: u16 = 5432;
/// Successful connections that must follow each fault.
const AFTER: usize = 40;
/// Idle connections: enough for each pair of a proxy and a replica to get some.
const IDLE: usize = 24;

/// Connects ten times a second, and counts an attempt if PostgreSQL itself answers its request for TLS.
struct Caller {
    host: Host,
    id: String,
}

impl Caller {
    fn start(host: Host, id: String, address: &str) -> Result<Self> {
        let script = format!(
            "rm -f /tmp/stop; : >/tmp/calls; for _ in $(seq 3000); do [ -e /tmp/stop ] && break; \
             (printf '\\0\\0\\0\\10\\4\\322\\26\\57'; sleep 0.1) | nc -w 5 {address} {PORT} | grep -q '^[SN]' \
             && echo ok || echo failed; done >>/tmp/calls"
        );
        host.docker(&["exec", "-d", &id, "sh", "-c", &script], DOCKER)?;
        Ok(Self { host, id })
    }

    fn count(&self, result: &str) -> Result<usize> {
        let calls = self.host.docker(&["exec", &self.id, "cat", "/tmp/calls"], DOCKER)?;
        Ok(calls.lines().filter(|line| *line == result).count())
    }

    /// Returns how many attempts failed. A connection that is open when its proxy ends does fail.
    fn survives(&self, what: &str, fault: impl FnOnce() -> Result<()>) -> Result<usize> {
        let before = wait("the client runs", DOCKER, || self.count("failed"))?;
        fault()?;
        let wanted = self.count("ok")? + AFTER;
        wait(what, Duration::from_secs(60), || {
            ensure!(self.count("ok")? >= wanted, "{} attempts failed", self.count("failed")? - before);
            Ok(())
        })?;
        let failed = self.count("failed")? - before;
        ensure!(failed <= 3, "{failed} attempts failed: {what}");
        Ok(failed)
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        self.host.docker(&["exec", &self.id, "touch", "/tmp/stop"], DOCKER).ok();
    }
}

fn stable_name(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    wait_whole(platform, service, None, WHOLE)?;
    // Earlier host faults move the clients, and they do not move back. New ones are spread over all hosts.
    for name in ["dbclient", "outsider"] {
        platform.cli.run(&["--yes", "service", "remove", name, "--destroy-data"])?;
    }
    bootstrap(platform)?;
    // The primary stays: its failover would interrupt clients whatever the proxies do.
    let (_, host) = platform.leader(service)?;
    let proxy = proxies(platform)?.into_iter().find(|proxy| proxy.host.as_str() != host.name());
    let proxy = proxy.context("no proxy away from the primary")?;
    let lost = platform.testbed.host(proxy.host.as_str())?;
    let local = |name: &str| {
        let members = platform.wait_healthy(name, WHOLE)?.members;
        members
            .into_iter()
            .find(|member| member.host.as_str() == host.name())
            .context("no client on the host")
    };
    let (client, outsider) = (local("dbclient")?, local("outsider")?);
    let id = container(&host, &client)?;
    let addresses = looked_up(&host, &id, service)?;
    let address = addresses.first().filter(|_| addresses.len() == 1).context("not exactly one address")?;
    ensure!(reaches(&host, &id, &format!("{service}-read"), PORT)?, "the name for reads does not answer");
    ensure!(!reaches(&host, &container(&host, &outsider)?, address, PORT)?, "an outsider gets through");
    let url = host.docker(&["exec", &id, "cat", &format!("/muster/{service}/url")], DOCKER)?;
    ensure!(url.contains(&format!("@{service}:{PORT}/")) && !url.contains("${"), "the URL is not complete");

    let reads = looked_up(&host, &id, &format!("{service}-read"))?
        .into_iter()
        .next()
        .context("no address for reads")?;
    let caller = Caller::start(host.clone(), id, address)?;
    let killed = caller.survives("a proxy is killed", || {
        lost.docker(&["kill", &container(&lost, &proxy)?], DOCKER).map(drop)
    })?;
    wait_whole(platform, service, None, WHOLE)?;
    wait("both proxies are in use", DOCKER, || {
        ensure!(exec(&host, &["nft", "list", "table", "inet", "muster_links"])?.contains("numgen"), "one is");
        Ok(())
    })?;

    let coordinators: Vec<Host> = platform.hosts()?.into_iter().take(3).collect();
    coordinators.iter().try_for_each(|host| host.unit_stop("muster-coordinator"))?;
    let without_coordinators = || {
        let stopped = caller.survives("the agent is stopped", || host.unit_stop("muster-agent"));
        let started = caller.survives("the agent starts", || host.unit_start("muster-agent"));
        let restarted = stopped? + started?;
        let open = |to: &str, name: &str| {
            let one =
                |number| Idle::open(&host, &client, &format!("{to}/{PORT}"), &format!("{name}-{number}"));
            (0..IDLE).map(one).collect::<Result<Vec<_>>>()
        };
        // Only reads pass through a proxy.
        let (direct, proxied) = (open(address, "direct")?, open(&reads, "proxied")?);
        let samples = power_off(&caller, &lost, &proxied)?;
        ensure!(count_closed(&direct)? == 0, "connections to the primary were closed");
        anyhow::Ok((restarted, samples))
    };
    let outcome = without_coordinators();
    lost.start()?;
    coordinators.iter().try_for_each(|host| host.unit_start("muster-coordinator"))?;
    let (restarted, (powered_off, closed_s)) = outcome?;
    wait_whole(platform, service, None, WHOLE)?;
    Ok(json!({
        "failed": killed + restarted + powered_off, "failed_at_kill": killed, "failed_at_agent_restart": restarted,
        "failed_at_power_off": powered_off, "connected": caller.count("ok")?, "idle_closed_within_s": closed_s,
    }))
}

fn count_closed(idle: &[Idle]) -> Result<usize> {
    Ok(idle.iter().map(Idle::ended).collect::<Result<Vec<_>>>()?.into_iter().flatten().count())
}

/// Failed attempts, and the time by which the idle connections through the lost host were closed.
fn power_off(caller: &Caller, lost: &Host, idle: &[Idle]) -> Result<(usize, f64)> {
    let begin = Instant::now();
    let failed = caller.survives("a proxy's host loses power", || lost.kill())?;
    let closed = wait("idle connections are closed", Duration::from_secs(20), || {
        let closed = count_closed(idle)?;
        ensure!(closed > 0, "none is");
        Ok(closed)
    })?;
    ensure!(closed < IDLE, "connections through the other proxy were closed too");
    Ok((failed, begin.elapsed().as_secs_f64()))
}
