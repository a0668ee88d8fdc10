//! `muster data files`: lists the files in kept data, or copies them to this machine.

use std::io::{self, Write};

use anyhow::{Context, Result};
use muster_model::view::labels::size;
use muster_model::view::{KEPT_FILES_MAX, KeptFileKind, KeptFiles};
use muster_proto::control::ReadDataRequest;
use tokio::task::spawn_blocking;

use crate::age::utc;
use crate::app::App;
use crate::client::{CALL_RETRY, Client, decode_json};
use crate::commands::{cp, exec};
use crate::exit::{self, Exit};
use crate::output::{Table, Tone, clean};

/// The longest list that is accepted from a host, in bytes.
const LIST_LEN_MAX: usize = 128 << 20;

pub async fn run(
    app: &App,
    client: &Client,
    request: &ReadDataRequest,
    copy_to: Option<String>,
) -> Result<Exit> {
    let Some(destination) = copy_to else { return list(app, client, request).await };
    let source = format!("{}:{}", request.id, request.path);
    copy(app, client, request, &destination)
        .await
        .with_context(|| format!("cannot copy {source} to {destination}"))?;
    if app.console.is_json() && destination != "-" {
        app.console.json(&serde_json::json!({ "source": source, "destination": destination }))?;
    } else {
        app.console.note(format!("Copied {} to {destination}.", clean(source.trim_end_matches(':'))));
    }
    Ok(Exit::Ok)
}

async fn read(
    client: &Client,
    request: &ReadDataRequest,
    mut each: impl FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    let output =
        client.call(CALL_RETRY, async |mut control| control.read_data(request.clone()).await).await?;
    exec::receive(output, |data, _| each(data)).await.map(drop)
}

async fn list(app: &App, client: &Client, request: &ReadDataRequest) -> Result<Exit> {
    let mut json = Vec::new();
    let append = |data: &[u8]| {
        json.extend_from_slice(data);
        anyhow::ensure!(json.len() <= LIST_LEN_MAX, "the list is too long; name a directory");
        Ok(())
    };
    read(client, request, append).await?;
    let list: KeptFiles = decode_json(&json)?;
    if app.console.is_json() {
        return app.console.json(&list).map(|()| Exit::Ok);
    }
    let mut table = Table::new(&["SIZE", "MODIFIED (UTC)", "PATH"]);
    for file in &list.files {
        let (size, path) = match (file.kind, &file.target) {
            (KeptFileKind::File, _) => (size(file.bytes), file.path.clone()),
            (KeptFileKind::Directory, _) => ("-".to_owned(), format!("{}/", file.path)),
            (_, Some(target)) => ("-".to_owned(), format!("{} -> {target}", file.path)),
            (_, None) => ("-".to_owned(), file.path.clone()),
        };
        table.row(Tone::Plain, [size, utc(file.modified), clean(&path)]);
    }
    app.console.say(table.render(app.console.paint))?;
    if list.truncated {
        app.console.note(format!(
            "Only {KEPT_FILES_MAX} entries are shown; name a directory to see the deeper ones."
        ));
    }
    Ok(Exit::Ok)
}

async fn copy(app: &App, client: &Client, request: &ReadDataRequest, destination: &str) -> Result<()> {
    if destination == "-" {
        return read(client, request, |data| app.console.raw(data)).await;
    }
    let name =
        request.path.rsplit('/').find(|part| !matches!(*part, "" | ".")).unwrap_or_default().to_owned();
    let ((reader, mut writer), destination) = (io::pipe()?, destination.to_owned());
    let extraction = spawn_blocking(move || cp::extract::extract(reader, &name, &destination));
    let sent = read(client, request, move |data| Ok(writer.write_all(data)?)).await;
    match (sent, extraction.await?) {
        (Err(error), _) if !exit::is_closed_pipe(&error) => Err(error),
        (_, extracted) => extracted,
    }
}
