//! The `Agents` service. After the hello, a session receives heartbeats and reports, and sends plans and log requests. An
//! agent can act only for the host that its certificate names.

mod report;
mod telemetry;

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use muster_consensus::Consensus;
use muster_model::ids::{BootId, HostId};
use muster_model::image::PushState;
use muster_proto::agents::agents_server::Agents;
use muster_proto::agents::{
    Ack, AgentHello, Beat, CollectReply, CollectRequest, FromAgent, ImagePartReply, ImagePartRequest,
    ImageStateReply, ImageStateRequest, MetricsReply, MetricsRequest, NotLeader, ProgramInput, ProgramOutput,
    ToAgent, TunnelFrame, UploadImageReply, UploadImageRequest, Welcome, from_agent, to_agent,
};
use muster_runtime::access;
use muster_runtime::clock::SharedClock;
use muster_runtime::server::Peer;
use muster_runtime::simulated;
use muster_runtime::tasks::{OnError, TaskGroup};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};

use crate::cluster::group;
use crate::cluster::replica::Replica;
use crate::leader::ack::ack;
use crate::rpc;
use crate::rpc::intake::Intake;
use crate::shared::Parts;
use crate::shared::exec::{ExecSessions, ExecStreams, TunnelSessions, TunnelStreams};
use crate::shared::pushes::Pushes;
use crate::shared::sessions::{AgentRun, NoSession, Sessions};
use muster_runtime::spool::Spool;

/// The heartbeat interval.
const BEAT_EVERY_MS: u32 = 500;
/// Longest wait for the first message.
const HELLO: std::time::Duration = std::time::Duration::from_secs(5);
/// The longest status message about an image.
const TEXT_LEN_MAX: usize = 500;
/// The length of a CA bundle's fingerprint.
const MARK_LEN: usize = 16;
/// The most features accepted from an agent.
const FEATURES_MAX: usize = 64;
/// The longest boot ID or feature name, in bytes.
const BOOT_LEN_MAX: usize = 64;

/// Serves agents.
pub struct AgentSessions {
    pub consensus: Consensus,
    pub replica: Replica,
    pub sessions: Sessions,
    /// Image transfers to hosts.
    pub pushes: Pushes,
    /// The archives of those transfers.
    pub spool: Spool,
    /// `muster exec` sessions that wait for their agents.
    pub exec_sessions: ExecSessions,
    /// Tunnels that wait for their agents.
    pub tunnels: TunnelSessions,
    pub clock: SharedClock,
    pub tasks: TaskGroup,
    /// For metrics, logs and traces.
    pub parts: Parts,
}

type Inputs = Pin<Box<dyn Stream<Item = Result<ProgramInput, Status>> + Send>>;
type Frames = Pin<Box<dyn Stream<Item = Result<TunnelFrame, Status>> + Send>>;
type Out = Pin<Box<dyn Stream<Item = Result<ToAgent, Status>> + Send>>;

#[tonic::async_trait]
impl Agents for AgentSessions {
    type SessionStream = Out;
    type ProgramStream = Inputs;
    type TunnelStream = Frames;

    async fn session(&self, request: Request<Streaming<FromAgent>>) -> Result<Response<Out>, Status> {
        let (host, address) = (host_of(&request)?, address_of(&request)?);
        let mut incoming = request.into_inner();
        let hello = first(&mut incoming).await?;
        let protocol = rpc::identity::agree(hello.protocol_min, hello.protocol_max)?;
        if hello.boot.is_empty() || hello.boot.len() > BOOT_LEN_MAX {
            return Err(Status::invalid_argument(format!("boot: 1 to {BOOT_LEN_MAX} characters")));
        }
        self.parts.quorum.contacted_by(&host, self.clock.monotonic());
        let at_registered_address =
            self.replica.state().hosts.get(&host).is_some_and(|row| row.address == address);
        let run = AgentRun { boot: BootId(hello.boot), address, at_registered_address };
        let (number, from) = match self.sessions.begin(&host, run, self.clock.monotonic()) {
            Ok(begun) => begun,
            Err(NoSession::NotLeader) => return Ok(Response::new(self.elsewhere())),
            Err(cloned @ NoSession::Cloned(_)) => return Err(Status::already_exists(cloned.to_string())),
        };
        let features = hello.features.into_iter().filter(|feature| feature.len() <= BOOT_LEN_MAX);
        self.sessions.announce(&host, number, features.take(FEATURES_MAX).collect());
        // Check only now: sessions open after the leader has applied all earlier terms, so the state is current.
        if !self.replica.state().hosts.contains_key(&host) {
            self.sessions.end(&host, number);
            return Err(Status::permission_denied("this host was removed from the platform"));
        }
        let welcome = Welcome { protocol, beat_every_ms: BEAT_EVERY_MS };
        let (to, out) = mpsc::channel(4);
        drop(to.try_send(ToAgent { message: Some(to_agent::Message::Welcome(welcome)) }));
        let reader = Reader {
            host,
            number,
            sessions: self.sessions.clone(),
            clock: Arc::clone(&self.clock),
            consensus: self.consensus.clone(),
            replica: self.replica.clone(),
            to,
        };
        self.tasks.spawn("agent session", OnError::Log, reader.run(incoming));
        let out = ReceiverStream::new(out).merge(ReceiverStream::new(from)).map(Ok);
        Ok(Response::new(Box::pin(out)))
    }

