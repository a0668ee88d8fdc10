//! `muster top` for a database: its statements, its locks, and the cancellation of a statement.

use anyhow::Result;
use muster_model::view::ActivityView;
use muster_proto::control::{ActivityRequest, CancelStatementRequest};
use serde_json::json;

use crate::app::App;
use crate::args::{Target, TopArgs};
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client, decode};
use crate::exit::Exit;
use crate::output::{Paint, Table, Tone, clean};

const QUERY_WIDTH: usize = 100;

pub async fn run(app: &App, target: &Target, args: &TopArgs) -> Result<Exit> {
    let (client, console) = (app.client()?, &app.console);
    let target = target.slot.as_ref().map_or_else(|| target.service.to_string(), ToString::to_string);
    if let Some(session) = args.cancel.as_ref().or(args.terminate.as_ref()) {
        let terminate = args.terminate.is_some();
        let (verb, done) = if terminate {
            ("Terminate", "Terminated")
        } else {
            ("Cancel the statement of", "Cancelled the statement of")
        };
        app.confirm(Risk::Disruptive, &format!("{verb} session {session}? Its client gets an error."))?;
        cancel(&client, CancelStatementRequest { target, session: session.clone(), terminate }).await?;
        match console.is_json() {
            true => console.json(&json!({ "session": session, "terminated": terminate }))?,
            false => console.say(format!("{done} session {session}."))?,
        }
        return Ok(Exit::Ok);
    }
    let interval_ms = if args.queries { u32::try_from(args.interval.0.0).unwrap_or(u32::MAX) } else { 0 };
    let view = fetch(&client, ActivityRequest { target, interval_ms }).await?;
    if console.is_json() {
        return console.json(&view).map(|()| Exit::Ok);
    }
    let parts = [
        args.queries.then(|| statements(&view, console.paint)),
        args.locks.then(|| sessions(&view, console.paint)),
    ];
    console.say(Vec::from_iter(parts.into_iter().flatten()).join("\n\n"))?;
    if let Some(advice) = view.advice().filter(|_| args.queries) {
        console.note(advice);
    }
    Ok(Exit::Ok)
}

pub async fn fetch(client: &Client, request: ActivityRequest) -> Result<ActivityView> {
    decode(&client.call(CALL_RETRY, async |mut control| control.activity(request.clone()).await).await?)
}

pub async fn cancel(client: &Client, request: CancelStatementRequest) -> Result<()> {
    client.call(CALL_RETRY, async |mut control| control.cancel_statement(request.clone()).await).await?;
    Ok(())
}

fn statements(view: &ActivityView, paint: Paint) -> String {
    let mut table = Table::new(&["TIME", "CALLS", "RUNNING", "MEAN", "ROWS", "DATABASE", "QUERY"]);
    for it in &view.statements {
        let (time, mean) = (
            format!("{:.0} ms", it.total_ms),
            it.mean_ms.map(|mean| format!("{mean:.2} ms")).unwrap_or_default(),
        );
        let database = it.database.clone().unwrap_or_default();
        table.row(
            Tone::Plain,
            [
                time,
                it.calls.to_string(),
                it.running.to_string(),
                mean,
                it.rows.to_string(),
                database,
                one_line(&it.query),
            ],
        );
    }
    let period = match view.interval_ms {
        0 => "since its statistics began".to_owned(),
        interval => format!("in {}", seconds(interval.into())),
    };
    match table.is_empty() {
        true => format!("No statement ran on {} {period}.", view.slot),
        false => format!("Statements on {} {period}:\n{}", view.slot, table.render(paint).trim_end()),
    }
}

fn sessions(view: &ActivityView, paint: Paint) -> String {
    let Some(oldest) = view.oldest() else { return format!("No transaction is open on {}.", view.slot) };
    let mut table = Table::new(&["SESSION", "BLOCKS", "WAITS FOR", "AGE", "STATE", "USER", "QUERY"]);
    for it in &view.sessions {
        let blockers = Vec::from_iter(it.blocked_by.iter().map(u64::to_string)).join(", ");
        let (tone, user) =
            (if it.blocks > 0 { Tone::Warn } else { Tone::Plain }, it.user.clone().unwrap_or_default());
        table.row(
            tone,
            [
                it.id.clone(),
                it.blocks.to_string(),
                blockers,
                seconds(it.transaction_ms),
                it.state.clone(),
                user,
                one_line(&it.query),
            ],
        );
    }
    let (id, age) = (clean(&oldest.id), seconds(oldest.transaction_ms));
    format!(
        "Transactions on {}; the oldest is that of {id}, at {age}:\n{}",
        view.slot,
        table.render(paint).trim_end()
    )
}

/// With one decimal.
pub fn seconds(millis: u64) -> String {
    format!("{:.1} s", std::time::Duration::from_millis(millis).as_secs_f64())
}

fn one_line(query: &str) -> String {
    let line = Vec::from_iter(query.split_whitespace()).join(" ");
    if line.chars().count() > QUERY_WIDTH { format!("{line:.QUERY_WIDTH$}...") } else { line }
}
