//! The gRPC stream to the leader. Sends heartbeats, reports and logs; receives plans, secrets and requests.
//! Any error closes the stream, and the agent reconnects without limit.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use muster_model::ids::{HostId, Name};
use muster_model::link::Links;
use muster_model::observed::{Impairment, Report};
use muster_model::time::Timestamp;
use muster_proto::agents::agents_client::AgentsClient;
use muster_proto::agents::{AgentHello, Beat, FromAgent, LogChunk, ToAgent, from_agent, to_agent};
use muster_proto::identity::identity_client::IdentityClient;
use muster_proto::{PROTOCOL_MAX, PROTOCOL_MIN};
use muster_runtime::backoff::Backoff;
use muster_runtime::simulated;
use muster_runtime::tasks::{OnError, TaskGroup};
use muster_runtime::{dial, rpc};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Streaming};

use crate::control::changed_host;
use crate::control::exec::ExecSessions;
use crate::control::inbox::Inbox;
use crate::control::logs::Readers;
use crate::control::silent_coordinators::{SilentHosts, is_worth_trying};
use crate::control::tunnel::Tunnels;
use crate::decide::down_hosts::DownHost;
use crate::images::queries::Queries;
use crate::shared::Shared;
use crate::shared::handshake::hello;
use crate::state::identity_dir::Link;

/// The heartbeat interval, unless the coordinator sets another.
const HEARTBEAT: Duration = Duration::from_millis(500);
/// Changes within this time share one report.
const COALESCE: Duration = Duration::from_millis(100);
/// The same while a host is down: a failover may be waiting for the report.
const COALESCE_IN_OUTAGE: Duration = Duration::from_millis(10);
/// A report goes out at least this often.
const REPORT: Duration = Duration::from_secs(10);
/// The session ends after this long without a message; the coordinator acknowledges every heartbeat. It is shorter than the
/// timeout that marks a host as down, so a silently broken connection does not cost a healthy host its members.
const SILENCE: Duration = Duration::from_secs(2);
/// The same if the coordinator's host has also stopped responding to ping.
const SILENCE_OF_LOST: Duration = Duration::from_secs(1);
/// The same if messages arrive but no heartbeat is acknowledged: outgoing packets may be getting lost.
const UNANSWERED: Duration = Duration::from_secs(3);
/// Delays between connection attempts, before jitter.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// The retry delay once every attempt has been denied for `REFUSED_FOR`, which means that the host was removed or revoked. A
/// shorter series can come from a coordinator that does not know the host yet.
const RETRY_WHEN_DENIED: Duration = Duration::from_secs(60);
const REFUSED_FOR: Duration = Duration::from_secs(600);

/// A session of this age shows that this machine is not a duplicate. A clone can hold one briefly, until a new leader has
/// seen both machines.
const UNDISPUTED: Duration = Duration::from_secs(10);

/// Maximum number of distinct errors logged between two sessions.
const LOGGED_MAX: usize = 16;

/// Maximum number of addresses read from one list of an acknowledgement.
const DOWN_ADDRESSES_MAX: usize = 1_000;

/// How a session ended.
enum End {
    /// The coordinator is not the leader. Holds the leader's address, which is empty if unknown.
    NotLeader(String),
    /// An established session was interrupted.
    Broke(String),
    /// No session could be established.
    Failed(String),
    /// The coordinator denied this host access.
    Denied(String),
}

/// Runs sessions until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, link: Arc<Link>, group: TaskGroup) -> Result<(), Infallible> {
    let inbox = Inbox::start(&shared, &link, &group);
    sessions(&shared, &link, &inbox, &group.token()).await;
    Ok(())
}

async fn sessions(shared: &Arc<Shared>, link: &Arc<Link>, inbox: &Inbox, over: &CancellationToken) {
    let (mut backoff, mut logged) = (RETRY, BTreeSet::new());
    let mut refused: Option<Instant> = None;
    loop {
        over.run_until_cancelled(shared.until_silent(false)).await;
        let local = TaskGroup::new();
        let end = over.run_until_cancelled(session(shared, link, inbox, &local)).await;
        // Also at shutdown: this terminates the operators' exec sessions.
        local.drain(Duration::from_secs(1)).await.ok();
        let Some(end) = end else { return };
        refused = matches!(end, End::Denied(_)).then(|| refused.unwrap_or_else(Instant::now));
        let mut redirect = None;
        match end {
            End::NotLeader(leader) if !leader.is_empty() => {
                tracing::debug!(leader, "redirected to the leader");
                let worth = over.run_until_cancelled(is_worth_trying(shared, link, &leader)).await;
                redirect = (worth == Some(true)).then_some(leader);
            }
            End::NotLeader(_) => try_next(link),
            End::Broke(why) => {
                tracing::info!(why, "session ended");
                backoff.reset();
                logged.clear();
            }
            End::Failed(why) | End::Denied(why) => {
                // Each error is logged once. This line tells the operator if the host must join again.
                if logged.len() < LOGGED_MAX && logged.insert(why.clone()) {
                    tracing::warn!(why, "cannot connect to the leader; retrying");
                }
                try_next(link);
            }
        }
        let silent = SilentHosts::of(shared);
        silent.try_last(&link.endpoints);
        if let Some(leader) = redirect {
            link.endpoints.try_first(&leader);
        }
        // The next leader needs this host's report to declare the last one's host lost.
        if silent.just_lost_any(&link.endpoints) {
            backoff.reset();
        }
        let is_denied = refused.is_some_and(|since| since.elapsed() >= REFUSED_FOR);
        let delay = backoff.next_delay();
        let pause = jittered(if is_denied { RETRY_WHEN_DENIED } else { delay });
        over.run_until_cancelled(tokio::time::sleep(pause)).await;
    }
}

