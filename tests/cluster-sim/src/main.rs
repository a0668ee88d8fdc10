//! `muster-cluster-sim`: runs each trial in its own process, and prints the results and how to reproduce a failure.

use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::{Parser, ValueEnum as _};
use muster_cluster_sim::plant::Plant;
use muster_cluster_sim::trial::Trial;

/// The limit for one trial, in real time. Most take a few seconds.
const LIMIT: Duration = Duration::from_secs(60);

/// Real coordinators on a simulated network.
#[derive(Debug, Parser)]
#[command(name = "muster-cluster-sim")]
struct Arguments {
    /// A range of seeds, `A..B`, excluding B.
    #[arg(long, value_parser = range, required_unless_present = "seed")]
    seeds: Option<(u64, u64)>,
    /// Run only this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Print the full trace.
    #[arg(long)]
    trace: bool,
    /// Run each seed twice and check that both runs are identical.
    #[arg(long)]
    twice: bool,
    /// Inject a bug into the log's disk, to check that it is detected.
    #[arg(long, value_enum)]
    plant: Option<Plant>,
}

fn range(text: &str) -> Result<(u64, u64), String> {
    let (from, to) = text.split_once("..").ok_or("expected a range such as 0..20")?;
    let number = |text: &str| text.parse::<u64>().map_err(|e| e.to_string());
    let (from, to) = (number(from)?, number(to)?);
    // An empty range would pass without testing anything.
    if from < to { Ok((from, to)) } else { Err("the end must be greater than the first seed".to_owned()) }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match (arguments.seed, arguments.seeds) {
        (Some(seed), _) => one(seed, &arguments),
        (None, seeds) => many(seeds.unwrap_or_default(), &arguments),
    }
}

/// Runs one seed in this process.
fn one(seed: u64, arguments: &Arguments) -> ExitCode {
    if let Ok(filter) = std::env::var("RUST_LOG") {
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    }
    // A watchdog in real time, because a busy loop stops the simulated clock.
    std::thread::spawn(move || {
        std::thread::sleep(LIMIT);
        println!("{seed}: FAILED: still running after {LIMIT:?}: a task may be retrying without a delay");
        std::process::exit(1);
    });
    // Agents require a tmpfs, and it makes syncs free.
    let folder = tempfile::tempdir_in("/dev/shm").expect("a directory can be made");
    match Trial::run(seed, folder.path(), arguments.plant, arguments.trace) {
        Ok(outcome) => {
            let ((answered, open), faults) = (outcome.operations, outcome.faults);
            let replaced = if outcome.replaced { ", one replaced" } else { "" };
            println!(
                "{seed}: {answered} answers, {open} open, {faults} faults, {} leaders{replaced}, trace {:016x}",
                outcome.leaders, outcome.trace
            );
            ExitCode::SUCCESS
        }
        Err(wrong) => {
            println!("{seed}: FAILED: {wrong}");
            ExitCode::FAILURE
        }
    }
}

/// Runs one seed in a child process. Returns whether it passed, and its output.
fn run(seed: u64, plant: Option<Plant>) -> (bool, String) {
    let program = std::env::current_exe().expect("this program has a path");
    let mut command = Command::new(program);
    command.args(["--seed", &seed.to_string()]).stdin(Stdio::null());
    if let Some(plant) = plant.and_then(|plant| plant.to_possible_value()) {
        command.args(["--plant", plant.get_name()]);
    }
    let output = command.output().expect("this program can be started again");
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    // A panic is reported on standard error.
    let summary =
        if out.is_empty() { err.lines().take(3).collect::<Vec<_>>().join(" ") } else { out.into_owned() };
    (output.status.success(), summary.trim_end().to_owned())
}

fn check(seed: u64, arguments: &Arguments) -> Result<String, String> {
    let (good, summary) = run(seed, arguments.plant);
    if !good {
        return Err(summary);
    }
    if arguments.twice {
        let (_, again) = run(seed, arguments.plant);
        if summary != again {
            return Err(format!("{seed}: two runs of the same seed differ: {summary} | {again}"));
        }
    }
    Ok(summary)
}

/// Runs a range of seeds in child processes, on all cores.
fn many((from, to): (u64, u64), arguments: &Arguments) -> ExitCode {
    let (next, failures) = (AtomicU64::new(from), Mutex::new(Vec::new()));
    let begun = std::time::Instant::now();
    let worker = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= to {
                return;
            }
            match check(seed, arguments) {
                Ok(summary) => println!("{summary}"),
                Err(summary) => {
                    println!("{summary}");
                    failures.lock().expect("no worker panics").push(seed);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(worker);
        }
    });
    let failures = failures.into_inner().expect("no worker panics");
    for seed in &failures {
        println!("repeat: cargo run -q --release -p muster-cluster-sim -- --trace --seed {seed}");
    }
    println!("seeds {} failures {} wall {:.1} s", to - from, failures.len(), begun.elapsed().as_secs_f64());
    if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
