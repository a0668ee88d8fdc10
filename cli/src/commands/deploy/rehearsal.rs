//! `muster deploy --rehearse`: follows the rehearsal of each app, and prints its locks.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use muster_model::ids::Name;
use muster_model::spec::Span;
use muster_model::time::Timestamp;
use muster_model::view::{RehearsalView, RehearsedJobView};
use muster_proto::control::DeployedImage;
use serde_json::json;

use crate::client::{CALL_RETRY, Client, decode};
use crate::commands::activity::seconds;
use crate::console::Console;
use crate::exit::{self, Exit, Failure};
use crate::output::{Paint, Table, Tone, clean, visible};
use crate::progress::Progress;

pub async fn run(
    client: &Client,
    console: &Console,
    images: BTreeMap<Name, DeployedImage>,
    timeout: Span,
) -> Result<Exit> {
    let (mut apps, mut skipped) = (BTreeMap::new(), None);
    for (app, image) in images {
        let result =
            tokio::time::timeout(Duration::from_millis(timeout.0.0), follow(client, console, &app, image))
                .await;
        let late = |_| {
            Failure::new(Exit::Paused, format!("the rehearsal of {app} did not end within {timeout}"))
                .code("timeout")
                .hint("raise --timeout")
        };
        match result.map_err(late)? {
            Err(error) if exit::code(&error) == "rehearsal-not-applicable" => {
                console.note(format!("{app} has nothing to rehearse."));
                skipped = Some(error);
            }
            result => drop(apps.insert(app, result?)),
        }
    }
    if let Some(error) = skipped.filter(|_| apps.is_empty()) {
        return Err(error);
    }
    let jobs = || apps.iter().flat_map(|(app, jobs)| jobs.iter().map(move |job| (app, job)));
    let printed = match console.is_json() {
        true => console.json(&json!({ "apps": apps })),
        false => jobs().try_for_each(|(app, job)| console.say(report(app, job, console.paint))),
    };
    if let Some((app, job)) = jobs().find(|(_, job)| job.exit_code != 0) {
        let message =
            format!("job {} of {app} failed on the clone, with exit code {}", job.job, job.exit_code);
        return Err(Failure::new(Exit::Error, message).code("rehearsal-failed").into());
    }
    console.note("Nothing was deployed.");
    printed.map(|()| Exit::Ok)
}

async fn follow(
    client: &Client,
    console: &Console,
    app: &Name,
    image: DeployedImage,
) -> Result<Vec<RehearsedJobView>> {
    let mut messages =
        client.call(CALL_RETRY, async |mut control| control.rehearse(image.clone()).await).await?;
    let mut progress = Progress::new(console);
    loop {
        match decode(
            &messages.message().await?.context("the coordinator ended the rehearsal; run it again")?,
        )? {
            RehearsalView::Progress(text) => {
                progress.show(Timestamp(client.now_ms()), app.as_str(), Tone::Plain, &clean(&text));
            }
            RehearsalView::Output(text) => {
                progress.end(app.as_str());
                console.raw_note(visible(&text).as_bytes())?;
            }
            RehearsalView::Jobs(jobs) => return Ok(jobs),
        }
    }
}

fn report(app: &Name, job: &RehearsedJobView, paint: Paint) -> String {
    let mut table = Table::new(&["DATABASE", "TABLE", "READS BLOCKED", "WRITES BLOCKED", "ROWS LOCKED"]);
    for lock in &job.locks {
        let times = [lock.reads_blocked_ms, lock.writes_blocked_ms, lock.rows_locked_ms]
            .map(|it| if it == 0 { "-".to_owned() } else { seconds(it) });
        table.row(
            Tone::Plain,
            [format!("{}/{}", lock.service, lock.database), lock.table.clone()].into_iter().chain(times),
        );
    }
    let locks = if table.is_empty() {
        " No lock on an existing table was observed.".to_owned()
    } else {
        format!("\n{}", table.render(paint))
    };
    format!("Job {} of {app} ran for {}.{locks}", job.job, seconds(job.duration_ms))
}
