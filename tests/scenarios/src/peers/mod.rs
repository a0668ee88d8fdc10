//! Benchmarks against other systems. For Docker Swarm and plain Patroni, each side has its own emulated hosts, and both take
//! turns on one machine.

pub mod commits;
mod databases;
pub mod deploy;
pub mod direct;
mod engines;
pub mod failover;
pub mod idle;
pub mod import;
mod muster;
mod patroni;
pub mod pgbackrest;
pub mod rsync;
mod swarm;
pub mod traefik;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use muster_bench::rounds::{Measure, report};
use muster_testbed::Testbed;

pub use self::databases::beside_patroni;
use self::engines::Fleet;
use self::muster::Muster;
use self::swarm::Swarm;
use crate::platform::Platform;

/// Members of the service.
const MEMBERS: usize = 20;
/// The deadline of every wait.
const LONGEST: Duration = Duration::from_secs(240);

/// The pause before polling after a kill. A poll would take CPU time from the restart that it measures.
const UNDISTURBED: Duration = Duration::from_secs(3);

/// Prints the start and end of an outage in Unix milliseconds, for `tests/bench/flame`.
fn tell_outage(side: &str, from: u128, to: u128) {
    println!("outage {side} {from} {to}");
}

#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Rounds {
    /// Number of rounds, each of which measures both sides.
    #[arg(long = "rounds", default_value_t = 7)]
    count: usize,
    /// Only measure a container that is killed once.
    #[arg(long)]
    kills_only: bool,
    /// Only the loss of a host, beside Patroni.
    #[arg(long, conflicts_with = "kills_only")]
    hosts_only: bool,
}

/// An orchestrator under comparison.
trait Side {
    const NAME: &str;
    fn fleet(&self) -> &Fleet;
    /// Creates the service at this revision, without waiting for it.
    fn deploy(&self, revision: usize) -> Result<()>;
    /// Starts a rolling update to this revision.
    fn update(&self, revision: usize) -> Result<()>;
    /// The index of a host that is not the control plane's leader.
    fn victim(&self) -> Result<usize>;
    /// Waits until a restarted host is ready.
    fn rejoined(&self) -> Result<()>;
    fn remove(&self) -> Result<()>;
}

/// Runs one round, and returns its times in milliseconds, in the order of the measures.
fn round(side: &impl Side, number: usize, kills_only: bool) -> Result<Vec<f64>> {
    let fleet = side.fleet();
    let revision = 2 * number;
    let begun = fleet.now();
    side.deploy(revision)?;
    let deployed = fleet.started(begun, MEMBERS)?;
    fleet.settle(revision, MEMBERS)?;
    let mut spans = vec![restart(side, revision)?];
    if !kills_only {
        spans.extend([deployed, update(side, revision + 1)?, host_killed(side)?]);
    }
    side.remove()?;
    fleet.settle(revision, 0)?;
    Ok(spans.iter().map(|span| span.as_secs_f64() * 1_000.0).collect())
}

fn restart<S: Side>(side: &S, revision: usize) -> Result<Duration> {
    let fleet = side.fleet();
    let begun = fleet.kill_one(1)?;
    std::thread::sleep(UNDISTURBED);
    let restarted = fleet.started(begun, 1)?;
    tell_outage(S::NAME, begun / 1_000_000, begun / 1_000_000 + restarted.as_millis());
    fleet.settle(revision, MEMBERS)?;
    Ok(restarted)
}

fn update(side: &impl Side, revision: usize) -> Result<Duration> {
    let fleet = side.fleet();
    let begun = fleet.now();
    side.update(revision)?;
    let updated = fleet.started(begun, MEMBERS)?;
    fleet.settle(revision, MEMBERS)?;
    Ok(updated)
}

fn host_killed(side: &impl Side) -> Result<Duration> {
    let fleet = side.fleet();
    let victim = side.victim()?;
    let moving = fleet.members(victim)?;
    ensure!(moving > 0, "nothing runs on the host that is to be killed");
    let begun = fleet.now();
    fleet.hosts[victim].kill()?;
    let moved = fleet.started_but(Some(victim), begun, moving)?;
    fleet.hosts[victim].start()?;
    fleet.hosts[victim].wait_for_engine()?;
    side.rejoined()?;
    Ok(moved)
}

/// A testbed for the other side, with the same images and its own network. `mark` is appended to its names.
///
/// # Errors
/// The images were not built.
fn another_testbed(platform: &Platform, mark: char) -> Result<Testbed> {
    let mut config = platform.testbed.config().clone();
    config.dir = config.dir.with_extension(mark.to_string());
    config.prefix = format!("{:.9}{mark}", config.prefix);
    config.net[1] = config.net[1].wrapping_add(1);
    let testbed = Testbed::new(config)?;
    // Remove the hosts of an interrupted run, which would otherwise be reused.
    testbed.down(false, false)?;
    platform.seed_into(&testbed)?;
    Ok(testbed)
}

/// Runs the comparison, and returns the number of missed targets.
///
/// # Errors
/// A side does not start, or a step fails.
pub fn beside_swarm(platform: &Platform, rounds: Rounds) -> Result<usize> {
    let Rounds { count: rounds, kills_only, .. } = rounds;
    let began = Instant::now();
    let muster = Muster::up(platform)?;
    let swarm = Swarm::up(platform)?;
    println!("both sides stand after {:.0} s", began.elapsed().as_secs_f64());
    let mut measures = vec![
        Measure::new("container killed, running, ms", 0.6, false),
        Measure::new("deploy 20, all running, ms", 0.9, false),
        Measure::new("update of 20, one by one, ms", 0.5, false),
        Measure::new("host killed, all elsewhere, ms", 1.1, false),
    ];
    if kills_only {
        measures.truncate(1);
    }
    for number in 0..rounds {
        // Alternate which side goes first.
        let (ours, theirs) = if number % 2 == 0 {
            let ours = round(&muster, number, kills_only)?;
            (ours, round(&swarm, number, kills_only)?)
        } else {
            let theirs = round(&swarm, number, kills_only)?;
            (round(&muster, number, kills_only)?, theirs)
        };
        for (measure, pair) in measures.iter_mut().zip(ours.iter().zip(&theirs)) {
            measure.pairs.push((*pair.0, *pair.1));
        }
        println!("round {} of {rounds}: muster {ours:.0?}, swarm {theirs:.0?}", number + 1);
    }
    let missed = report(&measures, "SWARM")?;
    swarm.down()?;
    platform.testbed.down(false, false)?;
    Ok(missed)
}
