//! `muster-sim`: runs seeds, prints totals, and prints the command that repeats each failure.

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use clap::Parser;
use muster_sim::each_entry::{self, Change};
use muster_sim::engines::{MARIADB, NATS, POSTGRES, REDIS, REPLICATED, S3};
use muster_sim::fences::Counts;
use muster_sim::plant::Plant;
use muster_sim::scenario::{self, Failure, RunStats};
use muster_sim::uses::APP;

/// One service of each kind.
const KINDS: [&str; 7] = [POSTGRES, MARIADB, REDIS, REPLICATED, S3, NATS, APP];
/// In this many seeds of `--fencing`, at least one fence must promote a standby.
const PROMOTES_WITHIN: usize = 10;

/// Seeded simulation of the coordinator's core and the agent's decisions.
#[derive(Debug, Parser)]
#[command(name = "muster-sim")]
struct Arguments {
    /// Runs the seeds `A..B`, excluding B.
    #[arg(long, value_parser = range)]
    seeds: Option<(u64, u64)>,
    /// Runs one seed, and prints its history if it fails.
    #[arg(long)]
    seed: Option<u64>,
    /// Runs this many new seeds, derived from the clock.
    #[arg(long)]
    fresh: Option<u64>,
    /// Loses the leader after each log entry of an update and a replacement of each kind. `K/N` runs shard K of N, from 0.
    #[arg(long, value_parser = part, num_args = 0..=1, default_missing_value = "0/1")]
    each_entry: Option<(u64, u64)>,
    /// Runs the seeds with a routed app and its jobs instead of the databases.
    #[arg(long, conflicts_with_all = ["plants", "plant", "each_entry"])]
    apps: bool,
    /// Runs the seeds in which Redis or MariaDB grows from `mode: single`.
    #[arg(long, conflicts_with_all = ["apps", "plants", "plant", "each_entry"])]
    growth: bool,
    /// Runs the seeds in which operators apply settings that a server rejects.
    #[arg(long, conflicts_with_all = ["apps", "growth", "plants", "plant", "each_entry"])]
    settings: bool,
    /// Runs the seeds in which an app's volumes are backed up, restored and recalled.
    #[arg(long, conflicts_with_all = ["apps", "growth", "settings", "plants", "plant", "each_entry"])]
    restores: bool,
    /// Runs the seeds in which the host of PostgreSQL's primary is lost, partitioned and paused.
    #[arg(long, conflicts_with_all = ["apps", "growth", "settings", "restores", "each_entry"])]
    fencing: bool,
    /// Runs the seeds in which an app's volume is moved, and fails over to its standby.
    #[arg(long, conflicts_with_all = ["apps", "growth", "settings", "restores", "fencing", "plants", "plant", "each_entry"])]
    volumes: bool,
    /// Runs the seeds with faults that all hosts share, and with takeovers that must lose nothing.
    #[arg(long, conflicts_with_all = ["apps", "growth", "settings", "restores", "fencing", "volumes", "plants", "plant", "each_entry"])]
    shared: bool,
    /// Runs the seeds in which a clone is refreshed, and then stops being one.
    #[arg(long, conflicts_with_all = ["apps", "growth", "settings", "restores", "fencing", "volumes", "shared", "plants", "plant", "each_entry"])]
    clones: bool,
    /// Lets operators go back to `mode: single` at any time, or turns the settings check or the leases off, to see that this is caught.
    #[arg(long, hide = true)]
    unguarded: bool,
    /// Continues after a failure.
    #[arg(long)]
    all: bool,
    /// Prints a table of how many seeds catch each injected bug.
    #[arg(long, requires = "seeds")]
    plants: bool,
    /// Injects this bug into the harness, to check that it is caught.
    #[arg(long, hide = true, value_parser = plant)]
    plant: Option<Plant>,
}

fn range(text: &str) -> Result<(u64, u64), String> {
    let (from, to) = text.split_once("..").ok_or("write for example 0..1000")?;
    let number = |text: &str| text.parse::<u64>().map_err(|e| e.to_string());
    Ok((number(from)?, number(to)?))
}

