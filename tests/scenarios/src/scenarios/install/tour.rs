//! The README's tour from the Debian package, followed by host losses at bad moments while a client uses the site.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use muster_model::view::OperationState;
use muster_testbed::{Builder, Host};
use serde_json::{Value, json};

use super::provision::{Operator, empty_testbed, load, share_context};
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::all_engines::platform::whole;
use crate::scenarios::gateway::https::Client;
use crate::scenarios::gateway::pebble::Pebble;
use crate::scenarios::postgres::bulk_load;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "tour",
    what: "the README's example runs, and survives three host losses during a bulk load and three during a paused deploy",
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

const COMPOSE: &str = include_str!("../../../../../deploy/examples/compose/miniflux.yaml");
const CATEGORIES: &str = "https://feeds.example.test/v1/categories";
const APP: &str = "feeds";
const ROUNDS: usize = 3;
const SOON: Duration = Duration::from_secs(90);
/// Enough for an old primary to rewind or copy its data.
const REJOIN: Duration = Duration::from_secs(600);

/// A user of the feed reader's API.
struct Visitor {
    client: Client,
    gateways: Vec<Ipv4Addr>,
    login: String,
    sent: AtomicUsize,
    acknowledged: AtomicUsize,
}

impl Visitor {
    /// Creates categories until told to stop, and changes the gateway after an error. Returns the acknowledged ones.
    fn write(&self, stop: &AtomicBool) -> Vec<(String, Instant)> {
        let (mut written, mut errors) = (Vec::new(), 0);
        while !stop.load(Ordering::Relaxed) {
            let title = format!("category {}", self.sent.fetch_add(1, Ordering::Relaxed));
            let body = json!({ "title": title }).to_string();
            let options =
                ["--user", &self.login, "--connect-timeout", "1", "--max-time", "5", "--data", &body];
            if self
                .client
                .expect(201, self.gateways[errors % self.gateways.len()], CATEGORIES, &options)
                .is_ok()
            {
                written.push((title, Instant::now()));
                self.acknowledged.fetch_add(1, Ordering::Relaxed);
            } else {
                errors += 1;
            }
            sleep(Duration::from_millis(250));
        }
        written
    }

    fn wait_for_writes(&self) -> Result<()> {
        let before = self.acknowledged.load(Ordering::Relaxed);
        wait("the site accepts writes", SOON, || {
            ensure!(self.acknowledged.load(Ordering::Relaxed) >= before + 5, "too few are acknowledged");
            Ok(())
        })
    }

    fn read(&self) -> Result<BTreeSet<String>> {
        let get = || self.client.expect(200, self.gateways[0], CATEGORIES, &["--user", &self.login]);
        let categories: Vec<Value> = serde_json::from_str(&wait("the categories", SOON, get)?.body)?;
        Ok(categories.iter().filter_map(|it| it["title"].as_str()).map(str::to_owned).collect())
    }

    /// Writes during a fault that leaves a host off. The site must recover without it, and lose nothing.
    fn survives(&self, fault: impl FnOnce() -> Result<Host>) -> Result<Value> {
        let stop = AtomicBool::new(false);
        let (host, written) = scope(|threads| {
            let writer = threads.spawn(|| self.write(&stop));
            let host = self.wait_for_writes().and_then(|()| fault());
            let host = host.and_then(|host| self.wait_for_writes().map(|()| host));
            stop.store(true, Ordering::Relaxed);
            (host, writer.join())
        });
        host?.start()?;
        let (written, stored) = (written.map_err(|_| anyhow!("the writer panicked"))?, self.read()?);
        let lost: Vec<_> = written.iter().filter(|(title, _)| !stored.contains(title)).collect();
        ensure!(lost.is_empty(), "acknowledged writes are lost: {lost:?}");
        let gap = written.windows(2).map(|pair| (pair[1].1 - pair[0].1).as_millis()).max();
        Ok(json!({ "acked": written.len(), "max_gap_ms": gap }))
    }
}

