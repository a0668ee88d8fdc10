//! Single-member services. They have no failover, so each fault interrupts writes, but none may lose one.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::ServiceView;
use serde_json::{Value, json};

use crate::platform::Platform;
use crate::scenarios::network::audiences::container;
use crate::specs;
use crate::suite::{Effect, Scenario};
use crate::writer::{Writer, connections_of, judge_losses};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "singles",
    what: "single-member MariaDB, Redis and S3 keep every acknowledged write through a kill, a restart and an update",
    images: &["mariadb-11", "mariadb-before", "minio", "minio-next", "redis-8", "redis-next"],
    runs: 3,
    effect: Effect::Spends,
    act: singles,
    ..Scenario::DEFAULT
}];

const WHOLE: Duration = Duration::from_secs(240);
const DOCKER: Duration = Duration::from_secs(60);
const BETWEEN: Duration = Duration::from_secs(4);
const FIRST_PORT: u16 = 9_461;

/// The three services with these images.
fn spec(platform: &Platform, images: [&str; 3]) -> String {
    let settings = &platform.settings;
    let names = [&settings.mariadb, &settings.cache_service, &settings.s3];
    let service = |((name, kind), image)| {
        format!(
            "  {name}:\n    kind: {kind}\n    mode: single\n    network: dbnet\n    image: {image}\n    update: {{ deadline: 90s, soak: 1s }}\n"
        )
    };
    let all: Vec<String> =
        names.into_iter().zip(["mariadb", "redis", "s3"]).zip(images).map(service).collect();
    specs::platform(settings, &all)
}

const BEFORE: [&str; 3] = [specs::MARIADB_BEFORE, specs::REDIS, specs::S3_IMAGE];
const AFTER: [&str; 3] = [specs::MARIADB, specs::REDIS_NEXT, specs::S3_NEXT];

/// Creates the services, and waits until they are healthy.
///
/// # Errors
/// They do not come up.
pub fn prepare(platform: &Platform) -> Result<()> {
    platform.up()?;
    platform.apply(&spec(platform, BEFORE))?;
    whole(platform).map(drop)
}

fn whole(platform: &Platform) -> Result<Vec<ServiceView>> {
    let settings = &platform.settings;
    let names = [&settings.mariadb, &settings.cache_service, &settings.s3];
    names.into_iter().map(|name| platform.wait_healthy(name.as_str(), WHOLE)).collect()
}

fn singles(platform: &Platform) -> Result<Value> {
    let services = whole(platform)?;
    let client = platform.hosts()?.into_iter().next_back().context("no host")?;
    let mut writers = Vec::new();
    for (port, service) in (FIRST_PORT..).zip(&services) {
        let (name, kind) = (service.name.as_str(), service.kind.as_str());
        let endpoints = connections_of(platform, name, "write")?;
        let writer = Writer::of(kind, client.clone(), &format!("single-{name}"), &endpoints, port)?;
        writer.wait_steady()?;
        writers.push((kind.to_owned(), writer));
    }
    for service in &services {
        let member = service.members.first().context("no member")?;
        let host = platform.testbed.host(member.host.as_str())?;
        host.docker(&["kill", &container(&host, member)?], DOCKER)?;
    }
    sleep(BETWEEN);
    for service in whole(platform)? {
        platform.cli.run(&["--yes", "service", "restart", service.name.as_str()])?;
    }
    whole(platform)?;
    sleep(BETWEEN);
    let before = whole(platform)?;
    platform.apply(&spec(platform, AFTER))?;
    for (service, before) in whole(platform)?.iter().zip(&before) {
        ensure!(service.revision > before.revision, "{} was not updated", service.name);
    }
    sleep(BETWEEN);
    let mut samples = json!({});
    for (kind, writer) in writers {
        let summary = writer.finish().with_context(|| kind.clone())?;
        judge_losses(&summary, 100).with_context(|| kind.clone())?;
        samples[kind] = json!({
            "acked": summary["acked"], "lost": summary["acked_lost_count"], "max_gap_ms": summary["max_gap_ms"],
        });
    }
    Ok(samples)
}
