//! pgbench and sysbench run through a service's address while a replica is replaced and all members are updated.

pub mod client;
pub mod pgbench;
mod sysbench;
mod tool;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use muster_model::reason::Signal;
use muster_model::view::EventView;
use serde_json::{Value, json};

use self::client::Client;
use self::tool::{Control, Error, Tool};
use crate::clock::{now_ms, step, wait};
use crate::platform::Platform;
use crate::specs;
use crate::suite::{Effect, Scenario};
use crate::writer::{Writer, connections_of, judge_losses};

pub const PGBENCH: &[Scenario] = &[Scenario {
    name: "pgbench-load",
    what: "pgbench runs on 2 GB for 10 minutes, through a replica's replacement and a rolling update",
    effect: Effect::Spends,
    act: |platform| run(platform, &pgbench::PGBENCH),
    ..Scenario::DEFAULT
}];

pub const SYSBENCH: &[Scenario] = &[Scenario {
    name: "sysbench-load",
    what: "sysbench runs on Galera for 10 minutes, through a member's replacement and a rolling update",
    images: &["mariadb-11"],
    effect: Effect::Spends,
    act: |platform| run(platform, &sysbench::SYSBENCH),
    ..Scenario::DEFAULT
}];

const SERVICE: &str = "bank";
/// The scripts and logs, on the disk of the client's host.
const FOLDER: &str = "/var/lib/muster/load";
const CLIENTS: u32 = 8;
const FILLED: Duration = Duration::from_secs(1_800);
const HEALTHY: Duration = Duration::from_secs(900);
/// How long after the new primary is reported a client may still fail.
const RECOVERY_MS: u64 = 5_000;

/// How large a run is.
#[derive(Debug, Clone, Copy)]
pub struct Size {
    /// Of the database. `MUSTER_LOAD_MIB`.
    mib: u64,
    /// Of the load. `MUSTER_LOAD_S`.
    seconds: u64,
    /// Transactions per second. `MUSTER_LOAD_RATE`.
    rate: u64,
}

impl Size {
    fn with_env(self) -> Result<Self> {
        let read = |key: &str, default: u64| match std::env::var(key) {
            Ok(text) => text
                .parse()
                .ok()
                .filter(|number| *number > 0)
                .with_context(|| format!("{key} must be a positive number")),
            Err(_) => Ok(default),
        };
        Ok(Self {
            mib: read("MUSTER_LOAD_MIB", self.mib)?,
            seconds: read("MUSTER_LOAD_S", self.seconds)?,
            rate: read("MUSTER_LOAD_RATE", self.rate)?,
        })
    }
}

fn spec(platform: &Platform, tool: &Tool, cpus: u32) -> Result<String> {
    let service = format!(
        "  {SERVICE}: {{ kind: {}, version: '{}', resources: {{ memory: 1GiB, cpus: {cpus} }} }}\n",
        tool.kind, tool.version
    );
    let hosts = platform.hosts()?;
    let app = Client::app(SERVICE, "dbnet", hosts.last().context("no host")?);
    Ok(specs::platform(&platform.settings, &[service, app]))
}

fn run(platform: &Platform, tool: &Tool) -> Result<Value> {
    let size = tool.size.with_env()?;
    let client = step("create the service", || {
        platform.apply(&spec(platform, tool, 1)?)?;
        platform.wait_healthy(SERVICE, HEALTHY)?;
        let mut client = Client::find(platform, SERVICE)?;
        (tool.log_in)(platform, SERVICE, &mut client)?;
        Ok(client)
    })?;
    let bytes = step("fill the database", || (tool.fill)(&client, size))?;
    step("the replicas catch up", || platform.wait_healthy(SERVICE, HEALTHY))?;
    let endpoints = connections_of(platform, SERVICE, "write")?;
    let writer = Writer::of(tool.kind, client.host.clone(), "load", &endpoints, 9_371)?;
    writer.wait_steady()?;

    let began = now_ms();
    let control = Control {
        until: AtomicU64::new(began + size.seconds * 1000),
        changed: AtomicBool::new(false),
        aborted: AtomicBool::new(false),
    };
    let (changes, load) = scope(|threads| {
        let load = threads.spawn(|| tool::keep_running(tool, &client, size, &control));
        let changes = change(platform, tool, size);
        // The load continues briefly after the last change, however late that is.
        control.until.fetch_max(now_ms() + RECOVERY_MS, Ordering::Relaxed);
        (if changes.is_ok() { &control.changed } else { &control.aborted }).store(true, Ordering::Relaxed);
        (changes, load.join().expect("the load does not panic"))
    });
    let (mut samples, (runs, errors)) = (changes?, load?);
    let seconds = (now_ms() - began) / 1000;

    for error in &errors {
        println!("  error at {}: {}", error.at, error.text);
    }
    let ledger = writer.finish()?;
    judge_losses(&ledger, size.seconds)?;
    let acknowledged = tool::acknowledged(&client)?;
    let total: u64 = acknowledged.values().sum();
    let unacknowledged = step("every member has every acknowledged transaction", || {
        let mut more = 0;
        for member in platform.wait_healthy(SERVICE, HEALTHY)?.members {
            let address = member.addresses.values().next().context("no address")?;
            let compare = || tool::compare(&acknowledged, &(tool.history)(&client, address)?);
            more = wait(&member.slot.to_string(), Duration::from_secs(30), compare)?;
        }
        Ok(more)
    })?;
    samples["database_mib"] = json!(bytes >> 20);
    samples["load"] = json!({
        "seconds": seconds, "rate": size.rate, "runs": runs, "acknowledged": total, "stored_unacknowledged": unacknowledged,
    });
    samples["ledger"] =
        json!({ "acked": ledger["acked"], "acked_lost": ledger["acked_lost_count"], "gaps": ledger["gaps"] });
    println!("  {samples}");
    samples["switchover"] = judge_errors(&errors, switchover(platform, began)?)?;
    // A busy machine does not reach the rate.
    ensure!(total >= size.seconds, "only {total} transactions in {seconds} s");
    Ok(samples)
}

