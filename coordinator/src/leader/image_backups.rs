//! Saves deployed images to the backup repository, and restores those that no host has. Both pass through the leader's spool.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_core::images::{CopyOrder, backups};
use muster_core::state::State;
use muster_core::state::command::CommandKind;
use muster_core::state::platform_backup::{IMAGE_NOT_SAVED, PlatformBackupChange};
use muster_model::backup::BackupError;
use muster_model::image::query::Exported;
use muster_model::plan::mark_of;
use muster_runtime::state_dir::PRIVATE;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::fs::File;

use super::Leader;
use super::backup_member::{self, UNAVAILABLE, error};
use super::copies::{STAGE, SURVEY};
use super::image_queries::survey;
use super::throttle::Throttle;

const POLL: Duration = Duration::from_secs(2);
const LIST_TIMEOUT: Duration = Duration::from_secs(120);

/// An image in the repository.
#[derive(Deserialize)]
struct Stored {
    snapshot: String,
    #[serde(flatten)]
    archive: Exported,
}

impl Leader {
    /// Saves the images of a state that the repository lacks, and adds each that is there to `saved`. One failure does not stop the others.
    pub(super) async fn save_images(
        &self,
        state: &State,
        saved: &mut BTreeSet<String>,
    ) -> Result<(), BackupError> {
        let wanted = backups::wanted(state);
        let stored = self.stored_images(&Vec::from_iter(wanted.keys().copied())).await?;
        let mut result = Ok(());
        for (fingerprint, name) in wanted {
            let one = if stored.contains_key(fingerprint) {
                Ok(())
            } else {
                self.save_image(fingerprint, name).await
            };
            match one {
                Ok(()) => drop(saved.insert(fingerprint.to_owned())),
                Err(why) => {
                    result = Err(error(IMAGE_NOT_SAVED, format!("{name}: {}", why.message), why.hint));
                }
            }
        }
        result
    }

    async fn stored_images(&self, fingerprints: &[&str]) -> Result<BTreeMap<String, Stored>, BackupError> {
        self.run_backup_command("find-images", &json!(fingerprints), LIST_TIMEOUT).await
    }

    async fn save_image(&self, fingerprint: &str, name: &str) -> Result<(), BackupError> {
        let found = survey(&self.parts, &self.parts.replica.state(), BTreeSet::new(), SURVEY).await;
        let order = CopyOrder { fingerprint: fingerprint.to_owned(), ..CopyOrder::default() };
        let mut opened = Err("no reachable host has it".to_owned());
        for source in found.0.keys().filter(|host| found.holds(host, fingerprint)) {
            let _exporting = self.exporting.lock().await;
            let open = async {
                // The open file outlives its name in the spool.
                let spooled = self.export_from(&order, source).await?;
                let file = File::open(self.parts.spool.path(&spooled.archive.sha256)).await;
                Ok((file.map_err(|why| why.to_string())?, spooled.archive.clone()))
            };
            opened = Box::pin(open).await;
            if opened.is_ok() {
                break;
            }
        }
        let (file, Exported { sha256, size }) =
            opened.map_err(|why| error(IMAGE_NOT_SAVED, why, "see `muster image ls`"))?;
        let arguments = ["save-image", fingerprint, name, &sha256, &size.to_string()];
        self.feed_backup_command::<Value>(&arguments, file, STAGE).await.map(drop)
    }

    pub(super) async fn restore_images(&self) {
        let mut throttle = Throttle::new(Duration::from_secs(5), Duration::from_secs(300));
        loop {
            tokio::time::sleep(POLL).await;
            let state = self.parts.replica.state();
            let (lost, mut unrestored) = (backups::lost(&state), BTreeMap::new());
            let is_due =
                throttle.is_due(mark_of(&(&lost, backup_member::find(&state))), self.parts.clock.monotonic());
            if !is_due {
                continue;
            }
            if !lost.is_empty() {
                for order in
                    backups::restores(&state, &survey(&self.parts, &state, BTreeSet::new(), SURVEY).await)
                {
                    let failure = Box::pin(self.restore_image(&order))
                        .await
                        .err()
                        .filter(|why| why.code != UNAVAILABLE);
                    unrestored.extend(failure.map(|why| (order.fingerprint, why.message)));
                }
            }
            if unrestored != state.platform_backup.unrestored {
                self.propose(CommandKind::PlatformBackup(Box::new(PlatformBackupChange::Unrestored(
                    unrestored,
                ))))
                .await;
            }
        }
    }

    /// The hosts verify the archive's digest and the image's fingerprint.
    async fn restore_image(&self, order: &CopyOrder) -> Result<(), BackupError> {
        let failed = |why: String| error("image-not-restored", why, "");
        let stored = self.stored_images(&[&order.fingerprint]).await?.remove(&order.fingerprint);
        let Stored { snapshot, archive } = stored.ok_or_else(|| failed("it is in no backup".to_owned()))?;
        let spooled = self.spool(order, archive, None).map_err(failed)?;
        let Exported { sha256, size } = &spooled.archive;
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(PRIVATE)
            .open(self.parts.spool.path(sha256))
            .await;
        let output = (file.map_err(|why| failed(why.to_string()))?, *size);
        let (code, message) =
            self.stream_backup_command(&["dump-image", &snapshot], tokio::io::empty(), output, STAGE).await?;
        if code != 0 || self.parts.spool.have(sha256) != *size {
            return Err(failed(format!("its backup cannot be read: {message}")));
        }
        self.parts.pushes.arrived(sha256, true);
        self.distribute(&spooled).await.map_err(failed)?;
        tracing::info!(tags = ?order.tags, hosts = order.to.len(), "image restored from the backup");
        Ok(())
    }
}
