//! Reads the backup repository through the platform's backup container, which has the keys.

use std::time::{Duration, Instant};

use anyhow::Result;
use muster_model::backup::BackupError;
use muster_model::ids::Slot;
use muster_model::spec::BACKUP_SERVICE;
use muster_model::view::{PlatformBackupView, PlatformView};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::app::App;
use crate::client::{CALL_RETRY, Client};
use crate::commands::exec;
use crate::exit::{Exit, Failure};
use crate::output::clean;

/// The command in the container.
const PROGRAM: &str = "muster-backup";
/// How long a container that is starting is waited for.
const STARTUP: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(500);

/// What the command prints when it fails.
#[derive(Deserialize)]
struct Failed {
    error: BackupError,
}

/// Runs `muster-backup` with these arguments, such as `list db`, and parses its output.
pub async fn query<T: DeserializeOwned>(app: &App, client: &Client, argv: &[String]) -> Result<T> {
    let argv = std::iter::once(PROGRAM.to_owned()).chain(argv.iter().cloned()).collect();
    let (code, output) = exec::capture(app, &reader(client).await?, argv).await?;
    if code == 0
        && let Ok(result) = serde_json::from_slice(&output)
    {
        return Ok(result);
    }
    if let Ok(Failed { error }) = serde_json::from_slice(&output) {
        return Err(failure(Exit::Error, "", &error).into());
    }
    let failure = Failure::new(
        Exit::Error,
        format!("reading the repository ended with exit code {code} and no result"),
    );
    Err(failure.code("repository-query-failed").hint(format!("see `muster logs {BACKUP_SERVICE}`")).into())
}

/// A backup container's error, after `prefix`.
pub fn failure(exit: Exit, prefix: &str, error: &BackupError) -> Failure {
    let failure = Failure::new(exit, format!("{prefix}{}", clean(&error.message))).code(clean(&error.code));
    if error.hint.is_empty() { failure } else { failure.hint(clean(&error.hint)) }
}

/// The platform's backups, or the error that it has none.
pub fn configured(view: &PlatformView) -> Result<&PlatformBackupView> {
    view.backup.as_deref().ok_or_else(|| {
        let failure =
            Failure::new(Exit::Refused, "the platform has no backups").code("backups-not-configured");
        failure.hint("add `backup:` to the spec; see docs/guides/backups.md").into()
    })
}

async fn reader(client: &Client) -> Result<Slot> {
    let give_up = Instant::now() + STARTUP;
    loop {
        let view = client.status(CALL_RETRY).await?;
        configured(&view)?;
        let service = view.services.iter().find(|service| service.name.as_str() == BACKUP_SERVICE);
        if let Some(member) = service.and_then(|service| service.members.iter().find(|member| member.ready)) {
            return Ok(member.slot.clone());
        }
        if Instant::now() >= give_up {
            let failure = Failure::new(
                Exit::Error,
                format!("`{BACKUP_SERVICE}`, which reads the repository, is not running"),
            );
            return Err(failure
                .code("backup-service-down")
                .hint(format!("see `muster status {BACKUP_SERVICE}`"))
                .into());
        }
        tokio::time::sleep(POLL).await;
    }
}
