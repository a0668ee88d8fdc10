//! Runs a command of `muster-backup` in the member of that service, through its agent.

use std::time::Duration;

use bytes::Bytes;
use muster_core::state::State;
use muster_model::backup::{BackupError, CommandFailure};
use muster_model::ids::{HostId, MemberId, Name};
use muster_model::spec::BACKUP_SERVICE;
use muster_proto::agents::{ProgramInput, ProgramOutput, ProgramRequest, to_agent};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tonic::Streaming;
use zeroize::Zeroizing;

use super::Leader;
use crate::shared::exec::ExecStreams;

/// The error code for a `muster-backup` that does not run or cannot be reached.
pub const UNAVAILABLE: &str = "backup-service-unavailable";
/// Longest wait for the agent's call.
const CONNECT: Duration = Duration::from_secs(5);
const CHUNK: usize = 64 * 1024;
/// Output beyond this many bytes is dropped.
const OUTPUT_MAX: u64 = 64 * 1024;
/// Longest text of an error that is stored, in characters.
const TEXT_MAX: usize = 1_000;

pub fn error(code: &str, message: impl Into<String>, hint: impl Into<String>) -> BackupError {
    BackupError { code: code.to_owned(), message: message.into(), hint: hint.into() }
}

fn unavailable(what: &str) -> BackupError {
    error(UNAVAILABLE, format!("{BACKUP_SERVICE} {what}"), format!("run `muster explain {BACKUP_SERVICE}`"))
}

/// The running member of `muster-backup`, and its host.
pub fn find(state: &State) -> Option<(MemberId, HostId)> {
    let mut members = state.members_of(&Name::new(BACKUP_SERVICE).ok()?).into_values();
    let (id, member) = members.find(|(_, member)| member.seen().is_some_and(|seen| seen.running))?;
    Some((id, member.host.clone()))
}

impl Leader {
    /// Sends `request` to the command's standard input, so that no secret in it is an argument or a file.
    pub(super) async fn run_backup_command<T: DeserializeOwned>(
        &self,
        command: &str,
        request: &Value,
        timeout: Duration,
    ) -> Result<T, BackupError> {
        let input = Zeroizing::new(request.to_string());
        self.feed_backup_command(&[command], input.as_bytes(), timeout).await
    }

    /// Runs a command with any input.
    pub(super) async fn feed_backup_command<T: DeserializeOwned>(
        &self,
        arguments: &[&str],
        input: impl AsyncRead + Unpin + Send,
        timeout: Duration,
    ) -> Result<T, BackupError> {
        let mut output = Vec::new();
        let (code, _) =
            self.stream_backup_command(arguments, input, (&mut output, OUTPUT_MAX), timeout).await?;
        decode(code, &output)
    }

    /// Writes a command's standard output, up to a number of bytes. Returns its exit code and its last error message.
    pub(super) async fn stream_backup_command(
        &self,
        arguments: &[&str],
        mut input: impl AsyncRead + Unpin + Send,
        output: (impl AsyncWrite + Unpin + Send, u64),
        timeout: Duration,
    ) -> Result<(i64, String), BackupError> {
        let found = find(&self.parts.replica.state());
        let (member, host) = found.ok_or_else(|| unavailable("is not running"))?;
        let mut expected = self.parts.exec_sessions.expect(&host);
        let argv = [BACKUP_SERVICE].iter().chain(arguments).map(ToString::to_string).collect();
        let start = ProgramRequest {
            request: expected.number,
            member: member.0,
            argv,
            terminal: None,
            input: true,
            main: false,
            kept: None,
        };
        if !self.parts.sessions.send(&host, to_agent::Message::Program(start)) {
            return Err(unavailable("is on a host whose agent is not connected"));
        }
        let Ok(Ok(ExecStreams { from, to })) = tokio::time::timeout(CONNECT, &mut expected.line).await else {
            return Err(unavailable("is on a host whose agent does not respond"));
        };
        let send = async {
            let (mut buffer, mut end) = (Zeroizing::new(vec![0; CHUNK]), false);
            while !end {
                // The command notices an input that a read error has cut short.
                let length = input.read(&mut buffer).await.unwrap_or(0);
                let part = ProgramInput {
                    end: length == 0,
                    data: Bytes::copy_from_slice(&buffer[..length]),
                    terminal: None,
                };
                end = to.send(part).await.is_err() || length == 0;
            }
            std::future::pending().await
        };
        let exchange = async {
            tokio::select! {
                code = collect(from, output) => code,
                never = send => never,
            }
        };
        tokio::time::timeout(timeout, exchange).await.map_err(|_| {
            let message = format!("the repository did not respond within {} s", timeout.as_secs());
            error("repository-unreachable", message, "check that the hosts can reach `backup.repository`")
        })?
    }
}

async fn collect(
    mut from: Streaming<ProgramOutput>,
    (mut output, mut room): (impl AsyncWrite + Unpin, u64),
) -> Result<(i64, String), BackupError> {
    let mut message = String::new();
    while let Ok(Some(ProgramOutput { mut data, errors, end, .. })) = from.message().await {
        data.truncate(usize::try_from(room).unwrap_or(usize::MAX));
        room -= data.len() as u64;
        let written = output.write_all(&data).await.and(output.flush().await);
        written
            .map_err(|why| error("internal", why.to_string(), "check the disk of the leading coordinator"))?;
        if let Some(line) = String::from_utf8_lossy(&errors).trim().lines().last() {
            message = short(line);
        }
        match end {
            Some(end) if end.error.is_empty() => return Ok((end.code, message)),
            Some(end) => return Err(unavailable(&format!("did not run the command: {}", short(&end.error)))),
            None => {}
        }
    }
    Err(unavailable("is on a host whose agent disconnected"))
}

fn decode<T: DeserializeOwned>(code: i64, output: &[u8]) -> Result<T, BackupError> {
    let unexpected = |_| unavailable(&format!("exited with code {code} and no result"));
    if code == 0 {
        return serde_json::from_slice(output).map_err(unexpected);
    }
    let CommandFailure { error: found } = serde_json::from_slice(output).map_err(unexpected)?;
    Err(error(&short(&found.code), short(&found.message), short(&found.hint)))
}

fn short(text: &str) -> String {
    text.chars().take(TEXT_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typed_error_is_kept_and_any_other_failure_is_not_a_result() {
        let typed = br#"{"error": {"code": "wrong-key", "message": "m", "hint": "h"}}"#;
        assert_eq!(decode::<Value>(1, typed), Err(error("wrong-key", "m", "h")));
        assert_eq!(decode::<Value>(137, b"{}").unwrap_err().code, UNAVAILABLE);
        assert_eq!(decode::<u32>(0, b"7"), Ok(7));
    }
}
