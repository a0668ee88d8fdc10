//! `muster doctor --bundle`: one archive for a bug report, from whichever coordinators and hosts respond.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::future::join_all;
use muster_proto::control::DoctorRequest;
use muster_runtime::state_dir::{PRIVATE, write_atomic};
use serde_json::{Value, json};

use crate::app::App;
use crate::args::VERSION;
use crate::client::{CALL_RETRY, Client, decode};
use crate::exit::{self, Exit, Failure};
use crate::setup::record::Record;
use crate::ssh::remote::Remote;

type Files = BTreeMap<String, String>;

pub async fn write(app: &App, path: &Path) -> Result<Exit> {
    if path.exists() {
        return Err(Failure::new(Exit::Error, format!("{} already exists", path.display()))
            .hint("name another file")
            .into());
    }
    let client = app.client()?;
    let mut parts =
        vec![Box::pin(of_coordinators(&client)).await.context("the coordinators' state is missing")];
    parts.extend(of_hosts(app).await?);
    let missing = Vec::from_iter(parts.iter().filter_map(|part| part.as_ref().err()).map(exit::describe));
    missing.iter().for_each(|why| app.console.note(format!("warning: {why}")));
    if parts.len() == missing.len() {
        return parts.swap_remove(0).map(|_| Exit::Error).context("nothing could be collected");
    }
    let mut files = Files::from_iter(parts.into_iter().flatten().flatten());
    files.insert("bundle.json".to_owned(), format!("{:#}", json!({ "cli": VERSION, "missing": missing })));
    write_atomic(path, &archive(&files, client.now_ms() / 1_000)?, PRIVATE)?;
    if app.console.is_json() {
        app.console
            .json(&json!({ "file": path, "files": Vec::from_iter(files.keys()), "missing": missing }))?;
    } else {
        app.console.say(format!(
            "Wrote {}. It has names and addresses, so read it before you share it.",
            path.display()
        ))?;
    }
    Ok(Exit::Ok)
}

async fn of_coordinators(client: &Client) -> Result<Files> {
    // This selects the coordinator with the newest state.
    client.status_or_last_known(CALL_RETRY).await?;
    let reply = client.call(CALL_RETRY, async |mut control| control.bundle(DoctorRequest {}).await).await?;
    let mut documents: BTreeMap<String, Value> = decode(&reply)?;
    documents.insert("coordinators".to_owned(), json!(client.group().await.ok()));
    Ok(documents.into_iter().map(|(name, value)| (format!("{name}.json"), format!("{value:#}"))).collect())
}

async fn of_hosts(app: &App) -> Result<Vec<Result<Files>>> {
    let record = Record::load(&app.context_path()?)?;
    if record.hosts.is_empty() {
        return Ok(vec![Err(anyhow::anyhow!(
            "the hosts' logs are missing: this machine remembers no SSH destinations"
        ))]);
    }
    let mut remotes = Vec::new();
    // One at a time, because each can prompt.
    for (name, destination) in &record.hosts {
        remotes.push((
            name,
            Remote::connect(destination.as_ref(), record.ssh_config.as_deref(), &app.console).await,
        ));
    }
    let reads = remotes.into_iter().map(async |(name, remote)| {
        let text = remote?.run("collect the logs", include_str!("host.sh")).await?;
        Ok(Files::from([(format!("hosts/{name}.txt"), text)]))
    });
    Ok(join_all(reads).await)
}

fn archive(files: &Files, modified: u64) -> std::io::Result<Vec<u8>> {
    let mut builder = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(PRIVATE);
        header.set_mtime(modified);
        builder.append_data(&mut header, format!("muster-bundle/{name}"), text.as_bytes())?;
    }
    builder.into_inner()?.finish()
}
