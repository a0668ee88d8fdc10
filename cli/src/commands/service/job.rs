//! `muster service run`: runs a job now, and waits for its result.

use std::time::Duration;

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::view::JobView;
use serde_json::json;

use crate::app::App;
use crate::ask::Risk;
use crate::client::{Client, WATCH_RETRY};
use crate::commands::{op, status};
use crate::exit::{Exit, Failure};
use crate::output::clean;

const POLL: Duration = Duration::from_millis(500);

pub async fn run(app: &App, job: &Name, detach: bool) -> Result<Exit> {
    app.confirm(Risk::Disruptive, &format!("Run job {job} now?"))?;
    let client = app.client()?;
    let request = op::request("run", job.as_str(), String::new(), None);
    if let Err(error) = op::start(&client, request.clone()).await {
        return Err(super::explained(&client, &request, error).await);
    }
    let mut view = fetch(&client, job).await?;
    let run = view.runs;
    app.console
        .note(format!("started run {run} of {job}; once it runs, `muster logs {job}/1` shows its output"));
    while !detach && view.last.as_ref().is_none_or(|last| last.run < run) {
        tokio::time::sleep(POLL).await;
        view = fetch(&client, job).await?;
    }
    let result = view.last.filter(|last| last.run >= run);
    if app.console.is_json() {
        app.console.json(&json!({ "service": job, "run": run, "result": result }))?;
    }
    match result {
        Some(result) if !result.succeeded => {
            let failure = Failure::new(Exit::Paused, format!("job {job} {}", clean(&result.text)));
            let hint = match result.exit_code.is_some() || result.code == "job-timed-out" {
                true => format!("read its log with `muster logs {job}/1`"),
                false => format!("it left no log; see `muster explain {job}`"),
            };
            Err(failure.code(&result.code).hint(hint).into())
        }
        Some(_) if !app.console.is_json() => {
            app.console.say(format!("job {job} succeeded")).map(|()| Exit::Ok)
        }
        _ => Ok(Exit::Ok),
    }
}

async fn fetch(client: &Client, job: &Name) -> Result<JobView> {
    let view = client.status(WATCH_RETRY).await?;
    Ok(status::find(&view, job)?.job.clone().unwrap_or_default())
}