/// Moves the first endpoint to the end of the list.
fn try_next(link: &Link) {
    let mut list = Vec::clone(&link.endpoints.list());
    if !list.is_empty() {
        list.rotate_left(1);
        link.endpoints.replace(list);
    }
}

/// A random duration between half of `span` and all of it.
fn jittered(span: Duration) -> Duration {
    let mut byte = [0_u8; 1];
    match simulated::world() {
        Some(world) => byte[0] = world.random().to_le_bytes()[0],
        // Without a random source, use the full span.
        None if getrandom::fill(&mut byte).is_err() => byte[0] = u8::MAX,
        None => {}
    }
    span / 2 + span / 2 * u32::from(byte[0]) / u32::from(u8::MAX)
}

async fn session(shared: &Arc<Shared>, link: &Arc<Link>, inbox: &Inbox, local: &TaskGroup) -> End {
    let opened = open(shared, link).await;
    let (mut inbound, out, beat) = match opened {
        Ok(opened) => opened,
        Err(end) => return end,
    };
    tracing::info!("connected to the leader");
    let (log_out, log_in) = mpsc::channel(4);
    let sending = Outbound { shared: Arc::clone(shared), link: Arc::clone(link), out, logs: log_in, beat };
    let ended = local.token();
    let until = ended.clone();
    // Without cancellation, the sender would end only at its next heartbeat and delay the next session.
    local.spawn("beats", OnError::Shutdown, async move {
        until.run_until_cancelled(sending.run()).await.unwrap_or(Ok(()))
    });
    let queries = Queries {
        shared: Arc::clone(shared),
        link: Arc::clone(link),
        group: local.clone(),
        out: log_out.clone(),
    };
    let mut readers = Readers::new(Arc::clone(shared), local.clone(), log_out);
    let programs = ExecSessions::new(Arc::clone(shared), Arc::clone(link), local.clone());
    let tunnels = Tunnels::new(Arc::clone(shared), Arc::clone(link), local.clone());
    let began = Instant::now();
    let (mut answered, mut heard) = (began, began);
    // Connecting moves the endpoints that failed to the end.
    let coordinator = link.endpoints.list().first().cloned().unwrap_or_default();
    loop {
        let until = (heard + SILENCE).min(answered + UNANSWERED);
        let received = tokio::select! {
            received = tokio::time::timeout_at(until, inbound.message()) => received,
            () = until_lost(shared, &coordinator, heard) => return End::Broke("the leader's host is unreachable".to_owned()),
            () = ended.cancelled() => return End::Broke("the outgoing stream is closed".to_owned()),
            () = shared.until_silent(true) => return End::Broke("a drill suspended this host's heartbeats".to_owned()),
        };
        let message = match received {
            Ok(Ok(Some(message))) => message,
            Ok(Ok(None)) => return End::Broke("the coordinator closed the session".to_owned()),
            Ok(Err(status)) => return End::Broke(status.message().to_owned()),
            Err(_) if answered.elapsed() >= UNANSWERED => {
                return End::Broke(format!("no heartbeat was acknowledged for {UNANSWERED:?}"));
            }
            Err(_) => return End::Broke(format!("no message from the coordinator for {SILENCE:?}")),
        };
        match message.message {
            Some(to_agent::Message::Ack(ack)) => {
                if ack.sequence > 0 {
                    answered = Instant::now();
                    shared.acknowledged();
                    changed_host::compare(shared, &ack);
                }
                if began.elapsed() >= UNDISPUTED {
                    shared.set_duplicate(false);
                }
                if ack.preparing_shutdown {
                    shared.shutdown_progress.notify_one();
                }
                shared.images.set_quiet(ack.quiet);
                shared.images.set_needed(ack.images);
                shared.images.set_protected(ack.protected_images);
                link.set_leader_ca(&ack.ca);
                let fenced =
                    ack.fenced.iter().take(DOWN_ADDRESSES_MAX).filter_map(|address| address.parse().ok());
                shared.set_down_hosts(ack.down.iter().filter_map(down_host).collect(), fenced.collect());
                inbox.put(|pending| pending.coordinators = Some(ack.coordinators));
            }
            Some(to_agent::Message::Plan(update)) => inbox.put(|pending| pending.plan = Some(update)),
            Some(to_agent::Message::Log(request)) => readers.handle(&request),
            Some(to_agent::Message::Program(request)) => programs.begin(request),
            Some(to_agent::Message::Tunnel(request)) => tunnels.begin(request),
            Some(to_agent::Message::Image(offer)) => shared.images.offer(offer),
            Some(to_agent::Message::ImageRequest(request)) => queries.handle(request),
            Some(to_agent::Message::Traces(parents)) => shared.traces.tell(&parents),
            Some(to_agent::Message::Keepsake(keepsake)) => {
                inbox.put(|pending| pending.keepsake = Some(keepsake));
            }
            Some(to_agent::Message::NotLeader(hint)) => return End::NotLeader(hint.leader),
            Some(to_agent::Message::Welcome(_)) | None => {}
        }
        heard = Instant::now();
    }
}

