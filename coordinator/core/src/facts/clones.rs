//! Refreshes: restores of one service's backup into a clone.

use muster_model::backup::{Source, Target};
use muster_model::ids::{Name, OperationId};
use muster_model::reason::Reason;
use muster_model::time::Timestamp;

use crate::kind::clone::CloneSettings;
use crate::kind::prerequisites::Schedule;
use crate::kinds::backup::images::Generation;
use crate::state::{Operation, OperationKind, Service, State};

/// The record with the time of a clone's next refresh, followed by its schedule.
pub const NEXT_REFRESH: &str = "next-refresh";

muster_model::reasons! {
    "not-a-clone" fn not_a_clone(service: &Name, original: &Name) =>
        "{service} exists, and does not declare `copy_of: {original}`; choose another name";
    "clone-without-backup" fn no_backup(service: &Name) => "{service} has no backup; see `muster backup ls`";
    "clone-needs-backup-images" fn old_images() => "this needs the current backup images; run `muster update backup-images`";
}

/// What an operation restores, if it is a refresh.
#[must_use]
pub fn refreshed_from(operation: &Operation) -> Option<&Source> {
    let OperationKind::Restore(restore) = &operation.kind else { return None };
    Some(&restore.source).filter(|source| !restore.created && source.service != operation.service)
}

/// The settings with which a service accepts the data of another.
///
/// # Errors
/// The service is not a clone of `original`, or the platform cannot run clones yet.
pub fn consent<'a>(state: &'a State, name: &Name, original: &Name) -> Result<&'a CloneSettings, Reason> {
    let settings = state.services.get(name).and_then(|row| CloneSettings::of(&row.spec));
    let settings =
        settings.filter(|it| it.original == *original).ok_or_else(|| not_a_clone(name, original))?;
    require_images(state).map(|()| settings)
}

/// The newest state of a service in the repository.
///
/// # Errors
/// It cannot be cloned.
pub fn latest(state: &State, service: &Name) -> Result<Source, Reason> {
    let lineage =
        state.backups.get(service).and_then(|row| row.open_lineage()).filter(|it| it.last_full.is_some());
    let lineage = lineage.ok_or_else(|| no_backup(service))?.id.clone();
    require_images(state).map(|()| Source {
        service: service.clone(),
        lineage,
        backup: None,
        target: Target::Latest,
    })
}

fn require_images(state: &State) -> Result<(), Reason> {
    (state.spec().and_then(|spec| Generation::of(spec)) == Some(Generation::Current))
        .then_some(())
        .ok_or_else(old_images)
}

/// The newest refresh of a service among the stored operations.
#[must_use]
pub fn last_refresh<'a>(state: &'a State, name: &Name) -> Option<(&'a OperationId, &'a Operation)> {
    state.operations.iter().rfind(|(_, it)| it.service == *name && refreshed_from(it).is_some())
}

/// A clone's schedule, and its next refresh if that is planned.
#[must_use]
pub fn schedule(state: &State, row: &Service) -> Option<(Schedule, Option<Timestamp>)> {
    let expression = CloneSettings::of(&row.spec)?.refresh.as_deref()?;
    let schedule = Schedule::new(expression, state.spec()?.backup.as_ref()?.timezone.as_deref());
    let next = row
        .records
        .get(NEXT_REFRESH)
        .and_then(|text| text.split_once(' '))
        .filter(|(_, of)| *of == schedule.as_str());
    let next = next.and_then(|(at, _)| at.parse().ok()).map(Timestamp);
    Some((schedule, next))
}