fn part(text: &str) -> Result<(u64, u64), String> {
    let (which, of) = text.split_once('/').ok_or("write for example 0/4")?;
    let number = |text: &str| text.parse::<u64>().map_err(|e| e.to_string());
    Ok((number(which)?, number(of)?.max(1)))
}

fn plant(text: &str) -> Result<Plant, String> {
    let found = Plant::ALL.iter().chain(&Plant::FENCING).find(|(name, _)| *name == text);
    found.map(|(_, plant)| *plant).ok_or_else(|| "no such bug".to_owned())
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(part) = arguments.each_entry {
        return each_entry(part);
    }
    let mut seeds: Vec<u64> = arguments.seed.into_iter().collect();
    if let Some((from, to)) = arguments.seeds {
        seeds.extend(from..to);
    }
    if let Some(count) = arguments.fresh {
        let clock = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let base = clock.map_or(1, |since| since.as_secs()) * 100_000;
        seeds.extend(base..base + count);
    }
    if arguments.plants {
        return plants(&seeds, arguments.fencing);
    }
    let begun = std::time::Instant::now();
    let Arguments {
        apps,
        growth,
        settings,
        restores,
        fencing,
        volumes,
        shared,
        clones,
        unguarded,
        plant,
        ..
    } = arguments;
    let run = |seed| match (apps, growth) {
        (true, _) => muster_sim::apps::run(seed),
        (_, true) => muster_sim::growth::run(seed, !unguarded),
        _ if settings => muster_sim::settings::run(seed, !unguarded),
        _ if restores => muster_sim::restores::run(seed),
        _ if clones => muster_sim::restores::clones::run(seed),
        _ if volumes => muster_sim::volumes::run(seed, !unguarded),
        _ if shared => muster_sim::volumes::shared::run(seed),
        _ if fencing => muster_sim::fencing::run(seed, plant),
        _ => scenario::run(seed, plant),
    };
    let flags = [
        (" --apps", apps),
        (" --growth", growth),
        (" --settings", settings),
        (" --restores", restores),
        (" --fencing", fencing),
        (" --volumes", volumes),
        (" --shared", shared),
        (" --clones", clones),
        (" --unguarded", unguarded),
    ];
    let flags: String = flags.into_iter().filter_map(|(flag, given)| given.then_some(flag)).collect();
    let (stats, failures) = run_all(&seeds, run, arguments.all);
    for (seed, failure) in &failures {
        println!("seed {seed} failed at {} ms: {}", failure.at, failure.what);
        if arguments.seed.is_some() {
            failure.history.iter().for_each(|line| println!("  {line}"));
        }
        println!("repeat: cargo run -q --release -p muster-sim -- --seed {seed}{flags}");
    }
    let Counts { started, promoted, fell_back, lifted } = stats.fences;
    if fencing || started > 0 {
        println!("fences {started} promoted {promoted} fell back {fell_back} lifted {lifted}");
    }
    let is_vacuous = fencing && seeds.len() >= PROMOTES_WITHIN && failures.is_empty() && promoted == 0;
    if is_vacuous {
        println!("no fence promoted a standby, so these seeds did not test the protocol");
    }
    println!(
        "seeds {} failures {} entries {} refused {} operations {} confirmations {} hosts removed {} slowest repair {} ms wall {:.1} s",
        seeds.len(),
        failures.len() + usize::from(is_vacuous),
        stats.entries,
        stats.refused,
        stats.operations,
        stats.confirmations,
        stats.removed,
        stats.repaired_ms,
        begun.elapsed().as_secs_f64()
    );
    if failures.is_empty() && !is_vacuous { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints one row per injected bug. Skips seeds that fail without the bug, or that lack the affected engine or mode.
fn plants(seeds: &[u64], fencing: bool) -> ExitCode {
    let run = if fencing { muster_sim::fencing::run } else { scenario::run };
    let all: &[(&str, Plant)] = if fencing { &Plant::FENCING } else { &Plant::ALL };
    let (_, failures) = run_all(seeds, |seed| run(seed, None), true);
    let sound = seeds.iter().copied().filter(|seed| failures.iter().all(|(failed, _)| failed != seed));
    let sound: Vec<_> = sound.map(|seed| (seed, scenario::platform(seed))).collect();
    let mut runs = Vec::new();
    for &(_, plant) in all {
        let with_it = sound.iter().filter(|(_, platform)| fencing || platform.has(plant));
        runs.extend(with_it.map(|(seed, _)| (plant, *seed)));
    }
    let judged = |(plant, seed)| (plant, seed, run(seed, Some(plant)).is_err());
    let results = on_all_cores(&runs, judged);
    println!("{} of {} seeds fail without an injected bug\n", failures.len(), seeds.len());
    println!("| `--plant` | what it does | seeds that catch it | first one |\n|---|---|---|---|");
    let mut missed = 0;
    for &(name, plant) in all {
        let of_it = results.iter().filter(|(other, ..)| *other == plant);
        let caught = of_it.clone().filter(|(.., caught)| *caught).map(|(_, seed, _)| *seed);
        let first = caught.clone().min().map_or_else(|| "none".to_owned(), |seed| seed.to_string());
        let (what, caught, all) = (plant.what(), caught.count(), of_it.count());
        println!("| `{name}` | {what} | {caught} of {all} | {first} |");
        missed += usize::from(caught == 0);
    }
    println!("\n{} of {} injected bugs caught", all.len() - missed, all.len());
    if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs one shard of `--each-entry` on all cores.
fn each_entry((which, of): (u64, u64)) -> ExitCode {
    let begun = std::time::Instant::now();
    let (mut runs, mut failures) = (0, 0);
    let changes = |kind: &'static str| Change::of(kind).iter().map(move |change| (kind, *change));
    for (service, change) in KINDS.into_iter().flat_map(changes) {
        let entries = match each_entry::run(service, change, None) {
            Ok(entries) => entries,
            Err(what) => {
                println!("{service} {change:?}, nothing lost: {what}");
                failures += 1;
                continue;
            }
        };
        println!("{service} {change:?}: {entries} entries");
        let mine: Vec<u64> = (1..=entries).filter(|entry| entry % of == which).collect();
        let failed = on_all_cores(&mine, |entry| {
            let result = each_entry::run(service, change, Some(entry));
            if let Err(what) = &result {
                println!("{service} {change:?}, leader lost after entry {entry}: {what}");
            }
            result.is_err()
        });
        runs += mine.len();
        failures += failed.into_iter().filter(|failed| *failed).count();
    }
    println!("seeds {runs} failures {failures} wall {:.1} s", begun.elapsed().as_secs_f64());
    if failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the seeds on all cores. Without `all`, no further seed starts after a failure.
fn run_all(
    seeds: &[u64],
    run: impl Fn(u64) -> Result<RunStats, Failure> + Sync,
    all: bool,
) -> (RunStats, Vec<(u64, Failure)>) {
    let over = AtomicBool::new(false);
    let results = on_all_cores(seeds, |seed| {
        let result = (!over.load(Ordering::Relaxed)).then(|| run(seed))?;
        over.fetch_or(result.is_err() && !all, Ordering::Relaxed);
        Some((seed, result))
    });
    let mut total = RunStats::default();
    let mut failures = Vec::new();
    for (seed, result) in results.into_iter().flatten() {
        match result {
            Ok(stats) => add(&mut total, &stats),
            Err(failure) => failures.push((seed, failure)),
        }
    }
    failures.sort_by_key(|(seed, _)| *seed);
    (total, failures)
}

/// Maps the items in parallel. The results are unordered.
fn on_all_cores<T: Copy + Sync, R: Send>(all: &[T], work: impl Fn(T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let worker = || {
        let each = std::iter::from_fn(|| all.get(next.fetch_add(1, Ordering::Relaxed)));
        each.map(|one| work(*one)).collect::<Vec<R>>()
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a run ends with a verdict")).collect()
    })
}

fn add(total: &mut RunStats, one: &RunStats) {
    total.entries += one.entries;
    total.refused += one.refused;
    total.operations += one.operations;
    total.confirmations += one.confirmations;
    total.removed += one.removed;
    total.fences += one.fences;
    total.repaired_ms = total.repaired_ms.max(one.repaired_ms);
}