/// Waits until the coordinator has been silent since `heard`, and its host does not respond to ping either.
async fn until_lost(shared: &Shared, coordinator: &str, heard: Instant) {
    tokio::time::sleep_until(heard + SILENCE_OF_LOST).await;
    let mut silences = shared.peers.silences.subscribe();
    while !SilentHosts::of(shared).just_lost(coordinator) {
        // The sender is a part of `shared`, so this cannot fail.
        silences.changed().await.ok();
    }
}

type Opened = (Streaming<ToAgent>, mpsc::Sender<FromAgent>, Duration);

async fn open(shared: &Shared, link: &Link) -> Result<Opened, End> {
    let failed = |status: tonic::Status| match dial::unreachable(&status) {
        Some(unreachable) => End::Failed(unreachable.to_string()),
        None if status.code() == Code::PermissionDenied => End::Denied(status.message().to_owned()),
        None => End::Failed(status.message().to_owned()),
    };
    let tls = link.tls.client_config().map_err(|error| End::Failed(error.to_string()))?;
    let channel = dial::channel(Arc::clone(&link.endpoints), tls);
    let mut identity = IdentityClient::new(channel.clone());
    rpc::within(rpc::CALL, identity.hello(hello())).await.map_err(failed)?;
    let mut client = AgentsClient::new(channel)
        .max_decoding_message_size(rpc::MESSAGE_MAX)
        .max_encoding_message_size(rpc::MESSAGE_MAX);
    let (out, outbound) = mpsc::channel(4);
    out.try_send(envelope(from_agent::Message::Hello(agent_hello(shared, link)))).ok();
    let call = client.session(ReceiverStream::new(outbound));
    let answer = rpc::within(rpc::CALL, call).await;
    if answer.as_ref().is_err_and(|status| status.code() == Code::AlreadyExists) {
        shared.set_duplicate(true);
    }
    let mut inbound = answer.map_err(failed)?.into_inner();
    let first = rpc::within(rpc::CALL, inbound.message()).await.map_err(failed)?;
    match first.and_then(|message| message.message) {
        Some(to_agent::Message::Welcome(welcome)) => {
            let asked = Duration::from_millis(u64::from(welcome.beat_every_ms));
            let beat = if asked.is_zero() { HEARTBEAT } else { asked.clamp(HEARTBEAT / 10, HEARTBEAT * 4) };
            Ok((inbound, out, beat))
        }
        Some(to_agent::Message::NotLeader(hint)) => Err(End::NotLeader(hint.leader)),
        _ => Err(End::Failed("the coordinator did not complete the session handshake".to_owned())),
    }
}

fn agent_hello(shared: &Shared, link: &Link) -> AgentHello {
    let generation = shared.generation();
    let features = shared.state().facts.features.clone();
    AgentHello {
        protocol_min: PROTOCOL_MIN,
        protocol_max: PROTOCOL_MAX,
        features,
        boot: shared.boot.0.clone(),
        incarnation: generation.incarnation,
        plan_counter: generation.counter,
        adopted: link.dir.record().is_ok_and(|record| record.adopted),
    }
}

const fn envelope(message: from_agent::Message) -> FromAgent {
    FromAgent { message: Some(message) }
}

