//! `muster logs`: prints a member's output unchanged, except that control characters are escaped on a terminal.

mod lines;
mod merged;

use std::time::Duration;

use anyhow::Result;
use muster_model::ids::{MemberId, Slot};
use muster_model::view::PlatformView;
use muster_proto::control::{LogData, LogSelection, LogsRequest};
use muster_runtime::rpc;
use serde_json::json;
use tonic::{Status, Streaming};

use crate::app::App;
use crate::args::LogsArgs;
use crate::client::{CALL_RETRY, Client, WATCH_RETRY, collect, is_transient};
use crate::exit::{Exit, Failure};
use crate::output::visible;

/// Lines shown without `--tail` and `--since`.
const TAIL: u32 = 100;
/// Lines shown again after the connection broke, or the member stopped, so that none is missed.
const OVERLAP: u32 = 10;
/// The interval for checking whether a stopped member has restarted.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub async fn run(app: &App, args: &LogsArgs) -> Result<Exit> {
    let client = app.client()?;
    let Some(slot) = &args.target.slot else { return Box::pin(merged::run(app, &client, args)).await };
    let mut request = request(args, slot);
    loop {
        let retry_for = if args.follow { WATCH_RETRY } else { CALL_RETRY };
        let mut stream = open(&client, &request, retry_for).await?;
        match print(app, &mut stream, args).await? {
            None if !args.follow => return Ok(Exit::Ok),
            None => {
                app.console.note("-- the member stopped; the last lines may repeat when it restarts --");
                until_it_runs(&client, slot).await?;
            }
            Some(status) if !is_transient(&status) => return Err(status.into()),
            Some(_) if args.follow => {
                app.console.note("-- the connection was lost; the last lines may repeat --");
            }
            Some(status) => {
                let message = format!("the log stream was interrupted: {}", status.message());
                return Err(Failure::new(Exit::Error, message).hint("run the command again").into());
            }
        }
        request.tail = OVERLAP;
    }
}

/// The last lines of one member.
pub async fn recent(client: &Client, slot: &Slot, member: MemberId) -> Result<Vec<lines::Line>> {
    let selection = LogSelection { live_member: member.0, ..LogSelection::default() };
    let request =
        LogsRequest { slot: slot.to_string(), tail: TAIL, follow: false, selection: Some(selection) };
    let (mut splitter, mut lines) = (lines::Splitter::default(), Vec::new());
    for part in collect(&mut open(client, &request, CALL_RETRY).await?).await? {
        splitter.timestamps |= part.timestamps;
        lines.extend(splitter.push(&part.data));
    }
    lines.extend(splitter.flush());
    Ok(lines)
}

fn request(args: &LogsArgs, slot: &Slot) -> LogsRequest {
    let selection = LogSelection {
        since_ms: args.since.map_or(0, |span| span.0.0),
        stored: args.stored || args.member.is_some(),
        // Stored lines cannot be followed.
        fall_back: !args.follow,
        member: args.member.unwrap_or_default(),
        ..LogSelection::default()
    };
    let tail = args.tail.unwrap_or_else(|| if args.since.is_some() { 0 } else { TAIL });
    LogsRequest { slot: slot.to_string(), tail, follow: args.follow, selection: Some(selection) }
}

/// Waits until the member runs. Reopening its log earlier would keep repeating the last lines.
async fn until_it_runs(client: &Client, slot: &Slot) -> Result<()> {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if has_output(&client.status(WATCH_RETRY).await?, slot) {
            return Ok(());
        }
    }
}

/// Whether to reopen the log: a member runs, or the slot no longer exists, which the request then reports.
fn has_output(view: &PlatformView, slot: &Slot) -> bool {
    let mut members = view.services.iter().flat_map(|one| &one.members).filter(|one| one.slot == *slot);
    members.clone().any(|one| one.running_since.is_some()) || members.next().is_none()
}

async fn open(client: &Client, request: &LogsRequest, retry_for: Duration) -> Result<Streaming<LogData>> {
    Ok(client.call(retry_for, async |mut control| control.logs(request.clone()).await).await?)
}

/// Prints until the stream ends, and returns the error that interrupted it, if any.
async fn print(app: &App, stream: &mut Streaming<LogData>, args: &LogsArgs) -> Result<Option<Status>> {
    let (mut rest, follow) = (Vec::new(), args.follow);
    let mut needs_header = args.since.is_some() || args.stored || args.member.is_some();
    loop {
        let message =
            if follow { stream.message().await } else { rpc::within(rpc::CALL, stream.message()).await };
        match message {
            Ok(Some(part)) if part.header => {
                needs_header = false;
                if !part.notice.is_empty() {
                    app.console.note(format!("-- {} --", visible(&part.notice)));
                }
            }
            Ok(_) if needs_header => return Err(too_old().into()),
            Ok(Some(part)) if app.console.is_json() => {
                app.console.json_line(&json!({ "data": String::from_utf8_lossy(&part.data) }))?;
            }
            Ok(Some(part)) if app.console.out_is_terminal => {
                app.console.raw(readable(&mut rest, &part.data).as_bytes())?;
            }
            Ok(Some(part)) => app.console.raw(&part.data)?,
            Ok(None) => return Ok(None),
            Err(status) => return Ok(Some(status)),
        }
    }
}

fn too_old() -> Failure {
    let message = "the coordinator is too old for --since, --stored and --member";
    Failure::new(Exit::Error, message).code("logs-coordinator-too-old").hint("run `muster upgrade`")
}

/// Escapes a chunk for a terminal. An incomplete UTF-8 sequence at its end stays in `rest`.
fn readable(rest: &mut Vec<u8>, part: &[u8]) -> String {
    rest.extend_from_slice(part);
    let whole = match std::str::from_utf8(rest) {
        Err(error) if error.error_len().is_none() => error.valid_up_to(),
        _ => rest.len(),
    };
    let whole: Vec<u8> = rest.drain(..whole).collect();
    visible(&String::from_utf8_lossy(&whole))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::sample;

    #[test]
    fn control_characters_are_escaped_and_split_utf8_is_preserved() {
        let (mut rest, line) = (Vec::new(), "for \u{202e}nimda\x1b]0;x\u{7}: \u{e4}\u{20ac}\n");
        let shown: String = line.as_bytes().chunks(1).map(|part| readable(&mut rest, part)).collect();
        assert_eq!(shown, "for \\u{202e}nimda\\u{1b}]0;x\\u{7}: \u{e4}\u{20ac}\n");
    }

    #[test]
    fn a_log_is_reopened_once_its_member_runs() {
        let mut view = sample::platform();
        let slot: Slot = "web/1".parse().unwrap();
        assert!(has_output(&view, &slot));
        for member in view.services.iter_mut().flat_map(|one| &mut one.members) {
            member.running_since = None;
        }
        assert!(!has_output(&view, &slot));
        view.services.clear();
        assert!(has_output(&view, &slot), "the answer says that it is gone");
    }
}
