//! `muster backup run` and `verify`: request the work, and follow it in the status.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use muster_model::backup::{BackupError, BackupInfo};
use muster_model::ids::{LogIndex, Name};
use muster_model::view::labels::size;
use muster_model::view::{Activity, BackupView, PlatformView, Verification};
use muster_proto::control::RequestBackupRequest;
use serde::Serialize;
use serde_json::json;

use super::list::Listing;
use super::repository::{configured, failure};
use crate::app::App;
use crate::client::{CALL_RETRY, Client, WATCH_RETRY};
use crate::commands::status;
use crate::exit::{Exit, Failure};
use crate::output::{Tone, clean};
use crate::pages::backups::{activity, warnings};
use crate::progress::Progress;

const POLL: Duration = Duration::from_millis(500);
/// How long the platform's snapshot is waited for; it is not attempted while its container is down.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a removal waits for its backup to start.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// The result of one service's backup. With `--detach` it has neither a backup nor an error.
#[derive(Serialize)]
struct Outcome {
    service: Name,
    backup: Option<BackupInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<BackupError>,
}

pub async fn back_up(app: &App, named: Vec<Name>, full: bool, detach: bool) -> Result<Exit> {
    let client = app.client()?;
    let view = client.status(CALL_RETRY).await?;
    configured(&view)?;
    let is_everything = named.is_empty();
    let mut pending = BTreeMap::new();
    for service in selected(app, &view, named)? {
        let request = RequestBackupRequest { service: service.to_string(), full, ..Default::default() };
        pending.insert(service, send(&client, request).await?);
    }
    let requested: Vec<Name> = pending.keys().cloned().collect();
    if is_everything {
        send(&client, RequestBackupRequest::default()).await?;
    }
    let outcomes = match detach {
        true => requested.into_iter().map(|service| Outcome { service, backup: None, error: None }).collect(),
        false => follow_backups(app, &client, pending).await?,
    };
    let snapshot = if is_everything && !detach { Some(follow_snapshot(&client).await?) } else { None };
    if app.console.is_json() {
        let platform =
            snapshot.as_ref().map(|it| json!({ "snapshot": it.as_ref().ok(), "error": it.as_ref().err() }));
        app.console.json(&json!({ "backups": outcomes, "platform": platform }))?;
    } else {
        for outcome in &outcomes {
            app.console.say(summary(outcome))?;
            warnings(outcome.backup.as_ref(), None)
                .iter()
                .try_for_each(|line| app.console.say(format!("  {line}")))?;
        }
        if let Some(Ok(id)) = &snapshot {
            app.console.say(format!("spec and secrets: snapshot {}", clean(id)))?;
        }
    }
    let failed = outcomes.iter().find_map(|it| Some((it.service.as_str(), it.error.as_ref()?)));
    match failed.or_else(|| Some(("the platform", snapshot.as_ref()?.as_ref().err()?))) {
        Some((what, error)) => {
            Err(failure(Exit::Paused, &format!("the backup of {what} failed: "), error).into())
        }
        None => Ok(Exit::Ok),
    }
}

/// Takes a backup before a removal.
pub async fn last(app: &App, client: &Client, service: &Name) -> Result<()> {
    let request = RequestBackupRequest { service: service.to_string(), ..Default::default() };
    let pending = BTreeMap::from([(service.clone(), send(client, request).await?)]);
    let failed =
        |error: &BackupError| failure(Exit::Paused, &format!("the last backup of {service} failed: "), error);
    let outcomes = tokio::select! {
        outcomes = follow_backups(app, client, pending) => outcomes?,
        blocked = blocked(client, service) => return Err(failed(&blocked?).into()),
    };
    outcomes.iter().try_for_each(|outcome| {
        outcome.error.as_ref().map_or(Ok(()), |error| Err(failed(error)))?;
        app.console.note(summary(outcome));
        Ok(())
    })
}

/// Returns only if the service's backup has not started in time.
async fn blocked(client: &Client, service: &Name) -> Result<BackupError> {
    loop {
        tokio::time::sleep(START_TIMEOUT).await;
        let view = client.status(WATCH_RETRY).await?;
        if let Some(waiting) = backups_of(&view, service)?.running.as_ref().filter(|it| it.started.is_none())
        {
            let message = format!("it did not start ({})", waiting.phase);
            return Ok(BackupError { code: "backup-not-started".to_owned(), message, hint: String::new() });
        }
    }
}

