//! Runs each selected scenario once.

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::Value;

use super::junit::Report;
use super::outcome::{Outcome, Skipped};
use super::selection::Selection;
use super::tables::TABLES;
use super::{Effect, Scenario, Table};
use crate::platform::Platform;
use crate::shape::run_checked;

/// What to run, and where to report it.
#[derive(Debug, clap::Args)]
pub struct Options {
    #[command(flatten)]
    selection: Selection,
    /// Write the results to this file after each scenario, and the logs of failures to `failed/` beside it.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Skip the scenarios that have passed according to that file.
    #[arg(long, requires = "junit")]
    resume: bool,
    /// Keep the hosts of the last scenario.
    #[arg(long)]
    keep: bool,
}

/// Returns whether none failed.
///
/// # Errors
/// A name is unknown, or the testbed or the report is unusable.
pub fn run(options: &Options) -> Result<bool> {
    let earlier = options.junit.as_deref().filter(|path| options.resume && path.exists());
    let mut report = earlier.map(Report::read).transpose()?.unwrap_or_default();
    let (resumed, names): (Vec<_>, Vec<_>) =
        options.selection.names()?.into_iter().partition(|name| report.has_passed(name));
    println!("selected: {}", names.join(" "));
    let (mut passed, mut failed, mut skipped) = (0, Vec::new(), resumed.len());
    for table in TABLES {
        let selected = table.scenarios.iter().filter(|scenario| names.contains(&scenario.name));
        crate::image_sets::select(selected.clone());
        // The size and tier of the platform that the previous scenario has left in order.
        let mut reusable = None;
        for scenario in selected {
            let platform = scenario.platform()?;
            if reusable != Some((scenario.hosts, scenario.tier)) {
                platform.testbed.down(false, false).context("removing the previous platform")?;
            }
            let start = Instant::now();
            let result = attempt(&platform, table, scenario);
            reusable = (result.is_ok() && scenario.effect != Effect::Spends)
                .then_some((scenario.hosts, scenario.tier));
            let outcome = Outcome::of(result);
            match &outcome {
                Outcome::Passed(_) => passed += 1,
                Outcome::Failed(_) => failed.push(scenario.name),
                Outcome::Skipped(reason) => {
                    println!("skipped: {}: {reason}", scenario.name);
                    skipped += 1;
                }
            }
            report.record(scenario.name, start.elapsed(), &outcome);
            options.junit.iter().try_for_each(|path| report.write(path))?;
            if let (Outcome::Failed(_), Some(path)) = (&outcome, &options.junit) {
                let directory = path.with_file_name("failed").join(scenario.name);
                match super::logs::save(&platform, &directory) {
                    Ok(()) => println!("--- logs: {}", directory.display()),
                    Err(error) => println!("--- the logs were not saved: {error:#}"),
                }
            }
        }
    }
    if !options.keep {
        Platform::from_env()?.testbed.down(false, false)?;
    }
    if !failed.is_empty() {
        println!("failed: {}", failed.join(", "));
    }
    println!("{passed} passed, {} failed, {skipped} skipped", failed.len());
    Ok(failed.is_empty())
}

/// Prepares the platform, runs the scenario, checks what it leaves behind, and prints the result.
pub(super) fn attempt(platform: &Platform, table: &Table, scenario: &Scenario) -> Result<Value> {
    println!("== {}: {}", scenario.name, scenario.what);
    let start = Instant::now();
    let result = table.prepare_for(platform, scenario).and_then(|()| run_checked(platform, scenario));
    match &result {
        Ok(samples) => println!("   PASSED in {:.1} s {samples}", start.elapsed().as_secs_f64()),
        Err(error) => {
            let verdict = if error.is::<Skipped>() { "SKIPPED" } else { "FAILED" };
            println!("   {verdict} after {:.1} s: {error:#}", start.elapsed().as_secs_f64());
            explain(platform);
        }
    }
    result
}

/// Prints the platform's status, events and operations.
fn explain(platform: &Platform) {
    for arguments in [&["status"][..], &["events", "--tail", "40"], &["op", "ls"]] {
        match platform.cli.output(arguments) {
            Ok(out) => {
                println!("--- muster {}", arguments.join(" "));
                println!("{}{}", String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
            }
            Err(error) => println!("--- muster {}: {error:#}", arguments.join(" ")),
        }
    }
}
