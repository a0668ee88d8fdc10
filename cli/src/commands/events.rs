//! `muster events`: prints and follows the event log.

use anyhow::Result;
use muster_model::view::EventView;
use muster_proto::control::{EventsRequest, View};
use tonic::Streaming;

use super::status;
use crate::age::utc;
use crate::app::App;
use crate::args::TailArgs;
use crate::client::{CALL_RETRY, Client, WATCH_RETRY, collect, decode, is_transient};
use crate::exit::Exit;
use crate::output::{Table, Tone, clean};
use crate::pages::stale_heading;

pub async fn run(app: &App, tail: &TailArgs) -> Result<Exit> {
    let client = app.client()?;
    let request = EventsRequest { from: 0, tail: tail.tail, follow: tail.follow, allow_stale: false };
    if tail.follow { follow(app, &client, request).await } else { list(app, &client, request).await }
}

pub async fn fetch(client: &Client, request: EventsRequest) -> Result<Vec<EventView>> {
    let mut stream = client.call(CALL_RETRY, async |mut control| control.events(request).await).await?;
    collect(&mut stream).await?.iter().map(decode).collect()
}

async fn list(app: &App, client: &Client, request: EventsRequest) -> Result<Exit> {
    let view = client.status_or_last_known(CALL_RETRY).await?;
    let events = fetch(client, EventsRequest { allow_stale: view.stale.is_some(), ..request }).await?;
    if app.console.is_json() {
        status::print_json(app, &events, view.stale.is_some())?;
        return status::require_current(&view);
    }
    let mut table = Table::new(&["TIME (UTC)", "OBJECT", "MESSAGE"]);
    for event in &events {
        table.row(Tone::Plain, [utc(event.at), event.about.clone(), event.text.clone()]);
    }
    app.console.say(stale_heading(&view, app.console.paint) + &table.render(app.console.paint))?;
    status::require_current(&view)
}

/// Follows the events, and resumes after the last one if the connection is lost.
async fn follow(app: &App, client: &Client, mut request: EventsRequest) -> Result<Exit> {
    loop {
        let mut stream = client.call(WATCH_RETRY, async |mut control| control.events(request).await).await?;
        while let Some(event) = next(&mut stream).await? {
            request = EventsRequest { from: event.index.0 + 1, tail: 0, follow: true, allow_stale: false };
            if app.console.is_json() {
                app.console.json_line(&event)?;
            } else {
                let when = app.console.paint.tone(Tone::Dim, &utc(event.at));
                app.console.say(format!("{when}  {}  {}", clean(&event.about), clean(&event.text)))?;
            }
        }
    }
}

/// The next event, or `None` if the stream must be reopened.
async fn next(stream: &mut Streaming<View>) -> Result<Option<EventView>> {
    match stream.message().await {
        Ok(Some(view)) => decode(&view).map(Some),
        Ok(None) => Ok(None),
        Err(status) if is_transient(&status) => Ok(None),
        Err(status) => Err(status.into()),
    }
}
