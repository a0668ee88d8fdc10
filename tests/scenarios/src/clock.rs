//! Timed steps, and polling with a deadline.

use std::hash::{BuildHasher, RandomState};
use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, bail};

/// Unix time in milliseconds, as in all logs and events.
#[must_use]
pub fn now_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |span| u64::try_from(span.as_millis()).unwrap_or(u64::MAX))
}

/// A random number below `end`. It is not seeded, so callers record it in their samples.
#[must_use]
pub fn by_chance(end: usize) -> usize {
    RandomState::new().hash_one(()) as usize % end.max(1)
}

/// Runs one step, and prints its result and duration.
///
/// # Errors
/// The step fails.
pub fn step<T>(what: &str, act: impl FnOnce() -> Result<T>) -> Result<T> {
    print!("  {what:<58} ");
    std::io::stdout().flush().ok();
    let begin = Instant::now();
    let result = act();
    let mark = if result.is_ok() { "ok" } else { "FAILED" };
    println!("{mark:>6} {:>7.1} s", begin.elapsed().as_secs_f64());
    result
}

/// Polls every 200 ms until the check succeeds.
///
/// # Errors
/// The deadline passes. The error includes the last failure.
pub fn wait<T>(what: &str, deadline: Duration, mut ask: impl FnMut() -> Result<T>) -> Result<T> {
    let begin = Instant::now();
    loop {
        match ask() {
            Ok(answer) => return Ok(answer),
            Err(reason) if begin.elapsed() > deadline => {
                bail!("{what}: not within {:.0} s: {reason:#}", deadline.as_secs_f64())
            }
            Err(_) => sleep(Duration::from_millis(200)),
        }
    }
}
