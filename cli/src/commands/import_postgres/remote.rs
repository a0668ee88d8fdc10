//! Runs the package `muster_import` in the target's primary, and follows that through a failover.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use muster_model::backup::BackupError;
use muster_model::ids::{MemberId, Name, Slot};
use muster_model::time::Timestamp;
use muster_proto::control::{ExecBegin, ExecInput};
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::report::Report;
use crate::client::{Client, WATCH_RETRY};
use crate::commands::{exec, logs, status};
use crate::console::Console;
use crate::exit::{self, Exit, Failure};
use crate::output::{Tone, clean, visible};
use crate::progress::Progress;

macro_rules! modules {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("muster_import/", $name, ".py")))),*] };
}

/// Each follows those that it imports.
const MODULES: &[(&str, &str)] = modules![
    "session" "catalog" "record" "fence" "teardown" "staging" "tools" "trial" "check" "transfer" "verify" "cutover" "main"
];
const STALLED: &str = "import-stalled";
/// The longest wait for a primary, and the time between two attempts.
const FAILOVER: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Message {
    Progress(String),
    Result(Box<Report>),
    Error(BackupError),
    Retry(String),
}

pub struct Remote<'a> {
    pub client: &'a Client,
    pub console: &'a Console,
    pub service: &'a Name,
}

impl Remote<'_> {
    /// Every command can be repeated, so it is sent again if its result is unknown.
    pub async fn call(&self, command: &str, request: &Value) -> Result<Report> {
        let mut input = json!({ "modules": MODULES, "request": request });
        input["request"]["command"] = command.into();
        let (mut progress, mut heard) = (Progress::new(self.console), Instant::now());
        let mut show = |text: &str| {
            progress.update(
                Timestamp(self.client.now_ms()),
                self.service.as_str(),
                Tone::Plain,
                &clean(text),
            );
        };
        loop {
            let outcome = match self.primary().await? {
                Some((member, slot)) => tokio::select! {
                    outcome = self.attempt((member, &slot), command, &input, |text| { heard = Instant::now(); show(text); }) => outcome,
                    () = self.replaced(member) => Err(anyhow!("the primary has changed")),
                },
                None => Err(anyhow!("{} has no primary", self.service)),
            };
            match outcome {
                Err(error)
                    if !error.is::<Failure>()
                        && error
                            .downcast_ref::<Status>()
                            .is_none_or(|it| it.code() != Code::PermissionDenied)
                        && heard.elapsed() < FAILOVER =>
                {
                    show(&format!("retrying: {}", exit::describe(&error)));
                    tokio::time::sleep(POLL).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn primary(&self) -> Result<Option<(MemberId, Slot)>> {
        let view = self.client.status(WATCH_RETRY).await?;
        let service = status::find(&view, self.service)?;
        if service.kind.as_str() != "postgres" {
            return Err(
                Failure::new(Exit::Refused, format!("{} is not a PostgreSQL service", service.name)).into()
            );
        }
        Ok(service
            .members
            .iter()
            .find(|member| member.primary)
            .map(|member| (member.member, member.slot.clone())))
    }

    /// The stream of a lost host stays open for a while.
    async fn replaced(&self, member: MemberId) {
        while self.primary().await.ok().flatten().is_none_or(|(present, _)| present == member) {
            tokio::time::sleep(POLL).await;
        }
    }

    async fn attempt(
        &self,
        (member, slot): (MemberId, &Slot),
        command: &str,
        input: &Value,
        mut show: impl FnMut(&str),
    ) -> Result<Report> {
        // The audit log has the start of the arguments.
        let program = format!("'import postgres {command}';{}", include_str!("loader.py"));
        let argv = ["/opt/patroni/bin/python", "-I", "-c", &program].map(str::to_owned).to_vec();
        let (output, to) = exec::start(
            self.client,
            &ExecBegin { slot: slot.to_string(), argv, input: true, ..Default::default() },
        )
        .await?;
        to.send(ExecInput { data: format!("{input}\n").into(), ..Default::default() }).await.ok();
        let (mut pending, mut last, mut refusal) = (Vec::new(), None, None);
        let code = exec::receive(output, |data, errors| {
            pending.extend_from_slice(data);
            while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                match serde_json::from_slice(pending.drain(..=end).as_slice())? {
                    Message::Progress(text) => show(&text),
                    Message::Result(report) => last = Some(Ok(*report)),
                    Message::Retry(why) => last = Some(Err(anyhow!(clean(&why)))),
                    Message::Error(it) => refusal = Some(it),
                }
            }
            self.console.raw_note(errors)
        })
        .await?;
        // A higher code means a signal, as when the container stops.
        if (1..128).contains(&code) {
            return Err(Failure::new(
                Exit::Error,
                format!("the step failed in {slot} with exit code {code}"),
            )
            .into());
        }
        let Some(mut refusal) = refusal else { return last.context("the step was interrupted")? };
        if refusal.code == STALLED {
            let lines = logs::recent(self.client, slot, member).await.unwrap_or_default();
            let lines =
                Vec::from_iter(lines.iter().map(|line| String::from_utf8_lossy(&line.text).into_owned()));
            if let Some(error) = worker_error(&lines) {
                refusal.message = format!("{}: {}", refusal.message, clean(error));
            }
        }
        Err(Failure::new(Exit::Error, visible(&refusal.message))
            .code(refusal.code)
            .hint(clean(&refusal.hint))
            .into())
    }
}

/// The last error of a logical replication worker in a server's log. PostgreSQL stores it nowhere else.
fn worker_error(lines: &[String]) -> Option<&str> {
    let pids =
        lines.iter().rev().filter_map(|line| line.split_once("apply worker\" (PID ")?.1.split_once(')'));
    pids.map(|(pid, _)| format!("[{pid}] ERROR:"))
        .find_map(|prefix| lines.iter().find_map(|line| Some(line.split_once(&prefix)?.1.trim())))
}
