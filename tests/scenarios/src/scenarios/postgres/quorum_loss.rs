//! PostgreSQL permanently loses the quorum of its etcd, with two of five hosts or with all of etcd's data. An operator's
//! confirmations recover the service.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use muster_model::view::{MemberView, OperationState, OperationView};
use serde_json::{Value, json};

use super::bootstrap::spec_with;
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::hosts::replacement::{longest_gap, wait_whole};
use crate::scenarios::network::audiences::container;
use crate::specs;
use crate::suite::{Effect, Scenario};
use crate::writer::{Writer, connections, judge_losses};

pub const LOST: Scenario = Scenario {
    name: "postgres-hosts-lost",
    what: "PostgreSQL recovers from the permanent loss of two of five hosts, including the primary's, and loses writes only after a confirmation",
    hosts: 5,
    runs: 3,
    effect: Effect::Spends,
    act: lost,
    ..Scenario::DEFAULT
};

pub const ETCD_LOST: Scenario = Scenario {
    name: "etcd-lost",
    what: "after all etcd members have lost their data, one confirmation recovers PostgreSQL without a backup or a lost write",
    hosts: 3,
    act: etcd_lost,
    ..LOST
};

const HEALTHY: Duration = Duration::from_secs(180);
const SERVES: Duration = Duration::from_secs(400);
const WHOLE: Duration = Duration::from_secs(600);
/// The time until the mass-failure hold is active.
const HELD: Duration = Duration::from_secs(60);

fn lost(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    hosts[3..].iter().try_for_each(|host| platform.join_coordinator(host))?;
    platform.wait_for_voters(5)?;
    platform.apply(&spec_with(platform, specs::IMAGE, "    replace_after: 40s\n")?)?;
    let name = platform.settings.service.as_str();
    platform.wait_healthy(name, HEALTHY)?;
    let gone = worst_pair(platform)?;
    let client =
        hosts.iter().find(|host| !gone.contains(&host.name().to_owned())).context("no other host")?;
    let writer = Writer::start(client.clone(), "lost", &connections(platform, "write")?, 9_411)?;
    writer.wait_steady()?;
    sleep(Duration::from_secs(3));
    for host in &gone {
        platform.testbed.host(host)?.kill()?;
    }
    let begin = Instant::now();
    // The command is refused while no hold is active.
    wait("the mass-failure hold", HELD, || platform.cli.run(&["--yes", "host", "release-hold"]))?;
    let confirmed = answered(platform)?;
    let serves_s = begin.elapsed().as_secs_f64();
    wait_whole(platform, name, None, WHOLE)?;
    let whole_s = begin.elapsed().as_secs_f64();
    // The hosts return after their members were replaced.
    for host in &gone {
        platform.testbed.start(host)?;
    }
    sleep(Duration::from_secs(20));
    wait_whole(platform, name, None, HEALTHY)?;
    let summary = writer.with_endpoints(&connections(platform, "write")?)?.finish()?;
    let (acked, missing) = (&summary["acked"], summary["acked_lost_count"].as_u64().context("no losses")?);
    let was_warned = confirmed.iter().any(|code| code == "postgres-confirm-failover");
    ensure!(missing == 0 || was_warned, "{missing} rows are lost, and nobody was asked: {summary}");
    // The other scenarios of this table expect three coordinators.
    platform.testbed.down(false, false)?;
    Ok(
        json!({ "confirmed": confirmed, "serves_after_s": serves_s, "whole_after_s": whole_s, "acked": acked, "acked_lost": missing }),
    )
}

fn etcd_lost(platform: &Platform) -> Result<Value> {
    let name = platform.settings.service.as_str();
    wait_whole(platform, name, None, HEALTHY)?;
    let (primary, host) = platform.leader(name)?;
    let writer = Writer::start(host, "etcd-lost", &connections(platform, "write")?, 9_411)?;
    writer.wait_steady()?;
    let (hosts, members) = (platform.hosts()?, platform.service(&format!("{name}-etcd"))?.members);
    hosts.iter().try_for_each(|host| host.unit_stop("muster-agent"))?;
    for member in &members {
        let host = platform.testbed.host(member.host.as_str())?;
        host.docker(&["kill", &container(&host, member)?], HEALTHY)?;
        exec(&host, &["rm", "-r", &format!("/var/lib/muster/agent/members/{}", member.member)])?;
    }
    hosts.iter().try_for_each(|host| host.unit_start("muster-agent"))?;
    let question = wait("a request for confirmation", HEALTHY, || {
        let operations: Vec<OperationView> = platform.cli.json(&["op", "ls"])?;
        operations.into_iter().find(|op| op.code == "postgres-etcd-lost").context("none yet")
    })?;
    let begin = Instant::now();
    platform.cli.run(&["--yes", "op", "continue", &question.id.to_string()])?;
    wait_whole(platform, name, None, SERVES)?;
    let whole_s = begin.elapsed().as_secs();
    ensure!(platform.leader(name)?.0.member == primary.member, "another member is the primary");
    let gap = longest_gap(&writer.acknowledged()?);
    judge_losses(&writer.finish()?, 100)?;
    Ok(json!({ "whole_after_s": whole_s, "max_gap_ms": gap }))
}

/// The primary's host, and another that has an etcd member and, if possible, the synchronous standby.
fn worst_pair(platform: &Platform) -> Result<Vec<String>> {
    let status = platform.status()?;
    let name = platform.settings.service.as_str();
    let members = |wanted: &str| -> Vec<MemberView> {
        let service = status.services.iter().find(|service| service.name.as_str() == wanted);
        service.map(|service| service.members.clone()).unwrap_or_default()
    };
    let (databases, locks) = (members(name), members(&format!("{name}-etcd")));
    let leader =
        databases.iter().find(|m| m.role.as_deref() == Some("leader")).context("nobody leads")?.host.clone();
    let weight = |host: &str| {
        let here = |m: &&MemberView| m.host.as_str() == host;
        let protects = databases.iter().filter(here).any(|m| m.role.as_deref() == Some("sync_standby"));
        (locks.iter().filter(here).count(), protects)
    };
    let others = status.hosts.iter().map(|host| host.name.as_str()).filter(|host| *host != leader.as_str());
    let second = others.max_by_key(|host| weight(host)).context("no other host")?;
    Ok(vec![leader.to_string(), second.to_owned()])
}

/// Confirms every paused operation until there is a primary again, and returns their codes.
fn answered(platform: &Platform) -> Result<Vec<String>> {
    let begin = Instant::now();
    let mut confirmed = Vec::new();
    while begin.elapsed() < SERVES {
        let operations: Vec<OperationView> = platform.cli.json(&["op", "ls"])?;
        for op in operations.iter().filter(|op| op.state == OperationState::NeedsOperator) {
            confirmed.push(op.code.clone());
            platform.cli.run(&["--yes", "op", "continue", &op.id.to_string()])?;
        }
        let service = platform.service(platform.settings.service.as_str())?;
        if service.members.iter().any(|m| m.ready && m.role.as_deref() == Some("leader")) {
            return Ok(confirmed);
        }
        sleep(Duration::from_secs(1));
    }
    bail!("nobody takes writes {SERVES:?} after the loss; asked: {confirmed:?}")
}