fn run(platform: &Platform) -> Result<Value> {
    let testbed = empty_testbed(platform)?;
    let hosts = step("three empty hosts", || testbed.up(3))?;
    let mut operator = step("build and unpack the Debian package", || Operator::install(&testbed))?;
    let [a, b, c] = [0, 1, 2].map(|index| hosts[index].address());
    step("muster platform create", || {
        operator.run(&format!("platform create shop root@{a} root@{b} admin@{c}"))
    })?;
    share_context(&testbed, &operator.home.join(".config/muster/contexts/shop.json"))?;
    // These stand in for Docker Hub and Let's Encrypt.
    load(&testbed, &["miniflux", "traefik"])?;
    let pebble = Pebble::start(platform, a, Duration::from_secs(90 * 86_400))?;

    fs::write(operator.home.join("miniflux.yaml"), COMPOSE)?;
    let import = "import compose miniflux.yaml --ha --host feeds.example.test --acme-email ops@example.test";
    let (mut spec, _) =
        muster_spec::parse_document::<Value>(&operator.run(import)?).ok().context("invalid YAML")?;
    let services = spec["services"].as_object_mut().context("no services")?;
    let (edge, gateway) =
        services.iter_mut().find(|(_, it)| it["kind"] == "gateway").context("no gateway")?;
    let edge = edge.clone();
    gateway["acme"] = serde_json::from_str(&pebble.acme()?)?;
    fs::write(operator.home.join("platform.yaml"), spec.to_string())?;
    let builder = Builder::start(testbed.config())?;
    operator.environment.extend(builder.environment().iter().cloned());
    step("muster apply", || operator.run("--yes apply platform.yaml"))?;
    let members = platform.service(&edge)?.members;
    let gateways = members.iter().map(|member| Ok(testbed.host(member.host.as_str())?.address()));
    let gateways = gateways.collect::<Result<Vec<_>>>()?;
    pebble.resolve_to(gateways[0])?;
    step("muster drill run", || operator.run("--yes drill run kill-primary --service feeds-db"))?;
    let login = format!("admin:{}", operator.run("secret get admin-password")?.trim());
    let visitor =
        Visitor { client: pebble.client(), gateways, login, sent: 0.into(), acknowledged: 0.into() };

    let settle = || step("everything is healthy", || wait("health", REJOIN, || whole(platform)));
    let (mut loads, mut deploys) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        settle()?;
        loads.push(step("the primary's host loses power during a bulk load", || {
            visitor.survives(|| bulk_load::lose_primary(platform, "feeds-db"))
        })?);
    }
    spec["services"][APP]["command"] = json!(["/usr/bin/miniflux", "-no-such-flag"]);
    spec["services"][APP]["update"]["deadline"] = json!("20s");
    fs::write(operator.home.join("bad.yaml"), spec.to_string())?;
    for _ in 0..ROUNDS {
        settle()?;
        deploys.push(step("the app's host loses power during a paused bad deploy", || {
            visitor.survives(|| lose_app_in_bad_deploy(platform, &operator))
        })?);
        step("muster service rollback", || operator.run("--yes service rollback feeds"))?;
    }
    settle()?;
    Ok(json!({ "bulk_loads": loads, "bad_deploys": deploys }))
}

/// Returns the host, which is still off, once the app has all its replicas again.
fn lose_app_in_bad_deploy(platform: &Platform, operator: &Operator) -> Result<Host> {
    let serving = platform.service(APP)?.members;
    let outcome = operator.run("--yes apply bad.yaml");
    let operations = platform.status()?.operations;
    let is_paused =
        operations.iter().any(|it| it.service.as_str() == APP && it.state == OperationState::NeedsOperator);
    ensure!(outcome.is_err() && is_paused, "the deploy did not pause: {outcome:?}");
    let victim = serving.first().context("no member")?;
    let host = platform.testbed.host(victim.host.as_str())?;
    host.kill()?;
    wait("a replacement at the revision that served", SOON, || {
        let members = platform.service(APP)?.members;
        let good =
            members.iter().filter(|it| it.ready && it.host != victim.host && it.revision == victim.revision);
        ensure!(good.count() == serving.len(), "{members:?}");
        Ok(())
    })?;
    Ok(host)
}
