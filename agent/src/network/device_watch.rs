//! Starts a network pass as soon as there is a new mesh device.
//!
//! A new device has no peers. The regular interval of the passes is as long as the default detection timeout, so waiting
//! for the next pass would take the host out of service.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use muster_runtime::tasks::TaskGroup;
use tokio::time::sleep;

use super::bridges::interface_index;
use super::mesh;
use super::names::DEVICE;
use super::watch::Watch;
use crate::shared::Shared;

/// Delay after a notification, and the first delay while the device does not answer.
const DELAY: Duration = Duration::from_millis(100);
/// Longest delay while the device does not answer.
const DELAY_MAX: Duration = Duration::from_secs(5);

/// Watches the device until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    let watch = async {
        let mut known = None;
        loop {
            known = Some(new_device(known).await);
            shared.network_wake.notify_one();
        }
    };
    group.token().run_until_cancelled(watch).await;
    Ok(())
}

/// Waits for a device that can be configured and whose index is not `known`, and returns that index.
async fn new_device(known: Option<u32>) -> u32 {
    let mut links = Watch::default();
    let mut delay = DELAY;
    loop {
        links.reset_links();
        if let Some(index) = interface_index(DEVICE).filter(|index| Some(*index) != known) {
            // Userspace WireGuard creates its device and its control socket one after the other.
            if mesh::answers().await {
                return index;
            }
            delay = DELAY_MAX.min(delay * 2);
        } else {
            links.changed().await;
            delay = DELAY;
        }
        sleep(delay).await;
    }
}
