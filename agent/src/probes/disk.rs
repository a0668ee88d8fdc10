//! Writes to the disk twice a second, and publishes the result for the heartbeats.

use std::convert::Infallible;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use muster_runtime::simulated;
use muster_runtime::tasks::TaskGroup;
use tokio::time::{sleep, timeout};

use crate::decide::disk_health::{self, DiskHealth, Work};
use crate::shared::Shared;
use crate::storage::{devices, write_check};

const STEP: Duration = Duration::from_millis(disk_health::STEP.0);

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    let (devices, token) = (devices::of(shared.state_dir()), group.token());
    while token.run_until_cancelled(check(&shared, &devices)).await.is_some() {}
    Ok(())
}

/// A write to a stalled disk cannot be cancelled, so only one is in progress at a time.
async fn check(shared: &Shared, devices: &[PathBuf]) {
    let (root, mut before, mut is_prompt) =
        (shared.state_dir().to_owned(), devices::completed(devices), true);
    let mut write = pin!(async {
        let (stamp, skips) = {
            let disk = &shared.state().host.disk;
            (disk.next(), disk.skips())
        };
        if skips && let Err(error) = shared.persist().await {
            return Ok(Err(std::io::Error::other(error)));
        }
        simulated::blocking(move || write_check::write(&root, &stamp).map(|()| stamp)).await
    });
    loop {
        match timeout(STEP, &mut write).await {
            Err(_) => {
                let now = devices::completed(devices);
                let work = before.zip(now).map(|(before, now)| Work {
                    requests: now.0.saturating_sub(before.0),
                    bytes: now.1.saturating_sub(before.1),
                });
                record(shared, |health| health.waited(work));
                (before, is_prompt) = (now, false);
                continue;
            }
            Ok(Ok(Err(error))) => record(shared, |health| health.failed(error.to_string())),
            Ok(written) => {
                if let Ok(Ok(stamp)) = written {
                    shared.state().host.disk.written(stamp);
                }
                record(shared, DiskHealth::completed);
            }
        }
        // After a slow write, the next one shows at once whether the stall is over.
        if is_prompt {
            sleep(STEP).await;
        }
        return;
    }
}

fn record(shared: &Shared, change: impl FnOnce(&mut DiskHealth)) {
    let mut state = shared.state();
    let before = state.disk.fault();
    change(&mut state.disk);
    let (fault, condition) = (state.disk.fault(), state.disk.condition());
    drop(state);
    if fault != before {
        shared.disk_changed.notify_one();
    }
    shared.say("write-check", condition.into_iter().collect());
}
