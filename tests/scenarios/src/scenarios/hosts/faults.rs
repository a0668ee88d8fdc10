//! Faults around PostgreSQL: no control plane, a frozen Docker daemon, a partition, packet loss and frozen standbys.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::MemberView;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::partial_faults::{called_down, condition, wait_well};
use crate::clock::{now_ms, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::control_plane::recovery::all_starts;
use crate::scenarios::network::audiences::container;
use crate::scenarios::postgres::bootstrap;
use crate::specs;
use crate::suite::Scenario;
use crate::witnesses::{Witnesses, longest_pause};
use crate::writer::{Writer, connections, judge_losses};

pub const LOSS_HALF: Scenario = Scenario {
    name: "packet-loss-half",
    what: "PostgreSQL recovers from 20 s of 50 % packet loss without a second primary or a lost write",
    runs: 5,
    act: half_loss,
    ..Scenario::DEFAULT
};

const DOCKER: Duration = Duration::from_secs(30);
const WHOLE: Duration = Duration::from_secs(120);
/// The duration of each fault.
const SPELL: Duration = Duration::from_secs(60);

/// The start time of each member container on a host.
pub fn starts(host: &Host) -> Result<BTreeMap<String, String>> {
    let ids = host.docker(&["ps", "-q", "--filter", "label=muster.member"], DOCKER)?;
    let ids: Vec<&str> = ids.split_whitespace().collect();
    if ids.is_empty() {
        return Ok(BTreeMap::new());
    }
    let ask = ["inspect", "-f", "{{.Name}} {{.State.StartedAt}}"];
    let text = host.docker(&[&ask[..], ids.as_slice()].concat(), DOCKER)?;
    let lines = text.lines().filter_map(|line| line.trim().split_once(' '));
    Ok(lines.map(|(name, at)| (name.to_owned(), at.to_owned())).collect())
}

/// With all coordinators stopped, a killed replica and a power-cycled host must recover, without a second primary.
pub fn headless(platform: &Platform) -> Result<Value> {
    let name = platform.settings.service.as_str();
    let service = platform.wait_healthy(name, WHOLE)?;
    let (leader, leader_host) = platform.leader(name)?;
    let others: Vec<_> = service.members.iter().filter(|m| m.slot != leader.slot).cloned().collect();
    let [killed, cycled] = others.as_slice() else { anyhow::bail!("this needs three members: {others:?}") };
    let (killed_host, cycled_host) =
        (platform.testbed.host(killed.host.as_str())?, platform.testbed.host(cycled.host.as_str())?);
    let untouched = starts(&leader_host)?;
    let witnesses = Witnesses::of_postgres(platform, Some(&cycled_host))?;
    let back = without_coordinators(platform, (&killed_host, killed), (&cycled_host, cycled));
    platform.start_coordinators()?;
    let back = back?;
    platform.wait_healthy(name, WHOLE)?;
    sleep(Duration::from_secs(5));
    ensure!(
        starts(&leader_host)? == untouched,
        "untouched containers were restarted on {}",
        leader_host.name()
    );
    let writes = witnesses.judge_lossless(500)?;
    Ok(json!({
        "all_back_after_s": back, "untouched": untouched.len(), "acked": writes.len(), "max_gap_ms": longest_pause(&writes),
    }))
}

/// Stops all coordinators, kills one replica and power-cycles the other's host. Returns the seconds until both stream.
fn without_coordinators(
    platform: &Platform,
    killed: (&Host, &MemberView),
    cycled: (&Host, &MemberView),
) -> Result<f64> {
    let begin = Instant::now();
    for host in platform.hosts()? {
        host.unit_stop("muster-coordinator")?;
    }
    killed.0.docker(&["kill", &container(killed.0, killed.1)?], DOCKER)?;
    cycled.0.kill()?;
    platform.testbed.start(cycled.0.name())?;
    // The boot has started this coordinator again.
    cycled.0.unit_stop("muster-coordinator")?;
    for (host, member) in [killed, cycled] {
        wait(&format!("{} streams without a coordinator", member.slot), SPELL, || streams(host, member))?;
    }
    let back = begin.elapsed().as_secs_f64();
    sleep(SPELL.saturating_sub(begin.elapsed()));
    Ok(back)
}

/// Checks with Patroni directly that a member streams.
fn streams(host: &Host, member: &muster_model::view::MemberView) -> Result<()> {
    let address = member.addresses.values().next().context("no address")?;
    let url = format!("http://{address}:8008/patroni");
    let body: Value = serde_json::from_str(&exec(host, &["curl", "-fsS", "-m", "2", &url])?)?;
    ensure!(body["replication_state"] == "streaming", "{body}");
    Ok(())
}

/// Freezes Docker on the primary's host. The status must report it, and nothing may fail over or restart.
pub fn engine_frozen(platform: &Platform) -> Result<Value> {
    let name = platform.settings.service.as_str();
    platform.wait_healthy(name, WHOLE)?;
    let (before, host) = platform.leader(name)?;
    let containers = starts(&host)?;
    host.engine_pause()?;
    let told = frozen_spell(platform, &host, name, &before.slot.to_string());
    host.engine_resume()?;
    let told = told?;
    platform.wait_healthy(name, WHOLE)?;
    let (after, _) = platform.leader(name)?;
    ensure!(after.slot == before.slot, "the leading role moved from {} to {}", before.slot, after.slot);
    ensure!(starts(&host)? == containers, "containers were restarted");
    Ok(json!({ "told_after_s": told, "leader": after.slot.to_string() }))
}

fn frozen_spell(platform: &Platform, host: &Host, service: &str, leader: &str) -> Result<f64> {
    let begin = Instant::now();
    let mut told = None;
    while begin.elapsed() < SPELL {
        let status = platform.status()?;
        if told.is_none() && condition(&status, host, "engine-not-answering").is_some() {
            told = Some(begin.elapsed().as_secs_f64());
        }
        let now = status.services.iter().find(|s| s.name.as_str() == service).context("no service")?;
        let leads: Vec<String> = now
            .members
            .iter()
            .filter(|m| m.role.as_deref() == Some("leader"))
            .map(|m| m.slot.to_string())
            .collect();
        ensure!(leads.is_empty() || leads == [leader], "leaders {leads:?} while the engine was frozen");
        sleep(Duration::from_secs(1));
    }
    told.with_context(|| format!("status never said that the engine of {} does not answer", host.name()))
}

/// The time in which every component reacts to a lost host.
pub(crate) const MISSED: Duration = Duration::from_secs(15);

/// Partitions the primary's host for a minute, with a witness at each member.
pub fn partition(platform: &Platform) -> Result<Value> {
    let name = platform.settings.service.as_str();
    platform.wait_healthy(name, WHOLE)?;
    let (leader, cut) = platform.leader(name)?;
    let witnesses = Witnesses::of_postgres(platform, None)?;
    let coordinator = platform.leading_coordinator()?;
    let begin = Instant::now();
    platform.testbed.isolate(&cut)?;
    sleep(MISSED);
    let (majority, minority) = (change_at_the_majority(platform), refused_alone(platform, &cut));
    sleep(SPELL.saturating_sub(begin.elapsed()));
    platform.testbed.heal()?;
    let (changed, refused) = (majority?, minority?);
    let begin = Instant::now();
    wait("the host ready again", Duration::from_secs(10), || {
        let status = platform.status()?;
        let host = status.hosts.iter().find(|h| h.name.as_str() == cut.name()).context("no host")?;
        ensure!(host.liveness == muster_model::view::Liveness::Ready, "{:?}", host.liveness);
        Ok(())
    })?;
    let ready = begin.elapsed().as_secs_f64();
    platform.wait_healthy(name, Duration::from_secs(60))?;
    let healthy = begin.elapsed().as_secs_f64();
    let writes = witnesses.judge_lossless(500)?;
    ensure!(
        writes.iter().any(|write| write.by != writes[0].by),
        "only one member ever acknowledged: nothing was shown"
    );
    Ok(json!({
        "old_leader": leader.slot.to_string(), "acked": writes.len(), "host_ready_s": ready, "healthy_s": healthy,
        "coordinator_led_alone": coordinator.name() == cut.name(), "change_s": changed, "minority_said": refused,
    }))
}

/// Makes a change during a partition, and returns the seconds that it took.
pub(crate) fn change_at_the_majority(platform: &Platform) -> Result<f64> {
    let begin = Instant::now();
    wait("a change by the majority", Duration::from_secs(20), || platform.cli.run(&["token", "host"]))?;
    Ok(begin.elapsed().as_secs_f64())
}

/// Checks that a change from the isolated host is refused, and returns the error.
fn refused_alone(platform: &Platform, host: &Host) -> Result<String> {
    let command = platform.cli.command(&["token", "host"]);
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let words: Vec<String> = words.map(|word| word.to_string_lossy().into_owned()).collect();
    let said = host.exec_within(&words, Duration::from_secs(30))?;
    ensure!(!said.success(), "{} alone acknowledged a change: {}", host.name(), said.stdout);
    Ok(said.stderr.lines().next().unwrap_or_default().to_owned())
}

/// Drops this percentage of the packets between hosts, independently at random.
fn lose_packets(platform: &Platform, percent: u32, span: Duration) -> Result<()> {
    platform.testbed.filter(&format!("numgen random mod 100 < {percent}"))?;
    sleep(span);
    platform.testbed.heal()
}

/// Drops 20 % of the packets for a minute. No container may restart.
pub fn packet_loss(platform: &Platform) -> Result<Value> {
    without_restarts(platform, 20, SPELL)
}

fn without_restarts(platform: &Platform, percent: u32, span: Duration) -> Result<Value> {
    wait_well(platform)?;
    let hosts = platform.hosts()?;
    let before = all_starts(&hosts)?;
    let samples = borne(platform, percent, span)?;
    let after = all_starts(&hosts)?;
    ensure!(after == before, "containers were restarted: {before:?} became {after:?}");
    Ok(samples)
}

/// At 50 % loss, outages and failovers are allowed. Only the acknowledged writes and the recovery are checked.
fn half_loss(platform: &Platform) -> Result<Value> {
    wait_well(platform)?;
    let name = platform.settings.service.as_str();
    let (leader, _) = platform.leader(name)?;
    let witnesses = Witnesses::of_postgres(platform, None)?;
    let begin = now_ms();
    lose_packets(platform, 50, Duration::from_secs(20))?;
    let healed = Instant::now();
    wait_well(platform)?;
    let well = healed.elapsed().as_secs_f64();
    let down = called_down(platform, begin)?;
    let (now, _) = platform.leader(name)?;
    // No writes are required during the fault.
    let writes = witnesses.judge_lossless(0)?;
    Ok(json!({
        "acked": writes.len(), "max_gap_ms": longest_pause(&writes), "called_down": down, "moved": now.slot != leader.slot,
        "well_after_s": well,
    }))
}

/// Checks that packet loss causes no failover. Otherwise databases would move whenever a provider's network is congested.
fn borne(platform: &Platform, percent: u32, span: Duration) -> Result<Value> {
    let name = platform.settings.service.as_str();
    platform.wait_healthy(name, WHOLE)?;
    let (leader, at) = platform.leader(name)?;
    let client =
        platform.hosts()?.into_iter().find(|host| host.name() != at.name()).context("no other host")?;
    let writer = Writer::start(client, "loss", &connections(platform, "write")?, 9_321)?;
    writer.wait_steady()?;
    let begin = now_ms();
    lose_packets(platform, percent, span)?;
    platform.wait_healthy(name, Duration::from_secs(60))?;
    let down = called_down(platform, begin)?;
    let summary = writer.finish()?;
    judge_losses(&summary, 100)?;
    ensure!(down.is_empty(), "called down: {down:?}, which were there all the time");
    let (now, _) = platform.leader(name)?;
    ensure!(now.slot == leader.slot, "the leading role moved from {} to {}", leader.slot, now.slot);
    Ok(json!({
        "acked": summary["acked"], "acked_lost": summary["acked_lost_count"], "max_gap_ms": summary["max_gap_ms"],
    }))
}

/// Kills the primary while no standby streams. It must restart in place, and keep its role and all acknowledged rows.
pub fn kill_primary_alone(platform: &Platform) -> Result<Value> {
    let name = platform.settings.service.as_str();
    // The watchdog would restart the frozen standbys.
    platform.apply(&bootstrap::spec_with(platform, specs::IMAGE, "    auto_repair: false\n")?)?;
    let service = platform.wait_healthy(name, WHOLE)?;
    let (leader, host) = platform.leader(name)?;
    let others: Vec<_> = service.members.iter().filter(|m| m.slot != leader.slot).collect();
    let writer = Writer::start(
        platform.testbed.host(others[0].host.as_str())?,
        "alone",
        &connections(platform, "write")?,
        9_331,
    )?;
    writer.wait_steady()?;
    for member in &others {
        freeze(platform, member, "STOP")?;
    }
    let shown = alone(platform, &writer, name, &host, &leader);
    for member in &others {
        freeze(platform, member, "CONT")?;
    }
    let began = shown?;
    platform.wait_healthy(name, WHOLE)?;
    let (after, _) = platform.leader(name)?;
    ensure!(after.slot == leader.slot, "the leading role moved from {} to {}", leader.slot, after.slot);
    let summary = writer.finish()?;
    judge_losses(&summary, 100)?;
    platform.apply(&bootstrap::spec_with(platform, specs::IMAGE, "")?)?;
    Ok(
        json!({ "writes_again_s": began, "acked": summary["acked"], "acked_lost": summary["acked_lost_count"] }),
    )
}

/// Sends `STOP` or `CONT` to every process of a member's container.
fn freeze(platform: &Platform, member: &muster_model::view::MemberView, signal: &str) -> Result<()> {
    let host = platform.testbed.host(member.host.as_str())?;
    let id = container(&host, member)?;
    let script = format!("docker top {id} -o pid | tail -n +2 | xargs kill -{signal}");
    exec(&host, &["sh", "-ec", &script]).map(drop)
}

fn alone(
    platform: &Platform,
    writer: &Writer,
    name: &str,
    host: &Host,
    leader: &muster_model::view::MemberView,
) -> Result<f64> {
    // After the frozen standbys' keys expire, the primary continues alone and health becomes critical.
    wait("writes without a standby", Duration::from_secs(90), || {
        let critical = platform.service(name)?.health.word == muster_model::view::HealthWord::Critical;
        ensure!(critical, "not critical yet");
        writer.wait_steady()
    })?;
    let before = writer.acknowledged()?.len();
    host.docker(&["kill", &container(host, leader)?], DOCKER)?;
    let begin = Instant::now();
    wait("writes again", Duration::from_secs(60), || {
        let now = writer.acknowledged()?.len();
        ensure!(now > before + 20, "{now} rows acknowledged, {before} before the fault");
        Ok(())
    })?;
    Ok(begin.elapsed().as_secs_f64())
}
