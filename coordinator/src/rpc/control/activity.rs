//! `muster top` for a database. Query texts pass from the member to the caller, and are neither stored nor logged.

use std::time::Duration;

use muster_core::facts::{kind_of, service_facts};
use muster_core::kind::activity::{self, Activity};
use muster_core::state::command::CommandKind;
use muster_model::ids::{HostId, MemberId, Slot};
use muster_model::view::ActivityView;
use muster_proto::control as pb;
use tonic::{Code, Status};

use super::Controls;
use super::script::Script;
use super::streams::{member_in, service_in};
use crate::rpc::errors;

const INTERVAL_MAX_MS: u32 = 5_000;
/// Below a client's deadline.
const DEADLINE: Duration = Duration::from_secs(9);

struct Server {
    slot: Slot,
    member: MemberId,
    host: HostId,
    scripts: Activity,
}

impl Controls {
    pub(super) async fn read_activity(&self, request: pb::ActivityRequest) -> Result<ActivityView, Status> {
        if request.interval_ms > INTERVAL_MAX_MS {
            return Err(Status::invalid_argument("interval: at most 5s"));
        }
        let server = self.sql_server(&request.target)?;
        // An overloaded host can lose its session, and the request with it. The client may repeat a read.
        let repeatable = |status: Status| match status.code() {
            Code::Unknown => Status::unavailable(status.message()),
            _ => status,
        };
        let script = server.scripts.report_script(request.interval_ms);
        let output = self.run_sql(&server, script).await.map_err(repeatable)?;
        activity::parse(server.slot, request.interval_ms, &output)
            .ok_or_else(|| Status::unknown("the server's response is malformed"))
    }

    pub(super) async fn cancel_session(
        &self,
        actor: String,
        request: pb::CancelStatementRequest,
    ) -> Result<pb::Changed, Status> {
        let (server, session) = (self.sql_server(&request.target)?, &request.session);
        let script = server.scripts.cancel_script(session, request.terminate);
        let script = script.ok_or_else(|| {
            Status::invalid_argument(
                "session: give an id from `muster top SERVICE --locks`, such as 412-9f3a",
            )
        })?;
        let verb = if request.terminate { "terminate" } else { "cancel the statement of" };
        let action = format!("{verb} session {session} in {}", server.slot);
        let entry = self.propose(actor, None, CommandKind::Audit { action: action.clone() }).await?;
        if self.run_sql(&server, script).await?.trim() == "true" {
            return Ok(pb::Changed { index: entry.index.0 });
        }
        let other = if request.terminate {
            "it is slow to end"
        } else {
            "it is idle or committing, and can only be terminated"
        };
        Err(errors::refused_as(
            "session-changed",
            format!("cannot {action}: its transaction has ended, or {other}"),
        ))
    }

    fn sql_server(&self, target: &str) -> Result<Server, Status> {
        self.require_sessions()?;
        let state = self.parts.replica.state();
        let name = service_in(&state, target.split('/').next().unwrap_or_default())?;
        let found = kind_of(&state.services[name]).and_then(|kind| Some((kind, kind.monitor()?.activity()?)));
        let (kind, scripts) = found.ok_or_else(|| {
            errors::refused_as("not-sql", format!("{name} is neither PostgreSQL nor MariaDB"))
        })?;
        let primary =
            || Some(format!("{name}/{}", kind.leader(&service_facts(&state, name, self.now(&state))?)?));
        let slot = target.contains('/').then(|| target.to_owned()).or_else(primary);
        let slot = slot.ok_or_else(|| {
            errors::refused_as(
                "no-primary",
                format!("{name} has no primary; name a member, such as {name}/1"),
            )
        })?;
        let (member, host) = member_in(&state, &slot)?;
        Ok(Server { slot: state.members[&member].slot.clone(), member, host, scripts })
    }

    async fn run_sql(&self, server: &Server, script: String) -> Result<String, Status> {
        let run = async {
            Script::start(&self.parts, server.member, &server.host, &server.scripts.client)
                .await?
                .finish(script)
                .await
        };
        tokio::time::timeout(DEADLINE, run)
            .await
            .map_err(|_| Status::unknown(format!("{} did not respond in time", server.slot)))?
    }
}
