//! The write gap of each engine when its primary's host loses power, against its target.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_bench::rounds::{Measure, report};

use crate::clock::{now_ms, wait};
use crate::platform::Platform;
use crate::scenarios::all_engines::platform::wait_whole;
use crate::scenarios::postgres::fenced::{FENCEABLE_AFTER, fence_events, on_a_lan};
use crate::specs;
use crate::writer::{LAST_WRITES, Writer, connections_of, judge_losses_within};

const SERVICE: &str = "bench";
const WRITER_PORT: u16 = 9_372;
const LONGEST: Duration = Duration::from_secs(120);
/// After this many acknowledged writes, the outage is over.
const AFTER: usize = 120;
/// How much longer `detection: vps` waits than `lan`.
const VPS_LATER_MS: f64 = 2_500.0;

struct Engine {
    name: &'static str,
    kind: &'static str,
    settings: &'static str,
    target_ms: f64,
    may_lose: u64,
}

const ENGINES: [Engine; 5] = [
    Engine { name: "postgres", kind: "postgres", settings: "", target_ms: 4_000.0, may_lose: 0 },
    Engine { name: "galera", kind: "mariadb", settings: "", target_ms: 4_000.0, may_lose: 0 },
    Engine {
        name: "redis-cluster",
        kind: "redis",
        settings: ", shards: 3, replicas: 1",
        target_ms: 4_000.0,
        may_lose: LAST_WRITES,
    },
    Engine {
        name: "redis-replicated",
        kind: "redis",
        settings: ", mode: replicated, replicas: 2, min_replicas: 1, failover: automatic",
        target_ms: 4_000.0,
        may_lose: LAST_WRITES,
    },
    Engine { name: "s3", kind: "s3", settings: "", target_ms: 3_500.0, may_lose: 0 },
];

/// What is measured.
#[derive(Debug, Clone, clap::Args)]
pub struct Runs {
    /// Power losses for each engine.
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// Use `detection: vps` instead of `lan`, and add the difference of the presets to the targets.
    #[arg(long)]
    vps: bool,
    /// Only these engines.
    #[arg(value_parser = ENGINES.map(|engine| engine.name))]
    engines: Vec<String>,
}

/// Prints the gaps, and returns the number of missed targets.
///
/// # Errors
/// A service does not start or recover, or loses more writes than it may.
pub fn failover(platform: &Platform, runs: &Runs) -> Result<usize> {
    let is_wanted =
        |engine: &&Engine| runs.engines.is_empty() || runs.engines.iter().any(|it| it == engine.name);
    let mut measures = Vec::new();
    for engine in ENGINES.iter().filter(is_wanted) {
        platform.testbed.down(false, false)?;
        platform.up()?;
        let service = format!("  {SERVICE}: {{ kind: {}, survive: host{} }}\n", engine.kind, engine.settings);
        let (spec, target_ms) = match runs.vps {
            true => (specs::platform(&platform.settings, &[service]), engine.target_ms + VPS_LATER_MS),
            false => (on_a_lan(platform, &[service]), engine.target_ms),
        };
        platform.apply(&spec)?;
        let gaps = (0..runs.rounds).map(|round| Ok((gap(platform, engine, round)?, target_ms)));
        measures
            .push(Measure { pairs: gaps.collect::<Result<_>>()?, ..Measure::new(engine.name, 1.0, false) });
    }
    platform.testbed.down(false, false)?;
    report(&measures, "TARGET")
}

#[expect(clippy::cast_precision_loss, reason = "milliseconds of one outage")]
fn gap(platform: &Platform, engine: &Engine, round: usize) -> Result<f64> {
    wait_whole(platform)?;
    // A second host loss before the heal is a double fault.
    platform.wait_healthy(SERVICE, Duration::from_secs(240))?;
    sleep(FENCEABLE_AFTER);
    let members = platform.service(SERVICE)?.members;
    let primaries: Vec<_> =
        members.iter().filter(|it| matches!(it.role.as_deref(), Some("leader" | "master"))).collect();
    // A cluster has several primaries, and S3 has none.
    let candidates = if primaries.is_empty() { members.iter().collect() } else { primaries };
    let victim = platform.testbed.host(candidates[round % candidates.len()].host.as_str())?;
    let client =
        platform.hosts()?.into_iter().find(|host| host.name() != victim.name()).context("one host")?;
    let had_leader = platform.leading_coordinator()?.name() == victim.name();
    let writer = Writer::of(
        engine.kind,
        client,
        "failover",
        &connections_of(platform, SERVICE, "write")?,
        WRITER_PORT,
    )?;
    writer.wait_steady()?;
    let begin = now_ms();
    victim.kill()?;
    // Polling would take CPU time from the failover.
    sleep(Duration::from_secs(6));
    let times = wait("writes after the power loss", LONGEST, || {
        let times = writer.acknowledged()?;
        ensure!(times.iter().filter(|at| **at > begin + 3_000).count() >= AFTER, "too few");
        writer.wait_steady().map(|()| times)
    })?;
    let gaps = times.windows(2).filter(|pair| pair[1] > begin).map(|pair| pair[1].saturating_sub(pair[0]));
    let longest = gaps.max().context("no write before the power loss")?;
    let events = fence_events(platform, begin)?;
    let summary = writer.finish()?;
    judge_losses_within(engine.may_lose, &summary, 100)?;
    println!(
        "{} round {}: {longest} ms, {} lost, host had the leading coordinator: {had_leader}",
        engine.name,
        round + 1,
        summary["acked_lost_count"]
    );
    for event in events {
        println!("  {:>5} ms  {}", event.at.0 - begin, event.text);
    }
    victim.start()?;
    victim.wait_for_engine()?;
    Ok(longest as f64)
}
