//! Repeats one scenario, and compares the medians of its samples with their targets.

use anyhow::{Context, Result};
use serde_json::Value;

use super::Effect;
use super::run::attempt;
use super::tables::{TABLES, all};

/// Lists the scenarios.
pub fn items() {
    for one in all() {
        let tier = one.tier.name();
        println!("{:<30} {tier:<6} {} ({} hosts, {} runs)", one.name, one.what, one.hosts, one.runs);
    }
}

/// Uses a platform that is already up. Returns whether every run passed and every target was met.
///
/// # Errors
/// There is no such scenario, or the testbed is unusable.
pub fn show(name: &str, runs: Option<u32>, keep: bool) -> Result<bool> {
    let found =
        TABLES.iter().find_map(|table| Some((table, table.scenarios.iter().find(|it| it.name == name)?)));
    let (table, scenario) = found.with_context(|| format!("no scenario {name}; `tests/show` lists them"))?;
    let platform = scenario.platform()?;
    crate::image_sets::select(std::iter::once(scenario));
    let runs = runs.unwrap_or(scenario.runs);
    let mut samples = Vec::new();
    for run in 1..=runs {
        let result = attempt(&platform, table, scenario);
        if run < runs && (result.is_err() || scenario.effect == Effect::Spends) {
            platform.testbed.down(false, false)?;
        }
        samples.extend(result);
    }
    if !keep {
        platform.testbed.down(false, false)?;
    }
    let missed = scenario.medians.iter().filter(|(key, most)| !median_holds(&samples, key, *most)).count();
    let failed = runs as usize - samples.len() + missed;
    println!("{} passed, {failed} failed, 0 skipped", samples.len());
    Ok(failed == 0 && runs > 0)
}

/// Prints the median of a sample over all runs and compares it with its target. No sample at all is a failure.
fn median_holds(all: &[Value], key: &str, most: f64) -> bool {
    let mut numbers: Vec<f64> = all.iter().filter_map(|samples| samples[key].as_f64()).collect();
    numbers.sort_by(f64::total_cmp);
    let Some(median) = numbers.get(numbers.len() / 2) else {
        println!("{key}: no samples");
        return false;
    };
    let verdict = if *median <= most { "ok" } else { "MISSED" };
    println!("{key}: median {median} of {numbers:?}, at most {most}: {verdict}");
    *median <= most
}
