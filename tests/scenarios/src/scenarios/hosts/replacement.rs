//! Permanent host loss, member replacement and scaling, with PostgreSQL.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::reason;
use muster_model::view::{AuditView, HealthWord, Liveness, MemberView, ServiceView};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::cli::code_in;
use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::postgres::bootstrap;
use crate::specs;
use crate::suite::{Effect, Scenario};
use crate::writer::{Writer, connections, connections_of, judge_losses};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "replace",
        what: "`service replace` replaces PostgreSQL's primary and an etcd member under writes, without loss",
        hosts: 4,
        runs: 3,
        act: replace,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "host-lost",
        what: "after the primary's host is lost, PostgreSQL's members on it are replaced on a spare host automatically and without loss",
        hosts: 4,
        runs: 3,
        act: host_lost,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "host-remove",
        what: "a lost host can be removed only after its members are replaced, and its agent is rejected when it returns",
        hosts: 4,
        runs: 3,
        effect: Effect::Spends,
        act: host_remove,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "scale",
        what: "PostgreSQL scales out, and in again while the new member is the primary, without a lost write",
        hosts: 4,
        runs: 3,
        act: scale,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "single-to-ha",
        what: "a single PostgreSQL becomes a cluster of three under writes, without a restart of its first member or a lost write",
        act: single_to_ha,
        ..Scenario::DEFAULT
    },
    crate::scenarios::postgres::quorum_loss::ETCD_LOST,
    crate::scenarios::postgres::quorum_loss::LOST,
];

const WHOLE: Duration = Duration::from_secs(180);
const WRITER_PORT: u16 = 9_411;

/// A service and its child services.
pub(crate) fn family(platform: &Platform, name: &str) -> Result<Vec<ServiceView>> {
    let status = platform.status()?;
    let ours =
        |s: &ServiceView| s.name.as_str() == name || s.owner.as_ref().is_some_and(|o| o.as_str() == name);
    Ok(status.services.into_iter().filter(ours).collect())
}

/// Waits until the service and its children are healthy, have no active member on `without`, and no operation runs.
pub(crate) fn wait_whole(
    platform: &Platform,
    name: &str,
    without: Option<&str>,
    deadline: Duration,
) -> Result<()> {
    wait("the whole family healthy", deadline, || {
        for service in family(platform, name)? {
            ensure!(
                service.health.word == HealthWord::Healthy,
                "{} is {}: {}",
                service.name,
                service.health.word,
                reason::join(&service.health.reasons)
            );
            let still = |m: &&MemberView| Some(m.host.as_str()) == without && m.state != "retiring";
            ensure!(!service.members.iter().any(|m| still(&m)), "{} is still on {without:?}", service.name);
        }
        let running = platform.status()?.operations;
        ensure!(running.is_empty(), "operation {} runs: {}", running[0].id, running[0].step);
        Ok(())
    })
}

/// Starts a writer on a host other than `avoid`.
fn writer(platform: &Platform, avoid: &str) -> Result<Writer> {
    let host = platform.hosts()?.into_iter().find(|host| host.name() != avoid).context("no other host")?;
    let writer = Writer::start(host, "hosts", &connections(platform, "write")?, WRITER_PORT)?;
    writer.wait_steady()?;
    Ok(writer)
}

/// Longest time between two acknowledged writes, in milliseconds.
pub(crate) fn longest_gap(acknowledged: &[u64]) -> u64 {
    acknowledged.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max().unwrap_or_default()
}

fn end(writer: Writer) -> Result<(u64, Value)> {
    let gap = longest_gap(&writer.acknowledged()?);
    let summary = writer.finish()?;
    judge_losses(&summary, 100)?;
    Ok((gap, summary["acked"].clone()))
}

/// Replaces the primary, and then an etcd member.
fn replace(platform: &Platform) -> Result<Value> {
    let name = platform.settings.service.as_str();
    wait_whole(platform, name, None, WHOLE)?;
    let (leader, host) = platform.leader(name)?;
    let writer = writer(platform, host.name())?;
    let begin = Instant::now();
    platform.cli.run(&["--yes", "service", "replace", &leader.slot.to_string()])?;
    let member_s = begin.elapsed().as_secs_f64();
    let after = platform.service(name)?;
    let new =
        after.members.iter().find(|m| m.slot == leader.slot && m.state != "retiring").context("no member")?;
    ensure!(new.member != leader.member && new.host != leader.host, "{leader:?} became {new:?}");
    let locks = format!("{name}-etcd");
    let old = platform.service(&locks)?.members.first().context("no etcd member")?.clone();
    let begin = Instant::now();
    platform.cli.run(&["--yes", "service", "replace", &old.slot.to_string()])?;
    let etcd_s = begin.elapsed().as_secs_f64();
    wait_whole(platform, name, None, WHOLE)?;
    let (gap, acked) = end(writer)?;
    Ok(json!({ "member_s": member_s, "etcd_s": etcd_s, "max_gap_ms": gap, "acked": acked }))
}

