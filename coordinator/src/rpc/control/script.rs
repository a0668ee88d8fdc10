//! Runs one of Muster's own programs in a member, and collects its output.

use muster_model::ids::{HostId, MemberId};
use muster_proto::agents::ProgramInput;
use muster_proto::control as pb;
use tonic::Status;

use super::exec;
use crate::rpc::errors;
use crate::shared::Parts;
use crate::shared::exec::ExecStreams;

const OUTPUT_MAX: usize = 4 << 20;

/// Dropping it hangs up the program.
pub struct Script(pub ExecStreams);

impl Script {
    pub async fn start(
        parts: &Parts,
        member: MemberId,
        host: &HostId,
        argv: &[&str],
    ) -> Result<Self, Status> {
        let begin = pb::ExecBegin {
            argv: argv.iter().map(ToString::to_string).collect(),
            input: true,
            ..Default::default()
        };
        exec::start(parts, member, host, begin).await.map(Self)
    }

    pub async fn next(&mut self) -> Result<pb::ExecOutput, Status> {
        exec::output(
            self.0
                .from
                .message()
                .await
                .ok()
                .flatten()
                .ok_or_else(|| Status::unknown("the agent disconnected"))?,
        )
    }

    /// Sends all of its input, and returns the rest of its standard output if it succeeds.
    pub async fn finish(mut self, input: String) -> Result<String, Status> {
        for (data, end) in [(input, false), (String::new(), true)] {
            self.0.to.send(ProgramInput { data: data.into(), end, terminal: None }).await.ok();
        }
        let (mut output, mut messages) = (Vec::new(), Vec::new());
        while output.len() + messages.len() < OUTPUT_MAX {
            let pb::ExecOutput { data, errors, end } = self.next().await?;
            output.extend(data);
            messages.extend(errors);
            match end {
                Some(end) if end.code == 0 => return Ok(String::from_utf8_lossy(&output).into_owned()),
                Some(_) => break,
                None => {}
            }
        }
        let text = String::from_utf8_lossy(&messages[messages.len().saturating_sub(400)..]);
        Err(errors::refused_as(
            "query-failed",
            format!("the query failed: {}", muster_model::observed::printable(text.trim())),
        ))
    }
}
