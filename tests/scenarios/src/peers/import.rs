//! `muster import postgres` beside `pg_dump | pg_restore`, and PostgreSQL with query statistics beside the same without.

use anyhow::Result;
use muster_bench::rounds::{Measure, report};

use crate::platform::Platform;
use crate::scenarios::workloads::databases::Lab;

/// Prints the comparison, and returns the number of missed targets.
///
/// # Errors
/// A step of tests/scenarios/scripts/databases/bench.py fails.
pub fn beside_plain(platform: &Platform) -> Result<usize> {
    platform.up()?;
    let measured = Lab::start(platform).and_then(|lab| {
        let measure = |function, empty| {
            anyhow::Ok(Measure { pairs: serde_json::from_value(lab.call(function)?)?, ..empty })
        };
        Ok([
            measure("bench.statistics", Measure::new("select-only, 1/s", 0.97, true))?,
            measure("bench.copy", Measure::new("copy of 1 GB, s", 1.2, false))?,
        ])
    });
    platform.testbed.down(false, false)?;
    report(&measured?, "PLAIN")
}