/// A host with both the primary and an etcd member. Switches over if necessary.
pub(crate) fn victim(platform: &Platform, name: &str) -> Result<Host> {
    let locks = platform.service(&format!("{name}-etcd"))?;
    let with_lock: BTreeSet<&str> = locks.members.iter().map(|m| m.host.as_str()).collect();
    let (leader, host) = platform.leader(name)?;
    if with_lock.contains(host.name()) {
        return Ok(host);
    }
    let service = platform.service(name)?;
    let candidate = service
        .members
        .iter()
        .find(|m| m.role.as_deref() == Some("sync_standby") && with_lock.contains(m.host.as_str()))
        .with_context(|| format!("neither {} nor its standby shares a host with etcd", leader.slot))?;
    platform.cli.run(&["--yes", "service", "switchover", name, "--to", &candidate.slot.to_string()])?;
    wait_whole(platform, name, None, WHOLE)?;
    platform.testbed.host(candidate.host.as_str())
}

/// A short `replace_after` for tests, in seconds.
const REPLACE_AFTER: u64 = 20;

/// Applies the spec with `REPLACE_AFTER`, and returns the usual spec.
pub(crate) fn impatient(platform: &Platform, name: &str) -> Result<String> {
    let usual = bootstrap::spec(platform, specs::IMAGE)?;
    let line = "    mode: ha\n";
    platform.apply(&usual.replace(line, &format!("{line}    replace_after: {REPLACE_AFTER}s\n")))?;
    wait_whole(platform, name, None, WHOLE)?;
    Ok(usual)
}

fn host_lost(platform: &Platform) -> Result<Value> {
    let name = platform.settings.service.as_str();
    let usual = impatient(platform, name)?;
    let host = victim(platform, name)?;
    let on_it = family(platform, name)?;
    let on_it = on_it.iter().flat_map(|s| &s.members).filter(|m| m.host.as_str() == host.name());
    let lost: Vec<String> = on_it.map(|m| m.slot.to_string()).collect();
    let writer = writer(platform, host.name())?;
    sleep(Duration::from_secs(5));
    let begin = Instant::now();
    host.kill()?;
    let whole = wait_whole(platform, name, Some(host.name()), Duration::from_secs(300));
    let whole_after = begin.elapsed().as_secs_f64();
    // The host returns with replaced members, which must do no harm.
    platform.testbed.start(host.name())?;
    whole?;
    wait("the late host's members gone", WHOLE, || {
        let left =
            family(platform, name)?.iter().flat_map(|s| s.members.clone()).find(|m| m.state == "retiring");
        ensure!(left.is_none(), "{left:?}");
        Ok(())
    })?;
    sleep(Duration::from_secs(5));
    wait_whole(platform, name, None, WHOLE)?;
    let (gap, acked) = end(writer)?;
    platform.apply(&usual)?;
    Ok(json!({
        "lost": lost, "replace_after_s": REPLACE_AFTER, "whole_after_s": whole_after, "max_gap_ms": gap, "acked": acked,
    }))
}