/// Parses a down host. An invalid entry is skipped, so no connection to that host is reset.
fn down_host(entry: &muster_proto::agents::DownHost) -> Option<DownHost> {
    let addresses = entry.addresses.iter().take(DOWN_ADDRESSES_MAX).map(|address| address.parse());
    Some(DownHost {
        host: HostId::new(entry.host.as_str()).ok()?,
        name: Name::new(entry.name.as_str()).ok()?,
        addresses: addresses.collect::<Result<_, _>>().ok()?,
        impaired: entry.impaired,
    })
}

/// The sending half of a session. Heartbeats have priority over reports, and reports over logs.
struct Outbound {
    shared: Arc<Shared>,
    link: Arc<Link>,
    out: mpsc::Sender<FromAgent>,
    logs: mpsc::Receiver<LogChunk>,
    beat: Duration,
}

impl Outbound {
    async fn run(mut self) -> Result<(), String> {
        let mut beats = tokio::time::interval(self.beat);
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut silences = self.shared.peers.silences.subscribe();
        let mut sequence = 0;
        // The last report, in its comparable form.
        let mut sent: Option<Report> = None;
        let mut sent_at = Instant::now();
        let mut due = sent_at;
        let mut before_fault = None;
        loop {
            let message = tokio::select! {
                biased;
                _ = beats.tick() => {
                    sequence += 1;
                    Some(self.beat(sequence))
                }
                Ok(()) = silences.changed() => {
                    sequence += 1;
                    Some(self.beat(sequence))
                }
                () = self.shared.disk_changed.notified() => {
                    sequence += 1;
                    Some(self.beat(sequence))
                }
                () = tokio::time::sleep_until(due) => {
                    let mut report = self.shared.report();
                    // A host that loses power does not report that its members stopped, so a drill must not either.
                    if !self.shared.emulates_power_loss() {
                        before_fault = Some(report.members.clone());
                    } else if let Some(members) = &before_fault {
                        report.members.clone_from(members);
                    }
                    due = Instant::now() + REPORT;
                    let stable = comparable(&report);
                    if sent.as_ref() != Some(&stable) || sent_at.elapsed() + COALESCE >= REPORT {
                        sent_at = Instant::now();
                        let text = serde_json::to_vec(&report).map_err(|error| error.to_string())?;
                        sent = Some(stable);
                        Some(from_agent::Message::Report(text.into()))
                    } else {
                        due = sent_at + REPORT;
                        None
                    }
                }
                () = self.shared.changed.notified() => {
                    let outage = self.shared.resets().any_down(self.shared.clock.now());
                    let coalesce = if outage { COALESCE_IN_OUTAGE } else { COALESCE };
                    due = due.min((sent_at + coalesce).max(Instant::now() + coalesce / 10));
                    None
                }
                Some(chunk) = self.logs.recv() => Some(from_agent::Message::Log(chunk)),
            };
            if let Some(message) = message {
                self.out.send(envelope(message)).await.map_err(|_| "the stream is closed".to_owned())?;
            }
        }
    }

    fn beat(&self, sequence: u64) -> from_agent::Message {
        let generation = self.shared.generation();
        let silences = self.shared.peers.silences.borrow();
        let silent_ms = silences.iter().map(|(host, silence)| (host.to_string(), silence.0)).collect();
        drop(silences);
        let state = self.shared.state();
        let loss_percent =
            state.packet_loss.iter().map(|(host, percent)| (host.to_string(), *percent)).collect();
        let (disk, awaited) = (state.disk.fault(), state.awaited.iter().map(ToString::to_string).collect());
        let counts = state.host.disk.counts(&self.shared.host);
        drop(state);
        from_agent::Message::Beat(Beat {
            disk_stamps: counts.into_iter().map(|(host, count)| (host.to_string(), count)).collect(),
            sequence,
            incarnation: generation.incarnation,
            plan_counter: generation.counter,
            ca: self.link.tls.credentials().map(|own| own.ca().to_owned()).unwrap_or_default(),
            silent_ms,
            loss_percent,
            awaited,
            disk_fault_ms: disk.map_or(0, |(_, lasted)| lasted.0),
            disk_failing: disk.is_some_and(|(cause, _)| cause == Impairment::DiskFailing),
        })
    }
}

/// The report without timestamps and durations, for detecting changes.
fn comparable(report: &Report) -> Report {
    let mut report = report.clone();
    for probe in report.members.iter_mut().flat_map(|member| &mut member.probes) {
        probe.at = Timestamp::default();
        probe.took_ms = 0;
    }
    report.copies.clock = Timestamp::default();
    report.links = report.links.as_ref().map(Links::without_times);
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_spread_over_its_upper_half() {
        for _ in 0..100 {
            let wait = jittered(Duration::from_secs(1));
            assert!((Duration::from_millis(500)..=Duration::from_secs(1)).contains(&wait));
        }
    }
}
