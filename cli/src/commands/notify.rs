//! `muster notify test`.

use anyhow::Result;
use muster_model::view::DeliveryView;
use muster_proto::control::TestNotifyRequest;

use crate::app::App;
use crate::args::NotifyCommand;
use crate::client::{CALL_RETRY, decode};
use crate::exit::{Exit, Failure};
use crate::output::{Table, Tone};

pub async fn run(app: &App, NotifyCommand::Test { receiver }: NotifyCommand) -> Result<Exit> {
    let request = TestNotifyRequest { receiver: receiver.map(String::from).unwrap_or_default() };
    let view = app
        .client()?
        .call(CALL_RETRY, async |mut control| control.test_notify(request.clone()).await)
        .await?;
    let results: Vec<DeliveryView> = decode(&view)?;
    if app.console.is_json() {
        app.console.json(&results)?;
    } else {
        let mut table = Table::new(&["RECEIVER", "RESULT"]);
        for DeliveryView { receiver, error } in &results {
            let tone = if error.is_some() { Tone::Bad } else { Tone::Good };
            table.row(tone, [receiver.as_str(), error.as_deref().unwrap_or("delivered")]);
        }
        app.console.say(table.render(app.console.paint))?;
    }
    match results.iter().filter(|result| result.error.is_some()).count() {
        0 => Ok(Exit::Ok),
        failed => Err(Failure::new(Exit::Error, format!("{failed} of {} receivers failed", results.len()))
            .code("not-delivered")
            .into()),
    }
}