    async fn metrics(&self, request: Request<MetricsRequest>) -> Result<Response<MetricsReply>, Status> {
        let page = crate::telemetry::metrics::page(&self.parts, request.into_inner().node).await;
        Ok(Response::new(MetricsReply { page: page.into() }))
    }

    async fn collect(&self, request: Request<CollectRequest>) -> Result<Response<CollectReply>, Status> {
        let host = host_of(&request)?;
        telemetry::collect(&self.parts, &host, request.get_ref()).await.map(Response::new)
    }

    async fn image_part(
        &self,
        request: Request<ImagePartRequest>,
    ) -> Result<Response<ImagePartReply>, Status> {
        let host = host_of(&request)?;
        let ImagePartRequest { sha256, offset } = request.into_inner();
        if !self.pushes.may_fetch(&host, &sha256, offset, self.clock.monotonic()) {
            return Err(Status::not_found("this image is not being pushed to this host"));
        }
        let spool = self.spool.clone();
        let read = simulated::blocking(move || spool.part(&sha256, offset)).await;
        let data = read.map_err(|error| Status::internal(error.to_string()))?;
        let data = data.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(ImagePartReply { data: data.into() }))
    }

    async fn upload_image(
        &self,
        request: Request<UploadImageRequest>,
    ) -> Result<Response<UploadImageReply>, Status> {
        let host = host_of(&request)?;
        let UploadImageRequest { sha256, offset, data } = request.into_inner();
        let size = self.pushes.expected(&sha256, self.clock.monotonic());
        let size = size.filter(|_| self.pushes.is_source(&host, &sha256));
        let size = size.ok_or_else(|| Status::not_found("this image is not expected from this host"))?;
        let intake = Intake { spool: &self.spool, pushes: &self.pushes, tasks: &self.tasks };
        Ok(Response::new(UploadImageReply { have: intake.add(sha256, size, offset, data).await? }))
    }

    async fn program(&self, request: Request<Streaming<ProgramOutput>>) -> Result<Response<Inputs>, Status> {
        let host = host_of(&request)?;
        let mut from = request.into_inner();
        let first = tokio::time::timeout(HELLO, from.message()).await;
        let first =
            first.map_err(|_| Status::deadline_exceeded("timed out waiting for the first message"))??;
        let number = first.map_or(0, |message| message.request);
        let (to, out) = mpsc::channel(4);
        if !self.exec_sessions.arrived(&host, number, ExecStreams { from, to }) {
            return Err(Status::not_found("no client is waiting for this command any more"));
        }
        Ok(Response::new(Box::pin(ReceiverStream::new(out).map(Ok))))
    }

    async fn tunnel(&self, request: Request<Streaming<TunnelFrame>>) -> Result<Response<Frames>, Status> {
        let host = host_of(&request)?;
        let mut from = request.into_inner();
        let first = tokio::time::timeout(HELLO, from.message()).await;
        let first =
            first.map_err(|_| Status::deadline_exceeded("timed out waiting for the first message"))??;
        let (to, out) = mpsc::channel(muster_runtime::tunnel::QUEUE);
        if !self.tunnels.arrived(
            &host,
            first.map_or(0, |message| message.request),
            TunnelStreams { from, to },
        ) {
            return Err(Status::not_found("no client is waiting for this tunnel any more"));
        }
        Ok(Response::new(Box::pin(ReceiverStream::new(out).map(Ok))))
    }

    async fn image_state(
        &self,
        request: Request<ImageStateRequest>,
    ) -> Result<Response<ImageStateReply>, Status> {
        let host = host_of(&request)?;
        let ImageStateRequest { sha256, state, text } = request.into_inner();
        let state: PushState = state.parse().map_err(Status::invalid_argument)?;
        let text: String = text.chars().take(TEXT_LEN_MAX).collect();
        self.pushes.record_state(&host, &sha256, state, &text, self.clock.monotonic());
        Ok(Response::new(ImageStateReply {}))
    }
}