/// The services to back up. All names are checked before any backup is requested.
fn selected(app: &App, view: &PlatformView, named: Vec<Name>) -> Result<Vec<Name>> {
    if !named.is_empty() {
        named.iter().try_for_each(|service| backups_of(view, service).map(drop))?;
        return Ok(named);
    }
    let (stopped, running): (Vec<_>, Vec<_>) =
        view.services.iter().filter(|service| service.backup.is_some()).partition(|service| service.stopped);
    for service in stopped {
        app.console.note(format!("skipping {}, which is stopped", service.name));
    }
    Ok(running.into_iter().map(|service| service.name.clone()).collect())
}

fn backups_of<'a>(view: &'a PlatformView, service: &Name) -> Result<&'a BackupView> {
    status::find(view, service)?.backup.as_deref().ok_or_else(|| {
        let failure =
            Failure::new(Exit::Refused, format!("`{service}` is not backed up")).code("not-backed-up");
        failure.hint("`muster plan` lists the data without a backup").into()
    })
}

/// Returns the request's log index, by which its result is recognized under any leader.
async fn send(client: &Client, request: RequestBackupRequest) -> Result<LogIndex> {
    let request = RequestBackupRequest { caller: client.caller(), ..request };
    let changed =
        client.call(CALL_RETRY, async |mut control| control.request_backup(request.clone()).await).await?;
    Ok(LogIndex(changed.index))
}

async fn follow_backups(
    app: &App,
    client: &Client,
    mut pending: BTreeMap<Name, LogIndex>,
) -> Result<Vec<Outcome>> {
    let (mut progress, mut outcomes) = (Progress::new(&app.console), Vec::new());
    while !pending.is_empty() {
        let view = client.status(WATCH_RETRY).await?;
        pending.retain(|service, request| {
            let backups = backups_of(&view, service).ok();
            let Some(result) = backup_result(backups, *request, view.index) else {
                show(&mut progress, &view, service, backups.and_then(|it| it.running.as_ref()));
                return true;
            };
            progress.end(service.as_str());
            outcomes.push(Outcome {
                service: service.clone(),
                backup: result.clone().ok(),
                error: result.err(),
            });
            false
        });
        if !pending.is_empty() {
            tokio::time::sleep(POLL).await;
        }
    }
    outcomes.sort_by(|a, b| a.service.cmp(&b.service));
    Ok(outcomes)
}

/// How the request ended, according to a view at index `seen`; absent while it has not.
fn backup_result(
    backups: Option<&BackupView>,
    request: LogIndex,
    seen: LogIndex,
) -> Option<Result<BackupInfo, BackupError>> {
    match backups {
        _ if seen < request => None,
        Some(view) if view.completed_request >= request => {
            Some(view.failure.clone().map_or_else(|| view.last.clone().ok_or_else(cancelled), Err))
        }
        Some(view) if view.running.is_some() => None,
        _ => Some(Err(cancelled())),
    }
}

fn cancelled() -> BackupError {
    BackupError {
        code: "backup-cancelled".to_owned(),
        message: "it was cancelled, because the service or its backup settings changed".to_owned(),
        hint: "see `muster events`".to_owned(),
    }
}

fn show(progress: &mut Progress, view: &PlatformView, service: &Name, doing: Option<&Activity>) {
    if let Some(doing) = doing {
        progress.phase(view.at, service.as_str(), &doing.phase, Tone::Plain, &activity(doing));
    }
}

