//! Waiting with a limit. The limits are generous: these tests share two cores with builds.

use std::future::Future;
use std::time::Duration;

use tokio::sync::RwLock;
use tokio::time::Instant;

use crate::programs;

/// Longest wait for something that usually takes a second.
pub const SOON: Duration = Duration::from_secs(30);

/// Shared by [`bounded`] tests, and held exclusively by those that run [`alone`].
static MACHINE: RwLock<()> = RwLock::const_new(());

/// Tries until there is a value.
///
/// # Panics
/// There was none in time; says what the last attempt saw.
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

/// Runs a whole test with a limit.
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
    // The first test may have to build the programs, which can take longer than any test may.
    let _ = (programs::coordinator(), programs::cli());
    tokio::time::timeout(Duration::from_secs(120), test).await.expect("the test took too long");
}
