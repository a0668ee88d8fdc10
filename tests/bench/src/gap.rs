//! The time from killing the leader until a client of another member has a write acknowledged.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tokio::time::{sleep, timeout};

use crate::side::{MEMBERS, Side, Writer as _};

/// The timeout after which a write is retried.
const CALL: Duration = Duration::from_millis(300);
const PAUSE: Duration = Duration::from_millis(5);
/// The deadline for writes to resume.
const LONGEST: Duration = Duration::from_secs(60);
/// Writes before the leader is killed.
const BEFORE: usize = 50;
/// The time that the restarted member gets to catch up.
const REST: Duration = Duration::from_secs(3);

/// Measures the gap in milliseconds, and restarts the killed member.
///
/// # Errors
/// Writes fail before the kill, or do not resume.
pub async fn gap<S: Side>(side: &mut S) -> Result<f64> {
    let leader = side.leader().await?;
    let mut writer = side.writer((leader + 1) % MEMBERS).await?;
    for _ in 0..BEFORE {
        timeout(CALL * 10, writer.write()).await.context("before the kill")??;
    }
    side.kill(leader).await?;
    let killed = Instant::now();
    while !matches!(timeout(CALL, writer.write()).await, Ok(Ok(()))) {
        ensure!(killed.elapsed() < LONGEST, "{}: no write for {LONGEST:?}", side.name());
        sleep(PAUSE).await;
    }
    let gap = killed.elapsed();
    side.start(leader)?;
    sleep(REST).await;
    Ok(gap.as_secs_f64() * 1_000.0)
}
