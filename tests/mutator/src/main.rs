//! `muster-mutator`: all small changes of the code that cargo-mutants lists, built into one program and tried one at a
//! time. Building it anew for each of them takes a day (docs/development/adr/0026).

mod change;
mod program;
mod trial;
mod weave;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Parser;

use crate::change::Change;
use crate::program::Program;
use crate::trial::{Check, Outcome, Trials};

/// Tries changes on a package's tests, and those that no test notices on seeds of the simulation.
#[derive(Debug, Parser)]
#[command(name = "muster-mutator")]
struct Arguments {
    /// What `cargo mutants --list --json` said.
    #[arg(long)]
    changes: PathBuf,
    /// A copy of the workspace; its files are changed.
    #[arg(long)]
    workspace: PathBuf,
    /// The package whose unit tests run.
    #[arg(long)]
    package: String,
    /// Directory of the package that is changed, in the workspace.
    #[arg(long)]
    directory: String,
    /// What is known already: a line for each trial.
    #[arg(long)]
    results: PathBuf,
    /// Ends after so many minutes.
    #[arg(long, default_value_t = 30)]
    minutes: u64,
    /// Seeds of the simulation for what no test notices.
    #[arg(long, default_value_t = 8)]
    seeds: u64,
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    let until = Instant::now() + Duration::from_secs(arguments.minutes * 60);
    let changes = Change::read(&arguments.changes)?;
    let root = format!("{}/src/lib.rs", arguments.directory);
    let mut program = Program::new(&arguments.workspace, &root, &changes)?;
    let tests =
        program.build(&["test", "--release", "--no-run", "--lib", "--package", &arguments.package])?;
    println!("{} changes, {} of them can be built", changes.len(), program.built.len());

    let directory = &arguments.workspace.join(&arguments.directory);
    let trials = Trials { checks: unit_tests(&tests)?, program: tests, directory, until };
    try_changes("tests", &trials, &changes, &program.built, &arguments.results)?;

    let missed = unnoticed(&arguments.results)?;
    let missed: BTreeSet<_> =
        program.built.iter().copied().filter(|at| missed.contains(&changes[*at].name)).collect();
    if !missed.is_empty() {
        let seed =
            |seed: u64| Check { name: format!("seed {seed}"), arguments: vec![format!("--seed={seed}")] };
        let simulation = program.build(&["build", "--release", "--package", "muster-sim"])?;
        let trials = Trials {
            program: simulation,
            directory,
            checks: (0..arguments.seeds).map(seed).collect(),
            until,
        };
        try_changes("seeds", &trials, &changes, &missed, &arguments.results)?;
    }
    if Instant::now() > until {
        println!("not done yet: the same command goes on");
        return Ok(ExitCode::FAILURE);
    }
    Ok(ExitCode::SUCCESS)
}

/// Tries those changes of which the results do not tell yet, and adds what comes out.
fn try_changes(
    by: &str,
    trials: &Trials<'_>,
    changes: &[Change],
    wanted: &BTreeSet<usize>,
    results: &Path,
) -> anyhow::Result<()> {
    let known = known(results)?;
    let open =
        wanted.iter().copied().filter(|at| !known.contains_key(&(by.to_owned(), changes[*at].name.clone())));
    let open: Vec<_> = open.collect();
    let file = std::fs::OpenOptions::new().create(true).append(true).open(results)?;
    trials.run(&open, |number, outcome| {
        let outcome = match outcome {
            Outcome::Noticed(check) => check,
            Outcome::Unnoticed => "unnoticed".to_owned(),
        };
        // One write, so that lines of two threads do not mix.
        let line = format!("{by}\t{outcome}\t{}\t{}\n", changes[number].name, changes[number].lasting_name());
        (&file).write_all(line.as_bytes()).expect("the results can be written");
    })
}

/// Outcomes by what found them and the change's name.
fn known(results: &Path) -> anyhow::Result<BTreeMap<(String, String), String>> {
    let text = match std::fs::read_to_string(results) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        read => read.with_context(|| results.display().to_string())?,
    };
    let mut known = BTreeMap::new();
    for line in text.lines() {
        if let [by, outcome, name, _] = line.split('\t').collect::<Vec<_>>()[..] {
            known.insert((by.to_owned(), name.to_owned()), outcome.to_owned());
        }
    }
    Ok(known)
}

/// Names of the changes that no test noticed.
fn unnoticed(results: &Path) -> anyhow::Result<BTreeSet<String>> {
    let by_tests =
        known(results)?.into_iter().filter(|((by, _), outcome)| by == "tests" && outcome == "unnoticed");
    Ok(by_tests.map(|((_, name), _)| name).collect())
}

/// Each test of a test program alone.
fn unit_tests(program: &Path) -> anyhow::Result<Vec<Check>> {
    let listed = Command::new(program).args(["--list", "--format=terse"]).output()?;
    let text = String::from_utf8(listed.stdout)?;
    let names = text.lines().filter_map(|line| line.strip_suffix(": test"));
    let check =
        |name: &str| Check { name: name.to_owned(), arguments: vec!["--exact".to_owned(), name.to_owned()] };
    Ok(names.map(check).collect())
}
