//! `muster ca`: shows and rotates the platform's CA.

use std::time::{Duration, Instant};

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::spec::Span;
use muster_model::time::Timestamp;
use muster_model::view::{CaView, CaWait};
use muster_proto::control::{CaRequest, RotateCaRequest};
use muster_runtime::certificate::CaFacts;

use crate::age::{age, utc};
use crate::app::App;
use crate::args::CaCommand;
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client, WATCH_RETRY, decode};
use crate::exit::{Exit, Failure};
use crate::output::{Table, Tone, clean};
use crate::progress::Progress;

const POLL: Duration = Duration::from_millis(500);
/// Digits of a digest that are shown.
const SHORT: usize = 16;

pub async fn run(app: &App, command: Option<CaCommand>) -> Result<Exit> {
    match command {
        None => print(app).await,
        Some(CaCommand::Show) => show(app).await,
        Some(CaCommand::Rotate { finish_without, within }) => rotate(app, &finish_without, within).await,
    }
}

/// Prints the CA certificates. If no coordinator responds, prints those stored in the context.
async fn print(app: &App) -> Result<Exit> {
    let client = app.client()?;
    // Called only to refresh the context.
    fetch(&client, Duration::ZERO).await.ok();
    let pem = client.context().ca_pem;
    if app.console.is_json() {
        app.console.json(&serde_json::json!({ "pem": pem }))?;
    } else {
        app.console.say(pem.trim_end())?;
    }
    Ok(Exit::Ok)
}

/// Fetches the CAs, and updates the context to match. The context is refreshed when a connection opens, so this reconnects
/// if a rotation has started or ended since then.
async fn fetch(client: &Client, retry_for: Duration) -> Result<CaView> {
    let ask = async || client.call(retry_for, async |mut control| control.ca(CaRequest {}).await).await;
    let view: CaView = decode(&ask().await?)?;
    let own = CaFacts::all(&client.context().ca_pem)?;
    if own.iter().map(|ca| ca.digest.to_string()).eq(view.cas.iter().map(|ca| ca.digest.clone())) {
        return Ok(view);
    }
    client.disconnect();
    decode(&ask().await?)
}

async fn show(app: &App) -> Result<Exit> {
    let client = app.client()?;
    let view = fetch(&client, CALL_RETRY).await?;
    if app.console.is_json() {
        app.console.json(&view)?;
        return Ok(Exit::Ok);
    }
    let now = Timestamp(client.now_ms());
    let mut table = Table::new(&["CA", "STATE", "AGE", "EXPIRES (UTC)"]);
    for ca in &view.cas {
        let state = if ca.signs { "active" } else { "trusted until the rotation completes" };
        let digest: String = ca.digest.chars().take(SHORT).collect();
        table.row(Tone::Plain, [digest, state.to_owned(), age(now, ca.made), utc(ca.expires)]);
    }
    app.console.say(table.render(app.console.paint))?;
    if let Some(begun) = view.begun {
        app.console.say(format!("\nA rotation has been running for {}. Waiting for:", age(now, begun)))?;
        for wait in &view.waits {
            app.console.say(format!("  {}", line(wait)))?;
        }
    }
    Ok(Exit::Ok)
}

fn line(wait: &CaWait) -> String {
    format!("{} {}: {}", clean(&wait.what), clean(&wait.name), clean(&wait.why))
}

async fn rotate(app: &App, without: &[Name], within: Span) -> Result<Exit> {
    let client = app.client()?;
    let before = fetch(&client, CALL_RETRY).await?;
    if before.begun.is_some() && without.is_empty() {
        app.console.note("a CA rotation is already running; watching it");
    } else {
        begin(app, &client, without).await?;
    }
    watch(app, &client, within).await
}

async fn begin(app: &App, client: &Client, without: &[Name]) -> Result<()> {
    let names: Vec<String> = without.iter().map(ToString::to_string).collect();
    let question = if names.is_empty() {
        "Rotate the platform's CA?".to_owned()
    } else {
        format!(
            "Finish the rotation without {}? A skipped host loses access and must join again.",
            names.join(", ")
        )
    };
    let risk = without.first().map_or(Risk::Disruptive, |first| Risk::Destructive(first.as_str()));
    app.confirm(risk, &question)?;
    let request = RotateCaRequest { caller: client.caller(), without: names };
    client.call(CALL_RETRY, async |mut control| control.rotate_ca(request.clone()).await).await?;
    Ok(())
}

/// Follows a rotation. Each poll reconnects, which refreshes the operator's own certificate and CAs.
async fn watch(app: &App, client: &Client, within: Span) -> Result<Exit> {
    let (began, mut progress) = (Instant::now(), Progress::new(&app.console));
    loop {
        client.disconnect();
        let view = fetch(client, WATCH_RETRY).await?;
        if view.begun.is_none() {
            drop(progress);
            return done(app, &view, began.elapsed());
        }
        if began.elapsed() >= Duration::from_millis(within.0.0) {
            return Err(waits(&view.waits));
        }
        if !view.waits.is_empty() {
            let lines: Vec<String> = view.waits.iter().map(line).collect();
            let text = format!("waiting for {}", lines.join("; "));
            progress.waiting(Timestamp(client.now_ms()), "CA rotation", &view.waits[0].what, &text);
        }
        tokio::time::sleep(POLL).await;
    }
}

fn done(app: &App, view: &CaView, took: Duration) -> Result<Exit> {
    if app.console.is_json() {
        app.console.json(view)?;
        return Ok(Exit::Ok);
    }
    let digest = view.cas.first().map(|ca| ca.digest.chars().take(SHORT).collect::<String>());
    app.console.say(format!(
        "the platform's CA is now {}; the previous CA is no longer trusted ({} s)",
        digest.unwrap_or_default(),
        took.as_secs()
    ))?;
    app.console.note(
        "earlier join tokens are invalid; give external clients the new CA certificate (`muster ca > FILE`) \
         within 30 days; save a new snapshot (`muster snapshot save FILE`), because older \
         snapshots contain the previous CA",
    );
    Ok(Exit::Ok)
}

fn waits(waits: &[CaWait]) -> anyhow::Error {
    let lines: Vec<String> = waits.iter().map(line).collect();
    let message = format!("the CA rotation is still running, and is waiting for {}", lines.join("; "));
    Failure::new(Exit::Paused, message)
        .code("timeout")
        .hint("check it with `muster ca show`; if a host is permanently lost, run `muster ca rotate --finish-without HOST`")
        .into()
}
