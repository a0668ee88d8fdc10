//! A closed-loop write load: each client waits for one write before it sends the next.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::task::JoinSet;

use crate::side::{Side, Writer};

/// Unmeasured time for connections and caches.
const WARM_UP: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// Acknowledged writes per second.
    pub per_second: f64,
    /// The median latency.
    pub p50_ms: f64,
    /// The 99th percentile of the latency.
    pub p99_ms: f64,
}

/// Runs clients against the leader, each with its own connection.
///
/// # Errors
/// A write fails, or too few complete.
pub async fn load<S: Side>(side: &S, clients: usize, span: Duration) -> Result<Sample> {
    let leader = side.leader().await?;
    let mut tasks = JoinSet::new();
    let begin = Instant::now() + WARM_UP;
    for _ in 0..clients {
        let writer = side.writer(leader).await?;
        tasks.spawn(write_until(writer, begin, begin + span));
    }
    let mut times = Vec::new();
    while let Some(done) = tasks.join_next().await {
        times.extend(done??);
    }
    ensure!(times.len() > 100, "{}: {} writes are too few", side.name(), times.len());
    times.sort_unstable();
    let at = |part: f64| times[((times.len() - 1) as f64 * part) as usize].as_secs_f64() * 1_000.0;
    Ok(Sample { per_second: times.len() as f64 / span.as_secs_f64(), p50_ms: at(0.5), p99_ms: at(0.99) })
}

async fn write_until(mut writer: impl Writer, begin: Instant, end: Instant) -> Result<Vec<Duration>> {
    let mut times = Vec::new();
    while Instant::now() < end {
        let from = Instant::now();
        writer.write().await?;
        if from >= begin {
            times.push(from.elapsed());
        }
    }
    Ok(times)
}
