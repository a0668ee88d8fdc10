//! `muster logs SERVICE`: one stream for each member. Past lines are sorted by time, and new ones printed as they arrive.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use muster_model::ids::MemberId;
use muster_model::view::MemberView;
use muster_proto::control::{LogData, LogsRequest};
use muster_runtime::rpc;
use serde_json::json;
use tokio::task::JoinHandle;
use tonic::{Code, Status, Streaming};

use super::lines::{Line, Splitter};
use super::{OVERLAP, open, too_old};
use crate::app::App;
use crate::args::LogsArgs;
use crate::client::{CALL_RETRY, Client, WATCH_RETRY};
use crate::commands::status;
use crate::console::Console;
use crate::exit::{self, Exit, Failure};
use crate::output::{clean, visible};

/// How often the status is checked for new and restarted members.
const POLL: Duration = Duration::from_secs(1);

/// Reads and prints the lines of one member.
struct Reader {
    console: Console,
    member: MemberView,
    /// The request for the lines that have not been read.
    request: LogsRequest,
    /// Why the last request failed.
    error: Option<anyhow::Error>,
    /// The lines that were read without following.
    past: Vec<Line>,
}

impl Reader {
    fn new(app: &App, args: &LogsArgs, member: &MemberView) -> Self {
        let mut request = super::request(args, &member.slot);
        request.selection.get_or_insert_default().live_member = member.member.0;
        Self { console: app.console.clone(), member: member.clone(), request, error: None, past: Vec::new() }
    }

    /// Streams are opened one at a time, because they share the client's search for the leader.
    #[expect(clippy::disallowed_methods, reason = "the caller joins the task, or exits")]
    async fn start(mut self, client: &Client) -> JoinHandle<Self> {
        let opened = open(client, &self.request, CALL_RETRY).await;
        tokio::spawn(async move {
            let mut splitter = Splitter::default();
            self.error = async { self.read(opened?, &mut splitter).await }.await.err();
            if let Some(latest) = splitter.latest {
                self.request.selection.get_or_insert_default().after_ns = latest;
            }
            if splitter.latest.is_some() || splitter.timestamps && self.error.is_none() {
                self.request.tail = 0;
            }
            self
        })
    }

    async fn read(&mut self, mut stream: Streaming<LogData>, splitter: &mut Splitter) -> Result<()> {
        let mut needs_header = self.request.selection.is_some_and(|it| it.stored || it.since_ms > 0);
        loop {
            let next = stream.message();
            let part = if self.request.follow { next.await } else { rpc::within(rpc::CALL, next).await };
            let Some(part) = part? else { return splitter.flush().map_or(Ok(()), |line| self.accept(line)) };
            if part.header {
                (needs_header, splitter.timestamps) = (false, part.timestamps);
            }
            if needs_header {
                return Err(too_old().into());
            }
            if !part.notice.is_empty() {
                self.note(&part.notice);
            }
            if !splitter.timestamps {
                self.request.tail = OVERLAP;
            }
            splitter.push(&part.data).into_iter().try_for_each(|line| self.accept(line))?;
        }
    }

    fn accept(&mut self, line: Line) -> Result<()> {
        if self.request.follow {
            return self.print(&line);
        }
        self.past.push(line);
        Ok(())
    }

    fn note(&self, text: &str) {
        self.console.note(format!("-- {}: {} --", self.member.slot, clean(text)));
    }

    fn print(&self, line: &Line) -> Result<()> {
        let MemberView { slot, member, host, .. } = &self.member;
        let text = String::from_utf8_lossy(&line.text);
        if self.console.is_json() {
            let (at, data) = (line.at.map(|ns| ns / 1_000_000), format!("{text}\n"));
            // Stored lines can be those of the slot's earlier members.
            let is_own = self.request.selection.is_none_or(|it| !it.stored);
            let (member, host) = is_own.then_some((member, host)).unzip();
            self.console.json_line(
                &json!({ "slot": slot.to_string(), "member": member, "host": host, "at": at, "data": data }),
            )
        } else if self.console.out_is_terminal {
            self.console.say(format!("{slot} | {}", visible(text.trim_end_matches('\r'))))
        } else {
            self.console.raw(&[format!("{slot} | ").as_bytes(), &line.text, b"\n"].concat())
        }
    }
}

/// Whether following should continue after this error.
fn is_temporary(error: &anyhow::Error) -> bool {
    let code = error.downcast_ref::<Status>().map(Status::code);
    code.is_some_and(|code| !matches!(code, Code::PermissionDenied | Code::Unauthenticated))
}

pub async fn run(app: &App, client: &Client, args: &LogsArgs) -> Result<Exit> {
    let name = &args.target.service;
    if args.member.is_some() {
        return Err(Failure::new(Exit::Usage, format!("--member needs a slot, such as {name}/1")).into());
    }
    let mut members = status::find(&client.status(CALL_RETRY).await?, name)?.members.clone();
    if args.stored {
        members.dedup_by(|a, b| a.slot == b.slot);
    }
    if members.is_empty() {
        app.console.note(format!("-- {name} has no members --"));
    }
    let mut tasks = Vec::new();
    for member in &members {
        let mut reader = Reader::new(app, args, member);
        reader.request.follow = false;
        tasks.push(reader.start(client).await);
    }
    let mut readers = futures::future::try_join_all(tasks).await?;
    let mut lines: Vec<_> =
        readers.iter().flat_map(|one| one.past.iter().map(move |line| (one, line))).collect();
    lines.sort_by_key(|(_, line)| line.at);
    lines.into_iter().try_for_each(|(reader, line)| reader.print(line))?;
    let has_failed = !args.follow && readers.iter().all(|reader| reader.error.is_some());
    for reader in &mut readers {
        match reader.error.take() {
            Some(error) if has_failed || !is_temporary(&error) => return Err(error),
            Some(error) => reader.note(&exit::describe(&error)),
            None => {}
        }
        (reader.past, reader.request.follow) = (Vec::new(), true);
    }
    if args.follow { follow(app, client, args, readers).await } else { Ok(Exit::Ok) }
}

async fn follow(app: &App, client: &Client, args: &LogsArgs, readers: Vec<Reader>) -> Result<Exit> {
    let mut idle: BTreeMap<MemberId, Reader> =
        readers.into_iter().map(|one| (one.member.member, one)).collect();
    let mut reading: BTreeMap<MemberId, JoinHandle<Reader>> = BTreeMap::new();
    loop {
        let view = client.status(WATCH_RETRY).await?;
        let members = &status::find(&view, &args.target.service)?.members;
        idle.retain(|id, _| members.iter().any(|member| member.member == *id));
        for member in members {
            let id = member.member;
            let mut reader = match idle.remove(&id) {
                None if reading.contains_key(&id) => continue,
                None => {
                    let mut new = Reader::new(app, args, member);
                    new.request.tail = 0;
                    new
                }
                // A container that exits at once is never seen running, but its member's view changes.
                Some(known) if member.running_since.is_some() || known.member != *member => known,
                Some(unchanged) => {
                    idle.insert(id, unchanged);
                    continue;
                }
            };
            if member.state == "unknown" && reader.member.state != member.state {
                reader.note(&member.detail);
            }
            reader.member = member.clone();
            reading.insert(id, reader.start(client).await);
        }
        tokio::time::sleep(POLL).await;
        let ended: Vec<_> = reading.extract_if(.., |_, task| task.is_finished()).collect();
        for (id, task) in ended {
            let mut reader = task.await?;
            if let Some(error) = reader.error.take().filter(|error| !is_temporary(error)) {
                return Err(error);
            }
            idle.insert(id, reader);
        }
    }
}
