//! Writes to the disk every second, and publishes the result for the heartbeats.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use muster_runtime::simulated;
use muster_runtime::tasks::TaskGroup;
use tokio::time::{sleep, timeout};

use crate::decide::disk_health::{self, DiskHealth};
use crate::shared::Shared;
use crate::storage::write_check::{self, Device};

const STEP: Duration = Duration::from_millis(disk_health::STEP.0);

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    let (device, token) = (Device::of(shared.state_dir()), group.token());
    while token.run_until_cancelled(check(&shared, device.as_ref())).await.is_some() {}
    Ok(())
}

/// A write to a stalled disk cannot be cancelled, so only one is in progress at a time.
async fn check(shared: &Shared, device: Option<&Device>) {
    let written = || device.and_then(Device::written).unwrap_or_default();
    let (root, mut before, mut is_prompt) = (shared.state_dir().to_owned(), written(), true);
    let mut write = pin!(simulated::blocking(move || write_check::write(&root)));
    loop {
        match timeout(STEP, &mut write).await {
            Err(_) => {
                let now = written();
                record(shared, |health| health.waited(now.saturating_sub(before)));
                (before, is_prompt) = (now, false);
                continue;
            }
            Ok(Ok(Err(error))) => record(shared, |health| health.failed(error.to_string())),
            Ok(_) if is_prompt => record(shared, |health| *health = DiskHealth::default()),
            // The next write shows at once whether the stall is over, or the disk is merely very slow.
            Ok(_) => return,
        }
        return sleep(STEP).await;
    }
}

fn record(shared: &Shared, change: impl FnOnce(&mut DiskHealth)) {
    let mut state = shared.state();
    change(&mut state.disk);
    let condition = state.disk.condition();
    drop(state);
    shared.say("write-check", condition.into_iter().collect());
}
