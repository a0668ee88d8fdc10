//! Saves the platform's spec and secrets to the backup repository when they change, and deletes expired lineages there.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_core::facts::backups::expired_lineages;
use muster_core::images::backups as image_backups;
use muster_core::review::platform_export;
use muster_core::state::command::{Act, CommandKind};
use muster_core::state::platform_backup::{PlatformBackupChange, PlatformSnapshot, saved_passphrase};
use muster_core::state::{BackupChange, State};
use muster_model::backup::{BackupError, HexSecret, PlatformExport, RepositoryAccess};
use muster_model::ids::LogIndex;
use muster_model::plan::mark_of;
use muster_model::spec::{
    BACKUP_ACCESS_KEY, BACKUP_PASSPHRASE, BACKUP_SECRET_KEY, BackupSpec, DECLARED_SECRET_PREFIX, Repository,
};
use muster_model::time::Millis;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Leader;
use super::backup_member::{self, UNAVAILABLE, error};
use super::throttle::Throttle;

/// Changes within this time go into one snapshot.
const POLL: Duration = Duration::from_secs(2);
/// A snapshot is saved again at this age, even without a change.
const REFRESH: Millis = Millis::seconds(24 * 3600);
/// The first and the longest wait after a failure.
const RETRY: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(300));
/// How often the repository is checked for another platform's snapshots, and for expired lineages.
const UPKEEP: Duration = Duration::from_secs(600);
/// How long `muster-backup` may take to start before that is recorded as a failure.
const STARTUP: Duration = Duration::from_secs(120);
const SAVE_TIMEOUT: Duration = Duration::from_secs(300);
/// A deletion that takes longer continues in the next round.
const EXPIRE_TIMEOUT: Duration = Duration::from_secs(1800);
/// Snapshots are kept for this long at least.
const RETENTION_MIN: Millis = Millis::seconds(14 * 24 * 3600);

#[derive(Deserialize)]
struct Saved {
    id: String,
}

#[derive(Deserialize)]
struct Checked {
    /// The repository holds a snapshot of this platform.
    present: bool,
}

fn backup_spec(state: &State) -> Option<&BackupSpec> {
    state.spec()?.backup.as_ref()
}

fn declared(name: &str) -> String {
    format!("{DECLARED_SECRET_PREFIX}{name}")
}

impl Leader {
    pub(super) async fn keep_platform_snapshots(&self) {
        tokio::join!(self.save_snapshots(), self.expire_lineages());
    }

    async fn save_snapshots(&self) {
        let clock = &self.parts.clock;
        let mut throttle = Throttle::new(RETRY.0, RETRY.1);
        let (mut indexed, mut digest) = (LogIndex(0), String::new());
        let (mut last_running, mut last_checked) = (clock.monotonic(), clock.monotonic());
        loop {
            tokio::time::sleep(POLL).await;
            let (state, now) = (self.parts.replica.state(), clock.monotonic());
            let (row, member) = (&state.platform_backup, backup_member::find(&state));
            let Some(spec) = backup_spec(&state) else {
                last_running = now;
                continue;
            };
            if state.index != indexed {
                (indexed, digest) = (state.index, platform_export::digest(&state));
            }
            if member.is_some() {
                last_running = now;
            }
            let is_current = |last: &PlatformSnapshot| {
                let has_images = image_backups::wanted(&state).into_keys().eq(&last.images);
                self.has_content(last, &digest) && last.requests == row.requests && has_images
            };
            // A backup cannot start before its key is saved.
            let has_keys =
                || row.last.as_ref().is_some_and(|last| last.keys == platform_export::keys(&state));
            if image_backups::is_deploying(&state, self.now()) && !row.is_requested() && has_keys() {
                continue;
            }
            let mut is_due = row.failure.is_some() || !row.last.as_ref().is_some_and(is_current);
            if !is_due && now >= last_checked + UPKEEP {
                last_checked = now;
                // The save that follows records what is wrong.
                is_due = !self.has_own_snapshot(&state, spec).await;
            }
            let inputs = mark_of(&(&digest, row.requests, row.last.as_ref().map(|last| last.at), member));
            if !is_due || !throttle.is_due(inputs, now) {
                continue;
            }
            let change = match Box::pin(self.save(&state, spec, &digest)).await {
                Ok(change) => change,
                Err(error) if error.code == UNAVAILABLE && is_starting(&state, now - last_running) => {
                    continue;
                }
                Err(error) => {
                    tracing::warn!(
                        code = error.code,
                        error = error.message,
                        "cannot save a platform snapshot"
                    );
                    let (repository, requests) = (spec.repository.clone(), row.requests);
                    PlatformBackupChange::Failed { repository, error, requests }
                }
            };
            self.propose(CommandKind::PlatformBackup(Box::new(change))).await;
        }
    }

    fn has_content(&self, snapshot: &PlatformSnapshot, digest: &str) -> bool {
        snapshot.digest == digest && self.now().since(snapshot.at) < REFRESH
    }

