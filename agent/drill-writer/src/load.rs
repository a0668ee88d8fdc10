//! The background load: a few connections that keep overwriting 4 MiB of scratch data.

use std::cell::Cell;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;
use sha2::{Digest, Sha256};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::config::Config;
use crate::engine::{Engine, SCRATCH_SLOTS};

const CONNECTIONS: u8 = 4;
const VALUE_BYTES: u32 = 64 << 10;
/// Shorter than the time that the container has to stop.
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(500);

fn counter(config: &Config) -> PathBuf {
    config.ledger.with_added_extension("load")
}

/// The bytes that the service has acknowledged.
pub fn written(config: &Config) -> u64 {
    std::fs::metadata(counter(config)).map_or(0, |file| file.len() * u64::from(VALUE_BYTES))
}

/// Writes at the configured rate, or as fast as the service allows.
pub async fn generate(config: &Config, servers: &[Box<dyn Engine>]) -> std::io::Result<Infallible> {
    if let Some(rate) = config.load {
        // The length of this empty file is the number of writes, so that another process never reads half a number.
        let (counter, writes) = (std::fs::File::create(counter(config))?, Cell::new(0));
        let count = || {
            writes.set(writes.get() + 1);
            counter.set_len(writes.get()).ok();
        };
        let period = Duration::from_secs(u64::from(CONNECTIONS)) * VALUE_BYTES / rate.get();
        join_all((0..CONNECTIONS).map(|number| connection(servers, number, period, &count))).await;
    }
    std::future::pending().await
}

/// Each connection has slots of its own, so none waits for another's lock.
async fn connection(servers: &[Box<dyn Engine>], number: u8, period: Duration, count: impl Fn()) {
    // It cannot be compressed.
    let mut value: Vec<u8> =
        (0..VALUE_BYTES / 32).flat_map(|block| Sha256::digest(block.to_be_bytes())).collect();
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for server in servers.iter().cycle() {
        if let Ok(mut session) = server.connect().await {
            for slot in (number..SCRATCH_SLOTS).step_by(CONNECTIONS.into()).cycle() {
                ticks.tick().await;
                value.rotate_left(1);
                match timeout(TIMEOUT, session.write_scratch(slot, &value)).await {
                    Ok(Ok(())) => count(),
                    _ => break,
                }
            }
        }
        sleep(RETRY).await;
    }
}

/// Removes the scratch data, if the service is available. Otherwise the next drill overwrites it.
pub async fn remove(config: &Config, servers: &[Box<dyn Engine>]) {
    let removal = async {
        for server in servers.iter().filter(|_| config.load.is_some()) {
            if let Ok(mut session) = server.connect().await
                && session.remove_scratch().await.is_ok()
            {
                return;
            }
        }
    };
    timeout(TIMEOUT, removal).await.ok();
}
