//! Drains a host under writes to every engine.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::ids::Slot;
use muster_model::view::{ExplainView, MemberView, PlatformView};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::platform::{IMAGES, end, wait_whole, writers};
use crate::cli::code_in;
use crate::platform::Platform;
use crate::scenarios::hosts::replacement::{family, victim};
use crate::suite::Scenario;

pub const DRAIN: Scenario = Scenario {
    name: "all-engines-drain",
    what: "draining the host of PostgreSQL's primary loses no write of any engine, and gives a reason for each member that stays",
    hosts: 4,
    images: IMAGES,
    runs: 3,
    act: drain,
    ..Scenario::DEFAULT
};

const BEFORE: Duration = Duration::from_secs(5);

/// The members on a host that are not retiring.
fn on<'a>(status: &'a PlatformView, host: &'a Host) -> impl Iterator<Item = &'a MemberView> {
    let members = status.services.iter().flat_map(|service| &service.members);
    members.filter(|member| member.host.as_str() == host.name() && member.state != "retiring")
}

/// Drains a host and returns the members that stay. The command must then fail, and give a reason for each.
pub fn drain_host(platform: &Platform, host: &Host) -> Result<Vec<Slot>> {
    let out = platform.cli.output(&["-o", "json", "--yes", "host", "drain", host.name()])?;
    let printed = String::from_utf8_lossy(&out.stdout);
    let left: Vec<Slot> = on(&platform.status()?, host).map(|member| member.slot.clone()).collect();
    let explained: ExplainView = platform.cli.json(&["explain", host.name()])?;
    for slot in left.iter().map(Slot::to_string) {
        let has_reason = explained.members.iter().any(|member| member.stays && member.text.contains(&slot));
        ensure!(has_reason && printed.contains(&slot), "{slot} stays without a reason: {out:?}");
    }
    ensure!(out.status.success() == left.is_empty(), "{left:?} stay: {out:?}");
    ensure!(left.is_empty() || code_in(&out).as_deref() == Some("drain-incomplete"), "{out:?}");
    Ok(left)
}

fn drain(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    let status = wait_whole(platform)?;
    let postgres = status.services.iter().find(|service| service.kind.as_str() == "postgres");
    let postgres = postgres.context("the spec has no PostgreSQL")?.name.as_str();
    let host = &victim(platform, postgres)?;
    let client = hosts.iter().find(|other| other.name() != host.name()).context("no other host")?;
    let members = on(&status, host).count();
    let writers = writers(platform, client)?;
    sleep(BEFORE);
    let begin = Instant::now();
    let left = drain_host(platform, host);
    let took = begin.elapsed().as_secs_f64();
    platform.cli.run(&["host", "uncordon", host.name()])?;
    let left = left?;
    for service in family(platform, postgres)? {
        ensure!(left.iter().all(|slot| slot.service != service.name), "{left:?} stay");
    }
    wait_whole(platform)?;
    let writes = end(writers, &[])?;
    Ok(json!({ "drained_s": took, "members": members, "stay": left, "writes": writes }))
}
