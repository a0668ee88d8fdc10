//! Reports the host's pending security updates and required reboot. It neither refreshes the package lists nor installs anything.

use std::convert::Infallible;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use muster_model::packages::{HostPackages, SIMULATE_UPGRADE, Upgrade};
use muster_model::time::Timestamp;
use muster_runtime::tasks::TaskGroup;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::shared::Shared;

/// apt needs seconds of CPU time, so it runs only after one of these has changed.
const INPUTS: [&str; 6] = [
    "/etc/apt/apt.conf.d",
    "/etc/apt/apt.conf.d/50unattended-upgrades",
    "/var/lib/dpkg/status",
    "/var/lib/apt/lists",
    "/var/lib/apt/lists/partial",
    "/run/reboot-required",
];
const PERIOD: Duration = Duration::from_secs(30);
const LIMIT: Duration = Duration::from_secs(300);
/// In the state directory: [`HostPackages::since`].
const RECORD: &str = "packages-pending";

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn repeat(shared: Arc<Shared>, state: PathBuf, group: TaskGroup) -> Result<(), Infallible> {
    let work = async {
        let (mut checked, mut failed) = (None, None);
        loop {
            // After a boot, the members start first.
            sleep(PERIOD).await;
            let modified = || INPUTS.map(|path| fs::metadata(path).and_then(|it| it.modified()).ok());
            let inputs = tokio::task::spawn_blocking(modified).await.ok();
            if checked == inputs {
                continue;
            }
            let packages = match check(state.join(RECORD), shared.clock.now()).await {
                Ok(packages) => packages,
                // apt also fails in the middle of an upgrade.
                Err(_) if std::mem::replace(&mut failed, inputs) != inputs => continue,
                Err(error) => {
                    tracing::warn!(%error, "cannot list the pending package updates");
                    Some(HostPackages::default())
                }
            };
            checked = inputs;
            shared.state().facts.packages = packages;
            shared.changed.notify_one();
        }
    };
    group.token().run_until_cancelled(work).await;
    Ok(())
}

/// Absent for a host without apt.
async fn check(record: PathBuf, now: Timestamp) -> anyhow::Result<Option<HostPackages>> {
    let output = Command::new("sh").args(["-c", SIMULATE_UPGRADE]).kill_on_drop(true).output();
    let output = timeout(LIMIT, output).await??;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let Some(Upgrade { summary, .. }) = Upgrade::parse(&String::from_utf8_lossy(&output.stdout)) else {
        return Ok(None);
    };
    let is_pending = summary.security > 0 || summary.reboot;
    let since = tokio::task::spawn_blocking(move || pending_since(&record, is_pending, now)).await?;
    Ok(Some(HostPackages { since, ..summary }))
}

/// A lost record only delays the notice.
fn pending_since(record: &Path, is_pending: bool, now: Timestamp) -> Option<Timestamp> {
    if !is_pending {
        fs::remove_file(record).ok();
        return None;
    }
    let since = fs::read_to_string(record).ok().and_then(|text| text.parse().ok()).unwrap_or(now.0);
    fs::write(record, since.to_string()).ok();
    Some(Timestamp(since))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_is_kept_until_nothing_is_pending() {
        let directory = tempfile::tempdir().unwrap();
        let since = |(now, is_pending)| {
            pending_since(&directory.path().join(RECORD), is_pending, Timestamp(now)).map(|at| at.0)
        };
        assert_eq!(
            [(1, true), (2, true), (3, false), (4, true)].map(since),
            [Some(1), Some(1), None, Some(4)]
        );
    }
}