/// Replaces a replica, and then re-creates every member with a higher CPU limit.
fn change(platform: &Platform, tool: &Tool, size: Size) -> Result<Value> {
    let pause = Duration::from_secs(size.seconds / 20);
    sleep(pause);
    let (primary, _) = platform.leader(SERVICE)?;
    let members = platform.service(SERVICE)?.members;
    // The synchronous standby if there is one, because commits wait for it.
    let replicas = members.iter().filter(|member| member.slot != primary.slot);
    let old =
        replicas.max_by_key(|member| member.role.as_deref() == Some("sync_standby")).context("no replica")?;
    let began = Instant::now();
    let replaced = step("replace a replica", || {
        platform.cli.run(&["--yes", "service", "replace", &old.slot.to_string()])?;
        platform.wait_healthy(SERVICE, HEALTHY)
    })?;
    let replace_s = began.elapsed().as_secs();
    ensure!(
        replaced.members.iter().all(|member| member.member != old.member),
        "{} was not replaced",
        old.slot
    );
    ensure!(platform.leader(SERVICE)?.0.member == primary.member, "the replacement moved the primary");
    sleep(pause);
    let began = Instant::now();
    let updated = step("update all members", || {
        platform.apply(&spec(platform, tool, 2)?)?;
        platform.wait_healthy(SERVICE, HEALTHY)
    })?;
    let was_restarted = |new: &muster_model::view::MemberView| {
        replaced.members.iter().all(|old| old.slot != new.slot || old.running_since < new.running_since)
    };
    ensure!(updated.members.iter().all(was_restarted), "not all were restarted: {:?}", updated.members);
    Ok(json!({ "replace_s": replace_s, "update_s": began.elapsed().as_secs() }))
}

/// When the only switchover since `began` was started, and when the new primary was reported. Galera's writer hands its
/// role over when it is re-created.
fn switchover(platform: &Platform, began: u64) -> Result<(u64, u64)> {
    let mut events: Vec<EventView> = platform.cli.json(&["events", "--tail", "1000"])?;
    events.retain(|event| event.at.0 >= began && event.about.split('/').next() == Some(SERVICE));
    let moves: Vec<&EventView> = events.iter().filter(|event| event.has(Signal::BecamePrimary)).collect();
    let [moved] = moves[..] else { bail!("the primary must move once: {moves:?}") };
    let starts = ["switchover-started", "switchover-to-best-candidate", "update-recreating"];
    let before = events.iter().filter(|event| event.at < moved.at && starts.contains(&event.code.as_str()));
    Ok((before.map(|event| event.at.0).max().context("no event of the switchover's start")?, moved.at.0))
}

/// Accepts only errors during the switchover, and gives their times relative to its start.
fn judge_errors(errors: &[Error], (start, end): (u64, u64)) -> Result<Value> {
    let offset = |error: &Error| error.at.cast_signed() - start.cast_signed();
    let outside = errors.iter().filter(|error| !(start..=end + RECOVERY_MS).contains(&error.at)).count();
    ensure!(outside == 0, "{outside} error lines outside the switchover, which lasted from {start} to {end}");
    Ok(json!({
        "took_ms": end - start, "error_lines": errors.len(),
        "first_error_ms": errors.first().map(offset), "last_error_ms": errors.last().map(offset),
    }))
}
