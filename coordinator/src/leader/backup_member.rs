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
use tonic::Streaming;
use zeroize::Zeroizing;

use super::Leader;
use super::exec::ExecStreams;

/// The error code for a `muster-backup` that does not run or cannot be reached.
pub const UNAVAILABLE: &str = "backup-service-unavailable";
/// Longest wait for the agent's call.
const CONNECT: Duration = Duration::from_secs(5);
const CHUNK: usize = 64 * 1024;
/// Output beyond this many bytes is dropped.
const OUTPUT_MAX: usize = 64 * 1024;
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
        let found = find(&self.parts.replica.state());
        let (member, host) = found.ok_or_else(|| unavailable("is not running"))?;
        let mut expected = self.parts.programs.expect(&host);
        let argv = vec![BACKUP_SERVICE.to_owned(), command.to_owned()];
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
        let input = Zeroizing::new(request.to_string());
        let send = async {
            let chunks = input.as_bytes().chunks(CHUNK).map(Bytes::copy_from_slice);
            for data in chunks.chain([Bytes::new()]) {
                if to.send(ProgramInput { end: data.is_empty(), data, terminal: None }).await.is_err() {
                    break;
                }
            }
        };
        let exchange = async { tokio::join!(send, collect(from)).1 };
        let (code, output) = tokio::time::timeout(timeout, exchange).await.map_err(|_| {
            let message = format!("the repository did not respond within {} s", timeout.as_secs());
            error("repository-unreachable", message, "check that the hosts can reach `backup.repository`")
        })??;
        decode(code, &output)
    }
}

/// The exit code and the standard output.
async fn collect(mut from: Streaming<ProgramOutput>) -> Result<(i64, Vec<u8>), BackupError> {
    let mut output = Vec::new();
    while let Ok(Some(ProgramOutput { data, end, .. })) = from.message().await {
        output.extend(data.iter().take(OUTPUT_MAX - output.len()));
        match end {
            Some(end) if end.error.is_empty() => return Ok((end.code, output)),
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
