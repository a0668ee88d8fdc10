//! `muster snapshot`: the control plane's state as a file.

use std::path::Path;

use anyhow::{Context as _, Result};
use muster_proto::control::SaveSnapshotRequest;
use muster_runtime::rpc;
use muster_runtime::snapshot_file::{STATE_MAX, decode};
use muster_runtime::state_dir::{PRIVATE, write_atomic};

use crate::app::App;
use crate::args::SnapshotCommand;
use crate::client::CALL_RETRY;
use crate::exit::{Exit, Failure};

pub async fn run(app: &App, command: SnapshotCommand) -> Result<Exit> {
    let SnapshotCommand::Save { file } = command;
    save(app, &file).await
}

async fn save(app: &App, file: &Path) -> Result<Exit> {
    if file.exists() {
        let message = format!("{} already exists", file.display());
        return Err(Failure::new(Exit::Error, message).hint("choose another file").into());
    }
    let request = SaveSnapshotRequest {};
    let mut stream =
        app.client()?.call(CALL_RETRY, async |mut control| control.save_snapshot(request).await).await?;
    let mut bytes = Vec::new();
    while let Some(part) = rpc::within(rpc::CALL, stream.message()).await? {
        bytes.extend_from_slice(&part.data);
        if bytes.len() as u64 > STATE_MAX + 4096 {
            return Err(Failure::new(Exit::Error, "the snapshot exceeds the size limit").into());
        }
    }
    let (head, _) = decode(&bytes).context("the coordinator sent an invalid snapshot")?;
    write_atomic(file, &bytes, PRIVATE).with_context(|| format!("writing {}", file.display()))?;
    if app.console.is_json() {
        app.console.json(&head)?;
        return Ok(Exit::Ok);
    }
    app.console.say(format!(
        "{}: platform {} at index {}, incarnation {}, {} bytes, checksum {}",
        file.display(),
        head.platform,
        head.index,
        head.incarnation,
        bytes.len(),
        head.sha256
    ))?;
    app.console.note(
        "the snapshot contains the platform's encrypted secrets and is readable only by you (0600); restoring \
         it requires a coordinator's directory with its `seal.key`",
    );
    Ok(Exit::Ok)
}