/// Removal is refused while the host has active members. After it, the host's agent is rejected.
fn host_remove(platform: &Platform) -> Result<Value> {
    let name = platform.settings.service.as_str();
    let usual = impatient(platform, name)?;
    let host = victim(platform, name)?;
    let remove = ["-o", "json", "--yes", "host", "remove", host.name()];
    let up = platform.cli.output(&remove)?;
    ensure!(up.status.code() == Some(3), "a host with members was removed: {}", up.status);
    let writer = writer(platform, host.name())?;
    host.kill()?;
    wait("the host down", WHOLE, || {
        let status = platform.status()?;
        let row = status.hosts.iter().find(|row| row.name.as_str() == host.name()).context("no host")?;
        ensure!(row.liveness == Liveness::Down, "{:?}", row.liveness);
        Ok(())
    })?;
    let down = platform.cli.output(&remove)?;
    let said = String::from_utf8_lossy(&down.stderr).into_owned();
    ensure!(
        down.status.code() == Some(3) && code_in(&down).as_deref() == Some("host-not-empty"),
        "{}: {said}",
        down.status
    );
    wait_whole(platform, name, Some(host.name()), Duration::from_secs(300))?;
    platform.cli.run(&remove)?;
    platform.testbed.start(host.name())?;
    sleep(Duration::from_secs(20));
    let status = platform.status()?;
    ensure!(
        status.hosts.iter().all(|row| row.name.as_str() != host.name()),
        "it is back: {:?}",
        status.hosts
    );
    wait_whole(platform, name, None, WHOLE)?;
    let audit: Vec<AuditView> = platform.cli.json(&["audit"])?;
    let is_refusal = |entry: &AuditView| entry.actor == "access" && entry.action.contains("revoked");
    ensure!(audit.iter().any(is_refusal), "the late agent was not refused: {audit:?}");
    let (gap, acked) = end(writer)?;
    platform.apply(&usual)?;
    Ok(json!({ "refused": said.lines().next(), "max_gap_ms": gap, "acked": acked }))
}

fn scale(platform: &Platform) -> Result<Value> {
    let name = platform.settings.service.as_str();
    wait_whole(platform, name, None, WHOLE)?;
    let before = platform.service(name)?.members.len();
    let writer = writer(platform, "")?;
    let mut spans = Vec::new();
    for count in [before + 1, before] {
        if count == before {
            lead_from_the_top(platform, name, before + 1)?;
        }
        let begin = Instant::now();
        let scaled: Value = platform.cli.json(&["--yes", "service", "scale", name, &count.to_string()])?;
        let advice = scaled["advice"].as_str().unwrap_or_default();
        ensure!(advice.contains(&format!("members: {count}")), "no setting for the spec in {scaled}");
        wait_whole(platform, name, None, WHOLE)?;
        wait("the number of members", WHOLE, || {
            let found = platform.service(name)?.members.len();
            ensure!(found == count, "{found} members, not {count}");
            Ok(())
        })?;
        spans.push(begin.elapsed().as_secs_f64());
    }
    let (gap, acked) = end(writer)?;
    Ok(json!({ "out_s": spans[0], "in_s": spans[1], "max_gap_ms": gap, "acked": acked }))
}

/// Makes the highest slot the primary, so that scaling in needs a switchover.
fn lead_from_the_top(platform: &Platform, name: &str, top: usize) -> Result<()> {
    let slot = format!("{name}/{top}");
    platform.cli.run(&["--yes", "service", "switchover", name, "--to", &slot])?;
    wait_whole(platform, name, None, WHOLE)?;
    let leader = platform.leader(name)?.0.slot;
    ensure!(leader.to_string() == slot, "{leader} is the primary, not {slot}");
    Ok(())
}

/// Uses a second service, so that the shared one is unchanged.
fn single_to_ha(platform: &Platform) -> Result<Value> {
    let name = "grows";
    let usual = bootstrap::spec(platform, specs::IMAGE)?;
    let etcd = specs::ETCD;
    let service = |mode: &str| {
        let image = specs::IMAGE;
        format!(
            "  {name}:\n    kind: postgres\n    mode: {mode}\n    image: {image}\n    etcd_image: {etcd}\n"
        )
    };
    platform.apply(&format!("{usual}{}", service("single")))?;
    wait_whole(platform, name, None, WHOLE)?;
    let first = platform.service(name)?.members.first().context("no member")?.clone();
    let host = platform.testbed.host(first.host.as_str())?;
    let urls = connections_of(platform, name, "write")?;
    let writer = Writer::start(host, "grows", &urls, WRITER_PORT + 1)?;
    writer.wait_steady()?;
    let begin = Instant::now();
    platform.apply(&format!("{usual}{}", service("ha")))?;
    wait_whole(platform, name, None, WHOLE)?;
    let took = begin.elapsed().as_secs_f64();
    let after = platform.service(name)?.members;
    let same = after.iter().find(|m| m.slot == first.slot).context("the first member is gone")?;
    ensure!(
        same.member == first.member && same.running_since == first.running_since,
        "{first:?} became {same:?}"
    );
    ensure!(after.len() == 3, "{after:?}");
    let (gap, acked) = end(writer)?;
    platform.cli.run(&["--yes", "service", "remove", name, "--destroy-data"])?;
    platform.apply(&usual)?;
    Ok(json!({ "took_s": took, "max_gap_ms": gap, "acked": acked }))
}
