//! Commands about platform snapshots, and their import into a new platform.

use muster_model::backup::{BackupError, RecoveryDrill};
use muster_model::spec::{PlatformSpec, Repository};

use super::{Refusal, event, security, unfit};
use crate::state::State;
use crate::state::command::LogMeta;
use crate::state::platform_backup::{
    FOREIGN_REPOSITORY, IMAGE_NOT_SAVED, Import, PlatformBackup, PlatformBackupChange, PlatformFailure,
    saved_passphrase,
};

muster_model::reasons! {
    "platform-snapshot-failed" fn failed(error: &str) => "cannot save the spec and the secrets to the backup repository: {error}";
    "platform-image-not-saved" fn image_failed(error: &str) => "cannot save a deployed image to the backup repository: {error}";
    "platform-snapshot-saved" fn saved(snapshot: &str) => "the spec and the secrets are saved in the backup repository (snapshot {snapshot})";
    "platform-snapshot-outdated" fn outdated() => "the spec names another backup repository now";
    "platform-snapshot-no-repository" fn no_repository() => "the spec has no `backup:` section";
    "platform-import-not-empty" fn not_empty() => "the platform has services; a snapshot can be imported only into an empty platform";
    "platform-import-started" fn importing(snapshot: &str) => "recovering from snapshot {snapshot}";
    "recovery-drill-passed" fn drill_passed(snapshot: &str) => "a recovery drill with snapshot {snapshot} passed";
    "recovery-drill-failed" fn drill_failed(why: &str) => "a recovery drill failed: {why}";
}

pub fn change(state: &mut State, change: &PlatformBackupChange, meta: LogMeta) -> Result<(), Refusal> {
    let present = state.spec().and_then(|spec| spec.backup.as_ref()).map(|backup| &backup.repository);
    match change {
        PlatformBackupChange::Import(part) => return import(state, part, meta),
        PlatformBackupChange::Unrestored(all) => state.platform_backup.unrestored.clone_from(all),
        PlatformBackupChange::Request | PlatformBackupChange::Drilled(_) if present.is_none() => {
            return Err(unfit(&no_repository()));
        }
        PlatformBackupChange::Drilled(drill) => record_drill(state, drill, meta),
        PlatformBackupChange::Request => state.platform_backup.requests += 1,
        PlatformBackupChange::Saved { repository, .. } | PlatformBackupChange::Failed { repository, .. }
            if present != Some(repository) =>
        {
            return Err(unfit(&outdated()));
        }
        PlatformBackupChange::Saved { snapshot, passphrase, .. } => {
            let row = &mut state.platform_backup;
            let is_news = row.failure.take().is_some() || row.last.is_none();
            (row.last, row.superseded) = (Some(snapshot.clone()), false);
            state.secrets.insert(saved_passphrase(), passphrase.clone());
            if is_news {
                event(state, meta, "platform", &saved(&snapshot.id));
            }
        }
        PlatformBackupChange::Failed { error, requests, .. } => fail(state, error, *requests, meta),
    }
    Ok(())
}

/// The line for the audit log.
pub fn summary(change: &PlatformBackupChange) -> String {
    match change {
        PlatformBackupChange::Unrestored(_) => "record a restore of images".to_owned(),
        PlatformBackupChange::Drilled(_) => "record a recovery drill".to_owned(),
        PlatformBackupChange::Request => "request a platform snapshot".to_owned(),
        PlatformBackupChange::Saved { .. } | PlatformBackupChange::Failed { .. } => {
            "record a platform snapshot".to_owned()
        }
        PlatformBackupChange::Import(Import { origin, secrets, backups }) => format!(
            "import {} secrets and {} backup histories from snapshot {}",
            secrets.len(),
            backups.len(),
            origin.snapshot
        ),
    }
}

/// Forgets the snapshots if the new spec names another repository, which holds no key yet.
pub fn follow_spec(state: &mut State, before: &PlatformSpec) {
    let repository = |spec: &PlatformSpec| Repository::parse(&spec.backup.as_ref()?.repository).ok();
    if state.spec().and_then(|spec| repository(spec)) != repository(before) {
        let recovered = state.platform_backup.recovered.take();
        state.platform_backup = PlatformBackup { recovered, ..PlatformBackup::default() };
        state.secrets.remove(&saved_passphrase());
    }
}

fn record_drill(state: &mut State, drill: &RecoveryDrill, meta: LogMeta) {
    let row = &mut state.platform_backup;
    let text = if let Some(why) = &drill.failure {
        row.failed_drill = Some(drill.clone());
        drill_failed(why)
    } else {
        (row.passed_drill, row.failed_drill) = (Some(drill.clone()), None);
        drill_passed(&drill.snapshot)
    };
    event(state, meta, "platform", &text);
}

fn fail(state: &mut State, error: &BackupError, requests: u64, meta: LogMeta) {
    let row = &mut state.platform_backup;
    let is_news = row.failure.as_ref().is_none_or(|before| before.error.code != error.code);
    let since = row.failure.as_ref().map_or(meta.at, |before| before.since);
    row.failure = Some(PlatformFailure { error: error.clone(), since, requests });
    row.superseded |= error.code == FOREIGN_REPOSITORY;
    if is_news {
        let text =
            if error.code == IMAGE_NOT_SAVED { image_failed(&error.message) } else { failed(&error.message) };
        event(state, meta, "platform", &text);
    }
}

fn import(state: &mut State, part: &Import, meta: LogMeta) -> Result<(), Refusal> {
    if !state.services.is_empty() {
        return Err(unfit(&not_empty()));
    }
    // A refused secret must leave the others unchanged.
    let mut next = state.clone();
    if next.platform_backup.recovered.replace(part.origin.clone()).as_ref() != Some(&part.origin) {
        event(&mut next, meta, "platform", &importing(&part.origin.snapshot));
    }
    for (name, (sealed, details)) in &part.secrets {
        let present = next.secrets.get(name).map_or(0, |row| row.version);
        security::put_secret(&mut next, name, sealed, present, details.certificate.as_ref(), meta)?;
        next.route_secrets.extend(details.route.clone().map(|route| (name.clone(), route)));
    }
    next.backups.extend(part.backups.clone());
    *state = next;
    Ok(())
}