fn host_of<T>(request: &Request<T>) -> Result<HostId, Status> {
    let identity = access::identity(request)?;
    HostId::new(identity.id.as_str()).map_err(|error| Status::permission_denied(error.to_string()))
}

fn address_of<T>(request: &Request<T>) -> Result<IpAddr, Status> {
    let peer = request.extensions().get::<Peer>();
    let peer = peer.ok_or_else(|| Status::internal("connection without peer information"))?;
    Ok(peer.address.ip().to_canonical())
}

async fn first(incoming: &mut Streaming<FromAgent>) -> Result<AgentHello, Status> {
    let message = tokio::time::timeout(HELLO, incoming.message()).await;
    match message.map_err(|_| Status::deadline_exceeded("timed out waiting for Hello"))?? {
        Some(FromAgent { message: Some(from_agent::Message::Hello(hello)) }) => Ok(hello),
        _ => Err(Status::invalid_argument("the first message of a session must be Hello")),
    }
}

impl AgentSessions {
    fn elsewhere(&self) -> Out {
        let leader = group::leader_endpoint(&self.consensus).unwrap_or_default();
        let message = to_agent::Message::NotLeader(NotLeader { leader });
        Box::pin(tokio_stream::once(Ok(ToAgent { message: Some(message) })))
    }
}

/// Reads one session to its end.
struct Reader {
    host: HostId,
    number: u64,
    sessions: Sessions,
    clock: SharedClock,
    consensus: Consensus,
    replica: Replica,
    to: mpsc::Sender<ToAgent>,
}

/// The heartbeat's CA fingerprint; empty if it has the wrong length.
fn ca_of(beat: &Beat) -> String {
    if beat.ca.len() == MARK_LEN { beat.ca.clone() } else { String::new() }
}

impl Reader {
    async fn run(self, mut incoming: Streaming<FromAgent>) -> Result<(), Status> {
        // Any end of the stream is a disconnect. Keepalives and the connection sweep bound the time to notice it.
        while let Ok(Some(FromAgent { message: Some(message) })) = incoming.message().await {
            if !self.take(message).await {
                break;
            }
        }
        self.sessions.end(&self.host, self.number);
        Ok(())
    }

    /// Handles one message. Returns `false` if the session has ended.
    async fn take(&self, message: from_agent::Message) -> bool {
        match message {
            from_agent::Message::Hello(_) => false,
            from_agent::Message::Beat(beat) => {
                let known = self.sessions.beat(&self.host, self.number, self.clock.monotonic(), ca_of(&beat));
                self.sessions.vitals(&self.host, self.number, &beat);
                self.sessions.silences(&self.host, self.number, &beat.silent_ms);
                let state = self.replica.state();
                let ack = to_agent::Message::Ack(Ack {
                    disk_stamps: self.sessions.stamps(&state, &self.host, &beat),
                    clock_ms: self.clock.now_ms(),
                    ..ack(&self.consensus, &state, &self.host, beat.sequence)
                });
                drop(state);
                known && self.to.send(ToAgent { message: Some(ack) }).await.is_ok()
            }
            from_agent::Message::Report(json) => {
                // Decoding a large report is CPU-bound, and must not block Raft's tasks.
                let read = simulated::in_place(|| report::read(&json, &self.replica.state(), &self.host));
                match read {
                    Ok(report) => self.sessions.report(&self.host, self.number, report),
                    Err(error) => {
                        tracing::warn!(host = %self.host, %error, "cannot decode an agent's report");
                        true
                    }
                }
            }
            from_agent::Message::Log(chunk) => {
                self.sessions.log_chunk(&self.host, chunk);
                true
            }
        }
    }
}
