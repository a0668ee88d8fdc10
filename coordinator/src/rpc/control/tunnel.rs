//! `muster tunnel`: selects a member, and relays frames between the operator's stream and its agent's.

use std::convert::Infallible;
use std::pin::Pin;
use std::time::Duration;

use muster_core::describe::connection;
use muster_core::kind::connection::Entrance;
use muster_core::state::State;
use muster_core::state::command::CommandKind;
use muster_core::status::tunnel::{self, Route};
use muster_model::connection::{TUNNEL_FEATURE, TunnelView};
use muster_model::ids::{HostId, MemberId, Slot};
use muster_proto::agents::{TunnelFrame, TunnelRequest, to_agent};
use muster_proto::control as pb;
use muster_runtime::tasks::OnError;
use muster_runtime::tunnel::QUEUE;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Response, Status, Streaming};

use super::conn::{ca_path, no_such_user};
use super::{Controls, name};
use crate::rpc::errors;
use crate::shared::exec::TunnelStreams;
use crate::shared::sessions::json;

/// Longest wait for the operator's first message, and for the agent's call.
const FIRST: Duration = Duration::from_secs(5);
/// The address on which the operator's end listens. Service certificates name it.
const LOOPBACK: &str = "127.0.0.1";

pub type Frames = Pin<Box<dyn Stream<Item = Result<pb::TunnelOutput, Status>> + Send>>;

impl Controls {
    /// Opens a tunnel. It is in the audit log before it carries anything.
    pub(super) async fn open_tunnel(
        &self,
        actor: String,
        mut from: Streaming<pb::TunnelInput>,
    ) -> Result<Response<Frames>, Status> {
        self.must_lead()?;
        let first = tokio::time::timeout(FIRST, from.message()).await;
        let first =
            first.map_err(|_| Status::deadline_exceeded("timed out waiting for the first message"))??;
        let begin = first.and_then(|message| message.begin);
        let begin =
            begin.ok_or_else(|| Status::invalid_argument("the first message must name the service"))?;
        let service = name("service", &begin.service)?;
        let state = self.read().await?;
        let row = state.services.get(&service);
        let row = row.ok_or_else(|| Status::not_found(format!("there is no service `{service}`")))?;
        let wanted = Some(port("port", begin.port)?).filter(|port| *port != 0);
        let route = tunnel::route(&state, &service, wanted, begin.read)
            .map_err(|why| errors::refused("open a tunnel", &why))?;
        let user = Some(begin.user.as_str()).filter(|user| !user.is_empty());
        if user.is_some() && connection::by_name(&state, &service, user, false).is_none() {
            return Err(no_such_user(&service));
        }
        let local = port("local_port", begin.local_port)?;
        let entrance = Entrance { host: LOOPBACK, port: local, target_port: route.target_port };
        let ca = ca_path(&begin.ca)?;
        let connection = connection::at(&state, &service, user, entrance);
        let connection = connection.map(|connection| self.filled(&state, connection, ca)).transpose()?;
        let (member, slot, host) = self.target(&state, &begin.service, &route)?;
        let reads = if begin.read { " for reads" } else { "" };
        let action = format!("tunnel to {service}:{}{reads} through {slot}", route.port);
        self.propose(actor, None, CommandKind::Audit { action }).await?;
        let mut expected = self.parts.tunnels.expect(host);
        let request =
            TunnelRequest { request: expected.number, member: member.0, port: route.target_port.into() };
        let silent =
            || Status::unavailable(format!("the agent on {} did not respond", state.host_name(host)));
        if !self.parts.sessions.send(host, to_agent::Message::Tunnel(request)) {
            return Err(silent());
        }
        let Ok(Ok(agent)) = tokio::time::timeout(FIRST, &mut expected.line).await else {
            return Err(silent());
        };
        let view = TunnelView {
            kind: muster_core::model::program::kind_name(&row.spec),
            port: route.port,
            through: slot.to_string(),
            connection,
        };
        let opened = pb::TunnelOutput { opened: json(&view), ..pb::TunnelOutput::default() };
        let (to, out) = mpsc::channel(QUEUE);
        let stop = self.parts.tasks.token();
        self.parts.tasks.spawn("tunnel", OnError::Log, async move {
            stop.run_until_cancelled(relay(from, agent, to)).await;
            Ok::<(), Infallible>(())
        });
        Ok(Response::new(Box::pin(tokio_stream::once(opened).chain(ReceiverStream::new(out)).map(Ok))))
    }

    /// The first target whose agent is connected and carries tunnels.
    fn target<'a>(
        &self,
        state: &State,
        service: &str,
        route: &'a Route,
    ) -> Result<&'a (MemberId, Slot, HostId), Status> {
        let sessions = self.parts.sessions.views();
        let connected: Vec<_> =
            route.targets.iter().filter_map(|one| Some((one, sessions.get(&one.2)?))).collect();
        let able =
            connected.iter().find(|(_, session)| session.features.iter().any(|has| has == TUNNEL_FEATURE));
        match (able, connected.first(), route.targets.first()) {
            (Some((target, _)), ..) => Ok(*target),
            (None, Some(((.., host), _)), _) => {
                let host = state.host_name(host);
                let text = format!("the agent on {host} is too old for tunnels; see `muster upgrade`");
                Err(errors::refused_as("tunnel-agent-too-old", text))
            }
            // After an election, the agents connect within a second or two, and the caller retries.
            (None, None, Some((.., host))) => {
                Err(Status::unavailable(format!("the agent on {} is not connected", state.host_name(host))))
            }
            (None, None, None) => {
                let text =
                    format!("no member or proxy of `{service}` is ready; see `muster status {service}`");
                Err(errors::refused_as("tunnel-no-ready-member", text))
            }
        }
    }
}

fn port(field: &str, number: u32) -> Result<u16, Status> {
    u16::try_from(number).map_err(|_| Status::invalid_argument(format!("{field}: {number} is not a port")))
}

/// Passes frames both ways until one side is gone. The other one then sees the end of its stream.
async fn relay(
    mut operator: Streaming<pb::TunnelInput>,
    agent: TunnelStreams,
    out: mpsc::Sender<pb::TunnelOutput>,
) {
    let TunnelStreams { mut from, to } = agent;
    let up = async {
        while let Some(Ok(pb::TunnelInput { frame, .. })) = operator.next().await {
            if to.send(TunnelFrame { request: 0, frame }).await.is_err() {
                return;
            }
        }
    };
    let down = async {
        while let Some(Ok(TunnelFrame { frame, .. })) = from.next().await {
            if out.send(pb::TunnelOutput { frame, ..pb::TunnelOutput::default() }).await.is_err() {
                return;
            }
        }
    };
    tokio::select! { () = up => {} () = down => {} () = out.closed() => {} }
}
