//! Deletes a member's data directory in each engine. It must not start empty, and `service replace` must rebuild it.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{MemberView, PlatformView};
use serde_json::{Map, Value, json};

use super::platform::{IMAGES, end, wait_whole, writers};
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::network::audiences::container;
use crate::suite::Scenario;

pub const LOST: Scenario = Scenario {
    name: "all-engines-volume-lost",
    what: "in each engine, a member whose data directory is missing is not started, and `service replace` rebuilds it without loss",
    images: IMAGES,
    runs: 3,
    act: volumes_lost,
    ..Scenario::DEFAULT
};

const ENGINES: [&str; 4] = ["postgres", "mariadb", "redis", "s3"];
const DOCKER: Duration = Duration::from_secs(120);
const SEEN: Duration = Duration::from_secs(60);
/// How long the member must stay stopped.
const WATCHED: Duration = Duration::from_secs(10);

fn volumes_lost(platform: &Platform) -> Result<Value> {
    let status = wait_whole(platform)?;
    let client = platform.hosts()?.into_iter().next().context("no host")?;
    let writers = writers(platform, &client)?;
    let mut samples = Map::new();
    for kind in ENGINES {
        let member = follower(&status, kind)?;
        let (detail, replaced_s) = lost(platform, &member).with_context(|| member.slot.to_string())?;
        samples.insert(kind.to_owned(), json!({ "said": detail, "replaced_s": replaced_s }));
    }
    samples.insert("writes".to_owned(), end(writers, &[])?);
    Ok(Value::Object(samples))
}

/// A member other than the primary, in the first service of a kind.
fn follower(status: &PlatformView, kind: &str) -> Result<MemberView> {
    let service = status.services.iter().find(|service| service.kind.as_str() == kind);
    let members = &service.with_context(|| format!("the file has no {kind}"))?.members;
    let follows = |member: &&MemberView| !matches!(member.role.as_deref(), Some("leader" | "master"));
    members.iter().find(follows).cloned().context("all lead")
}

/// Deletes a member's data and replaces it. Returns its status detail, and the seconds that the replacement took.
fn lost(platform: &Platform, member: &MemberView) -> Result<(String, f64)> {
    let host = platform.testbed.host(member.host.as_str())?;
    let running = container(&host, member)?;
    host.unit_stop("muster-agent")?;
    host.docker(&["stop", "-t", "60", &running], DOCKER)?;
    exec(&host, &["rm", "-r", &format!("/var/lib/muster/agent/members/{}", member.member)])?;
    host.unit_start("muster-agent")?;
    let service = member.slot.service.as_str();
    let told = wait("that its volume is lost", SEEN, || {
        let members = platform.service(service)?.members;
        let now = members.into_iter().find(|m| m.member == member.member).context("no member")?;
        ensure!(!now.ready && now.detail.contains("volume lost"), "{now:?}");
        Ok(now.detail)
    })?;
    sleep(WATCHED);
    ensure!(container(&host, member).is_err(), "it was started on an empty directory");
    let begin = Instant::now();
    // Retry, because the command is refused while another member's probe is late.
    wait("its replacement", SEEN, || {
        platform.cli.run(&["--yes", "service", "replace", &member.slot.to_string()])
    })?;
    wait_whole(platform)?;
    Ok((told, begin.elapsed().as_secs_f64()))
}