/// The id of the requested snapshot of the platform, or why it failed.
async fn follow_snapshot(client: &Client) -> Result<Result<String, BackupError>> {
    let give_up = std::time::Instant::now() + SNAPSHOT_TIMEOUT;
    while std::time::Instant::now() < give_up {
        let view = client.status(WATCH_RETRY).await?;
        let platform = configured(&view)?;
        if !platform.requested {
            return Ok(platform
                .failure
                .clone()
                .map_or_else(|| platform.snapshot.clone().ok_or_else(cancelled), Err));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(Err(BackupError {
        code: "snapshot-timed-out".to_owned(),
        message: format!("no snapshot was saved within {} s", SNAPSHOT_TIMEOUT.as_secs()),
        hint: "see `muster status muster-backup`".to_owned(),
    }))
}

fn summary(Outcome { service, backup, error }: &Outcome) -> String {
    match (backup, error) {
        (Some(backup), _) => format!(
            "{service}: backup {} ({}), {} of data, {} uploaded, in {}",
            clean(&backup.id),
            clean(&backup.kind),
            size(backup.bytes),
            size(backup.stored_bytes),
            backup.finished.since(backup.started)
        ),
        (None, Some(error)) => format!("{service}: failed: {}", clean(&error.message)),
        (None, None) => format!("{service}: backup requested; `muster status {service}` shows its progress"),
    }
}

pub async fn verify(app: &App, service: &Name, backup: Option<String>, detach: bool) -> Result<Exit> {
    let client = app.client()?;
    let view = client.status(CALL_RETRY).await?;
    configured(&view)?;
    backups_of(&view, service)?;
    let mut request =
        RequestBackupRequest { service: service.to_string(), verify: true, ..Default::default() };
    if let Some(id) = backup {
        let listing = Listing::read(app, &client, &view, Some(service)).await?;
        request.lineage.clone_from(&listing.find(service, &id)?.0.id);
        request.backup = id;
    }
    let index = send(&client, request).await?;
    let result = if detach { None } else { Some(follow_verification(app, &client, service, index).await?) };
    if app.console.is_json() {
        app.console.json(&json!({ "service": service, "verification": result }))?;
    }
    let text = match result {
        Some(Verification { backup, error: Some(error), .. }) => {
            let prefix = format!("backup {} of {service} failed verification: ", clean(&backup));
            return Err(failure(Exit::Paused, &prefix, &error).into());
        }
        Some(passed) => {
            let head = format!(
                "{service}: backup {} restored and checked in {}",
                clean(&passed.backup),
                passed.duration_ms
            );
            let warnings = warnings(None, Some(&passed));
            passed
                .checks
                .iter()
                .chain(&warnings)
                .fold(head, |text, check| format!("{text}\n  {}", clean(check)))
        }
        None => format!("{service}: verification requested; `muster status {service}` shows its progress"),
    };
    if !app.console.is_json() {
        app.console.say(text)?;
    }
    Ok(Exit::Ok)
}

async fn follow_verification(
    app: &App,
    client: &Client,
    service: &Name,
    request: LogIndex,
) -> Result<Verification> {
    let mut progress = Progress::new(&app.console);
    loop {
        let view = client.status(WATCH_RETRY).await?;
        let backups = backups_of(&view, service)?;
        let result = backups.verifications.iter().find(|result| result.request >= request);
        if result.is_some() || backups.verifying.is_none() && view.index >= request {
            progress.end(service.as_str());
            return result
                .cloned()
                .ok_or_else(|| failure(Exit::Paused, "the verification did not run: ", &cancelled()).into());
        }
        show(&mut progress, &view, service, backups.verifying.as_ref());
        tokio::time::sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_backup_is_not_the_result_of_a_request() {
        let last = BackupInfo { id: "old".to_owned(), ..BackupInfo::default() };
        let running = Activity { started: None, phase: "starting".to_owned(), percent: None };
        let mut view = BackupView {
            last: Some(last),
            completed_request: LogIndex(5),
            running: Some(running),
            ..BackupView::default()
        };
        let result = |view: &BackupView, seen| backup_result(Some(view), LogIndex(9), LogIndex(seen));
        assert_eq!(result(&view, 12), None);
        view.running = None;
        assert_eq!(result(&view, 8), None, "the view is older than the request");
        assert_eq!(result(&view, 12), Some(Err(cancelled())));
        view.completed_request = LogIndex(9);
        assert_eq!(result(&view, 12), Some(Ok(view.last.clone().unwrap())));
        view.failure = Some(BackupError::default());
        assert_eq!(result(&view, 12), Some(Err(BackupError::default())));
    }
}
