//! Polling and timeouts. The timeouts are generous, because the tests may share two cores with builds.

use std::future::Future;
use std::time::Duration;

use tokio::sync::RwLock;
use tokio::time::Instant;

use crate::programs;

/// Longest wait for something that usually takes a second.
pub const SOON: Duration = Duration::from_secs(30);

/// Shared by [`bounded`] tests, and held exclusively by those that run [`alone`].
static MACHINE: RwLock<()> = RwLock::const_new(());

/// Retries until `attempt` succeeds.
///
/// # Panics
/// It times out. The message includes the last error.
pub async fn until<T, E: std::fmt::Debug>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let end = Instant::now() + SOON;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(saw) => assert!(Instant::now() < end, "{what}: not within {SOON:?}; at last: {saw:?}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Runs a test with a timeout.
///
/// # Panics
/// It took too long.
pub async fn bounded(test: impl Future<Output = ()>) {
    let _shared = MACHINE.read().await;
    limited(test).await;
}

/// Like [`bounded`], without another such test beside it: for tests that saturate the CPUs and measure latency.
///
/// # Panics
/// It took too long.
pub async fn alone(test: impl Future<Output = ()>) {
    let _exclusive = MACHINE.write().await;
    limited(test).await;
}

async fn limited(test: impl Future<Output = ()>) {
    // Build the binaries before the timeout starts.
    let _ = (programs::coordinator(), programs::cli());
    tokio::time::timeout(Duration::from_secs(120), test).await.expect("the test took too long");
}