    /// Saves the images before the snapshot that refers to them. If that fails, new content is saved nevertheless, without
    /// completing an operator's request, and the next attempt reports the failure.
    async fn save(
        &self,
        state: &State,
        spec: &BackupSpec,
        digest: &str,
    ) -> Result<PlatformBackupChange, BackupError> {
        let (export, mut request) = (self.export(state)?, self.request(state, spec)?);
        let (wanted, mut images) =
            (Vec::from_iter(image_backups::wanted(state).into_keys()), BTreeSet::new());
        let last = state.platform_backup.last.as_ref();
        if !wanted.is_empty()
            && image_backups::is_key_saved(state)
            && self.has_own_snapshot(state, spec).await
            && let Err(error) = self.save_images(state, &mut images).await
            && last.is_some_and(|last| self.has_content(last, digest))
        {
            return Err(error);
        }
        (request["snapshot"], request["images"]) = (json!(export), json!(wanted));
        request["previous_passphrase"] = json!(self.open(state, &saved_passphrase()).ok());
        request["keep_hours"] = json!(retention(state, spec).0.div_ceil(3_600_000));
        let Saved { id } = self.run_backup_command("save", &request, SAVE_TIMEOUT).await?;
        let snapshot = PlatformSnapshot {
            id,
            at: export.at,
            digest: digest.to_owned(),
            keys: platform_export::keys(state),
            requests: match images.len() == wanted.len() {
                true => state.platform_backup.requests,
                false => last.map_or(0, |last| last.requests),
            },
            images,
        };
        let passphrase = state.secrets.get(&declared(BACKUP_PASSPHRASE)).cloned();
        let passphrase = passphrase.ok_or_else(|| not_set(BACKUP_PASSPHRASE))?;
        Ok(PlatformBackupChange::Saved { repository: spec.repository.clone(), snapshot, passphrase })
    }

    async fn has_own_snapshot(&self, state: &State, spec: &BackupSpec) -> bool {
        let Ok(request) = self.request(state, spec) else { return false };
        let checked = self.run_backup_command::<Checked>("check", &request, SAVE_TIMEOUT).await;
        checked.is_ok_and(|checked| checked.present)
    }

    async fn expire_lineages(&self) {
        let mut throttle = Throttle::new(UPKEEP, UPKEEP);
        loop {
            tokio::time::sleep(POLL * 5).await;
            let state = self.parts.replica.state();
            let Some(spec) = backup_spec(&state) else { continue };
            let mut expired = expired_lineages(&state, self.now());
            expired.retain(|(service, _)| state.platform_backup.has_key(service));
            if !throttle.is_due(mark_of(&expired), self.parts.clock.monotonic()) {
                continue;
            }
            for (service, id) in expired {
                // A restore may have started to read it while the one before was deleted.
                let state = self.parts.replica.state();
                if !expired_lineages(&state, self.now()).contains(&(service.clone(), id.clone())) {
                    continue;
                }
                let Ok(mut request) = self.request(&state, spec) else { break };
                (request["service"], request["lineage"]) = (json!(service), json!(id));
                match self.run_backup_command::<Value>("expire", &request, EXPIRE_TIMEOUT).await {
                    Ok(_) => {
                        let seen = self.parts.replica.state().fence(&service);
                        let acts = vec![Act::Backup(BackupChange::ForgetLineage { id })];
                        self.propose(CommandKind::Service { service, seen, acts }).await;
                    }
                    Err(error) => {
                        tracing::warn!(%service, lineage = id, error = error.message, "cannot delete a lineage");
                    }
                }
            }
        }
    }

    /// What every command needs: the access to the repository, and the ids whose snapshots may be in it.
    fn request(&self, state: &State, spec: &BackupSpec) -> Result<Value, BackupError> {
        let origin = state.platform_backup.recovered.clone().unwrap_or_default();
        let read_only = origin.read_only.and_then(|url| Repository::parse(&url).ok());
        if read_only.zip(Repository::parse(&spec.repository).ok()).is_some_and(|(a, b)| a.is_same_place(&b)) {
            let message =
                "this platform was recovered with --read-only, and does not write to the repository";
            let hint = "to back it up, apply a spec with another `backup.repository`";
            return Err(error("read-only-recovery", message, hint));
        }
        let open = |name: &str| self.open(state, &declared(name)).map_err(|_| not_set(name));
        let secrets = [open(BACKUP_ACCESS_KEY)?, open(BACKUP_SECRET_KEY)?, open(BACKUP_PASSPHRASE)?];
        let access = RepositoryAccess::new(spec, secrets)
            .map_err(|invalid| error("invalid-repository", invalid.message, invalid.help))?;
        let id = state.platform.as_ref().map(|platform| &platform.id);
        Ok(json!({ "access": access, "platform": id, "ancestors": origin.ancestors }))
    }

    fn export(&self, state: &State) -> Result<PlatformExport, BackupError> {
        let failed = |what: String| error("internal", what, "read the log of the leading coordinator");
        let outline = platform_export::outline(state, self.now());
        let mut export = outline.ok_or_else(|| failed("the platform is not ready".to_owned()))?;
        for (name, secret) in &mut export.secrets {
            secret.value =
                self.open(state, name).map_err(|_| failed(format!("cannot decrypt secret {name}")))?;
        }
        Ok(export)
    }

    fn open(&self, state: &State, name: &str) -> anyhow::Result<HexSecret> {
        Ok(HexSecret::new(self.parts.authority.open(state, name)?.expose()))
    }
}

/// Whether an absent `muster-backup` is still expected, and no operator waits for the result.
fn is_starting(state: &State, absent_for: Duration) -> bool {
    !absent_for.is_zero() && absent_for < STARTUP && !state.platform_backup.is_requested()
}

fn not_set(name: &str) -> BackupError {
    error("secret-not-set", format!("secret {name} has no value"), format!("run `muster secret set {name}`"))
}

/// The longest retention of any service, so that each restorable instant has the spec and the secrets of its time.
fn retention(state: &State, spec: &BackupSpec) -> Millis {
    let own = state.services.values().filter_map(|row| row.spec.backup_overrides()?.retention);
    let longest = own.chain(spec.retention).map(|span| span.0).fold(RETENTION_MIN, Millis::max);
    Millis(longest.0.saturating_add(REFRESH.0))
}
