//! The agents connected to this leader: their last reports and their outgoing queues. Not replicated.

mod clones;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use muster_core::observe::disk_stamps::DiskStamps;
use muster_core::observe::symptom::Vitals;
use muster_core::state::State;
use muster_model::ids::{BootId, Generation, HostId};
use muster_model::observed::{Condition, Impairment, Report};
use muster_model::time::Millis;
use muster_proto::agents::{Beat, LogChunk, LogRequest, NotLeader, ToAgent, to_agent};
use tokio::sync::{Notify, mpsc, watch};

pub use clones::AgentRun;
use clones::Clones;

/// Messages queued for a slow agent before its session is closed.
const QUEUE: usize = 64;
/// Bytes of log output buffered for a slow reader: the largest backlog that an agent sends, plus the overhead per chunk.
const WAITING_MAX: usize = 12 << 20;
const CHUNK_COST: usize = 256;
/// Silent hosts that are read from one heartbeat: as many as a platform can have.
const SILENT_MAX: usize = 256;

/// One agent's session.
#[derive(Debug)]
struct Session {
    number: u64,
    run: AgentRun,
    to: mpsc::Sender<ToAgent>,
    beat: Duration,
    /// The hosts that do not respond to its pings; absent before its first heartbeat.
    silent: Option<BTreeMap<HostId, Millis>>,
    vitals: Vitals,
    /// The newest plan sent in this session.
    sent: Generation,
    report: Option<Arc<Report>>,
    /// Fingerprint of the CA bundle that the agent uses.
    ca: String,
    /// The features that it announced.
    features: Arc<[String]>,
    /// The feature for lack of which its newest plan is withheld.
    lacks: Option<&'static str>,
}

#[derive(Debug, Default)]
struct Tables {
    next: u64,
    open: bool,
    by_host: BTreeMap<HostId, Session>,
    /// Clone detection for each host that has sent a heartbeat. It outlives the host's sessions.
    clones: BTreeMap<HostId, Clones>,
    logs: BTreeMap<u64, LogReader>,
    stamps: DiskStamps,
}

impl Tables {
    /// Closes a host's log streams when its session ends, so that readers do not wait forever.
    fn end_readers(&mut self, host: &HostId) {
        self.logs.retain(|_, reader| reader.host != *host);
    }

    /// The address of another machine with this host's key, if that machine keeps the session.
    fn kept_by(&mut self, host: &HostId, run: &AgentRun, now: Duration) -> Option<IpAddr> {
        let (session, clones) = (self.by_host.get(host)?, self.clones.get_mut(host)?);
        clones.should_reject(run, &session.run, session.beat, now).then_some(session.run.address)
    }

    /// The agent's last report, plus the conditions that only the leader knows: a cloned key, or a withheld plan.
    fn report(&self, host: &HostId, session: &Session) -> Option<Arc<Report>> {
        let mut report = session.report.clone()?;
        if let Some(notice) = self.clones.get(host).and_then(|clones| clones.notice(session.run.address)) {
            Arc::make_mut(&mut report).conditions.push(notice);
        }
        if let Some(feature) = session.lacks {
            let text = format!(
                "changes to this host are on hold: its agent lacks the feature `{feature}`; run `muster \
                 upgrade`"
            );
            Arc::make_mut(&mut report).conditions.push(Condition { code: "agent-too-old".to_owned(), text });
        }
        Some(report)
    }
}

/// Why a session is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoSession {
    #[error("this coordinator is not the leader")]
    NotLeader,
    /// Another machine with the host's key, at this address, has the session.
    #[error(
        "the machine at {0} has the same key and is already connected as this host. If this machine is a \
         clone of it, run `muster-agent uninstall --yes --force` here, then `muster-agent join` with a new \
         token and a different `--name`"
    )]
    Cloned(IpAddr),
}

/// A client that reads a member's log.
#[derive(Debug)]
struct LogReader {
    host: HostId,
    to: mpsc::Sender<LogChunk>,
    /// Sizes of the queued chunks, oldest first. `bytes` is their sum.
    waiting: VecDeque<usize>,
    bytes: usize,
}

impl LogReader {
    /// Queues a chunk; returns `false` if the reader is gone or too slow. Never blocks, because the caller also handles
    /// heartbeats.
    fn take(&mut self, chunk: LogChunk) -> bool {
        let left = self.to.max_capacity() - self.to.capacity();
        let read = self.waiting.len().saturating_sub(left);
        self.bytes -= self.waiting.drain(..read).sum::<usize>();
        let size = CHUNK_COST + chunk.data.len() + chunk.error.len();
        self.waiting.push_back(size);
        self.bytes += size;
        self.bytes <= WAITING_MAX && self.to.try_send(chunk).is_ok()
    }
}

/// All sessions of the leader.
#[derive(Debug, Clone)]
pub struct Sessions {
    tables: Arc<Mutex<Tables>>,
    changed: watch::Sender<u64>,
    silence_changed: Arc<Notify>,
}

/// The last heartbeat of a session.
#[derive(Debug)]
pub struct Heartbeat {
    /// Identifies the agent process.
    pub boot: BootId,
    /// When it arrived, or else when the session started, by the monotonic clock.
    pub at: Duration,
    /// The hosts that do not respond to the agent's pings; absent before the first heartbeat.
    pub silent: Option<BTreeMap<HostId, Millis>>,
    /// The state of its disk and links.
    pub vitals: Vitals,
}

/// A session as the leader's duties see it.
#[derive(Debug, Clone)]
pub struct SessionView {
    /// Unique among this coordinator's sessions.
    pub number: u64,
    /// Identifies the agent process.
    pub boot: BootId,
    /// The monotonic time of the last heartbeat.
    pub beat: Duration,
    /// The newest plan sent in this session.
    pub sent: Generation,
    /// The agent's last report.
    pub report: Option<Arc<Report>>,
    /// Fingerprint of the CA bundle that the agent trusts and has a certificate from.
    pub ca: String,
    /// The features that it announced.
    pub features: Arc<[String]>,
}

impl Default for Sessions {
    fn default() -> Self {
        Self { tables: Arc::default(), changed: watch::Sender::new(0), silence_changed: Arc::default() }
    }
}

impl Sessions {
    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn touch(&self) {
        self.changed.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// Wakes whenever a session begins, ends or reports.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Starts accepting sessions, once this node is the leader.
    pub fn open(&self) {
        self.tables().open = true;
    }

    /// Stops accepting sessions, and ends each with a redirect to the new leader.
    pub fn close(&self, leader: Option<String>) {
        let mut tables = self.tables();
        tables.open = false;
        for session in std::mem::take(&mut tables.by_host).into_values() {
            let message =
                to_agent::Message::NotLeader(NotLeader { leader: leader.clone().unwrap_or_default() });
            // The session ends even if its queue is full.
            drop(session.to.try_send(ToAgent { message: Some(message) }));
        }
        tables.clones.clear();
        tables.logs.clear();
        tables.stamps = DiskStamps::default();
        drop(tables);
        self.touch();
    }

    /// Starts a session, replacing the host's previous one.
    ///
    /// # Errors
    /// This node is not the leader, or another machine with the same key keeps the session.
    pub fn begin(
        &self,
        host: &HostId,
        run: AgentRun,
        now: Duration,
    ) -> Result<(u64, mpsc::Receiver<ToAgent>), NoSession> {
        let mut tables = self.tables();
        if !tables.open {
            return Err(NoSession::NotLeader);
        }
        if let Some(other) = tables.kept_by(host, &run, now) {
            return Err(NoSession::Cloned(other));
        }
        tables.next += 1;
        let number = tables.next;
        let (to, from) = mpsc::channel(QUEUE);
        let session = Session {
            number,
            run,
            to,
            beat: now,
            silent: None,
            vitals: Vitals::default(),
            sent: Generation::default(),
            report: None,
            ca: String::new(),
            features: Arc::default(),
            lacks: None,
        };
        if tables.by_host.insert(host.clone(), session).is_some() {
            tables.end_readers(host);
        }
        drop(tables);
        self.touch();
        Ok((number, from))
    }

    /// Ends a session, unless a newer one took its place.
    pub fn end(&self, host: &HostId, number: u64) {
        let mut tables = self.tables();
        if tables.by_host.get(host).is_some_and(|session| session.number == number) {
            tables.by_host.remove(host);
            tables.end_readers(host);
        }
        drop(tables);
        self.touch();
    }

    fn with<T>(&self, host: &HostId, number: u64, act: impl FnOnce(&mut Session) -> T) -> Option<T> {
        let mut tables = self.tables();
        tables.by_host.get_mut(host).filter(|session| session.number == number).map(act)
    }

    /// Records a heartbeat and the agent's CA fingerprint. Returns `false` if the session has ended.
    #[must_use]
    pub fn beat(&self, host: &HostId, number: u64, now: Duration, ca: String) -> bool {
        let mut tables = self.tables();
        let Tables { by_host, clones, .. } = &mut *tables;
        let session = by_host.get_mut(host).filter(|session| session.number == number);
        let Some(session) = session else { return false };
        (session.beat, session.ca) = (now, ca);
        clones.entry(host.clone()).or_default().beat(&session.run, now);
        true
    }

    /// Records what a heartbeat reports about the host's disk and links. Invalid ids are ignored.
    pub fn vitals(&self, host: &HostId, number: u64, beat: &Beat) {
        let read = |(id, percent): (&String, &u32)| Some((HostId::new(id.as_str()).ok()?, *percent));
        let cause = if beat.disk_failing { Impairment::DiskFailing } else { Impairment::DiskStalled };
        let vitals = Vitals {
            disk: (beat.disk_fault_ms > 0).then_some((cause, Millis(beat.disk_fault_ms))),
            loss_percent: beat.loss_percent.iter().take(SILENT_MAX).filter_map(read).collect(),
            awaited: beat
                .awaited
                .iter()
                .take(SILENT_MAX)
                .filter_map(|id| HostId::new(id.as_str()).ok())
                .collect(),
        };
        self.with(host, number, |session| session.vitals = vitals);
    }

    /// Records the disk stamps of a heartbeat, and returns those for its acknowledgement.
    #[must_use]
    pub fn stamps(&self, state: &State, host: &HostId, beat: &Beat) -> HashMap<String, u64> {
        let known =
            self.tables().stamps.exchange(state, host, |id| beat.disk_stamps.get(id.as_str()).copied());
        known.into_iter().map(|(id, count)| (id.to_string(), count)).collect()
    }

    /// Records the silent hosts of a heartbeat. Invalid ids are ignored.
    pub fn silences(&self, host: &HostId, number: u64, silent_ms: &HashMap<String, u64>) {
        let read = |(id, ms): (&String, &u64)| Some((HostId::new(id.as_str()).ok()?, Millis(*ms)));
        let silent: BTreeMap<HostId, Millis> = silent_ms.iter().take(SILENT_MAX).filter_map(read).collect();
        let changed = self.with(host, number, |session| {
            let before = session.silent.take().unwrap_or_default();
            before != *session.silent.insert(silent)
        });
        if changed == Some(true) {
            self.silence_changed.notify_one();
        }
    }

    /// Waits until an agent reports other silences than before. For one waiter.
    pub async fn silence_changed(&self) {
        self.silence_changed.notified().await;
    }

    /// The last heartbeat of each session.
    #[must_use]
    pub fn heartbeats(&self) -> BTreeMap<HostId, Heartbeat> {
        let last = |session: &Session| Heartbeat {
            boot: session.run.boot.clone(),
            at: session.beat,
            silent: session.silent.clone(),
            vitals: session.vitals.clone(),
        };
        self.tables().by_host.iter().map(|(host, session)| (host.clone(), last(session))).collect()
    }

    /// Records a report. Returns `false` if the session has ended.
    #[must_use]
    pub fn report(&self, host: &HostId, number: u64, report: Report) -> bool {
        let known = self.with(host, number, |session| session.report = Some(Arc::new(report))).is_some();
        if known {
            self.touch();
        }
        known
    }

    /// Queues a message for a host's agent. Returns `false` if there is no session, or if the queue is full, which ends it.
    #[must_use]
    pub fn send(&self, host: &HostId, message: to_agent::Message) -> bool {
        let mut tables = self.tables();
        let Some(session) = tables.by_host.get(host) else { return false };
        if session.to.try_send(ToAgent { message: Some(message) }).is_ok() {
            return true;
        }
        tables.by_host.remove(host);
        tables.end_readers(host);
        drop(tables);
        self.touch();
        false
    }

    /// Records the plan sent in session `number`. A newer session may not have received it, and is left unchanged.
    pub fn sent(&self, host: &HostId, number: u64, generation: Generation) {
        self.with(host, number, |session| session.sent = generation);
    }

    /// Records the features of a session's agent.
    pub fn announce(&self, host: &HostId, number: u64, features: Vec<String>) {
        self.with(host, number, |session| session.features = features.into());
    }

    /// Records for lack of which feature a session's plan is withheld, if it is.
    pub fn withhold(&self, host: &HostId, number: u64, feature: Option<&'static str>) {
        self.with(host, number, |session| session.lacks = feature);
    }

    /// A snapshot of all sessions.
    #[must_use]
    pub fn views(&self) -> BTreeMap<HostId, SessionView> {
        let tables = self.tables();
        let view = |host: &HostId, session: &Session| SessionView {
            number: session.number,
            boot: session.run.boot.clone(),
            beat: session.beat,
            sent: session.sent,
            report: tables.report(host, session),
            ca: session.ca.clone(),
            features: Arc::clone(&session.features),
        };
        tables.by_host.iter().map(|(host, session)| (host.clone(), view(host, session))).collect()
    }

    /// Requests a member's log from a host's agent; `None` if it is not connected.
    #[must_use]
    pub fn logs(&self, host: &HostId, request: LogRequest) -> Option<(u64, mpsc::Receiver<LogChunk>)> {
        self.request(host, |number| to_agent::Message::Log(LogRequest { request: number, ..request }))
    }

    /// Sends a numbered request to which the agent responds in chunks; `None` if it is not connected.
    #[must_use]
    pub fn request(
        &self,
        host: &HostId,
        message: impl FnOnce(u64) -> to_agent::Message,
    ) -> Option<(u64, mpsc::Receiver<LogChunk>)> {
        let (to, from) = mpsc::channel(WAITING_MAX / CHUNK_COST);
        let number = {
            let mut tables = self.tables();
            tables.next += 1;
            let number = tables.next;
            let reader = LogReader { host: host.clone(), to, waiting: VecDeque::new(), bytes: 0 };
            tables.logs.insert(number, reader);
            number
        };
        if self.send(host, message(number)) {
            return Some((number, from));
        }
        self.tables().logs.remove(&number);
        None
    }

    /// Forwards a chunk to its reader. Cancels the request if the reader is gone or too slow.
    pub fn log_chunk(&self, host: &HostId, chunk: LogChunk) {
        let (number, ended) = (chunk.request, chunk.end);
        let mut tables = self.tables();
        let reader = tables.logs.get_mut(&number).filter(|reader| reader.host == *host);
        let Some(delivered) = reader.map(|reader| reader.take(chunk)) else { return };
        drop(tables);
        if !delivered || ended {
            self.end_logs(number);
        }
    }

    /// Removes a log reader and cancels its request at the agent.
    pub fn end_logs(&self, number: u64) {
        let Some(LogReader { host, .. }) = self.tables().logs.remove(&number) else { return };
        let cancel = LogRequest { request: number, cancel: true, ..LogRequest::default() };
        // Without a session there is nothing to cancel.
        let _ = self.send(&host, to_agent::Message::Log(cancel));
    }
}

/// JSON for a message's body.
#[must_use]
pub fn json<T: serde::Serialize>(value: &T) -> Bytes {
    Bytes::from(serde_json::to_vec(value).expect("plain data always has a JSON form"))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use muster_model::observed::{EngineStatus, HostFacts};
    use muster_model::time::Timestamp;

    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

    fn host() -> HostId {
        HostId::new("0123456789abcdef").unwrap()
    }

    fn run(boot: &str) -> AgentRun {
        AgentRun { boot: BootId(boot.to_owned()), address: ADDRESS, at_registered_address: true }
    }

    /// Starts a session, sends one heartbeat at `second`, and returns the session's number.
    fn speak(sessions: &Sessions, boot: &str, second: u64) -> Result<u64, NoSession> {
        let now = Duration::from_secs(second);
        let (number, _) = sessions.begin(&host(), run(boot), now)?;
        assert!(sessions.beat(&host(), number, now, String::new()));
        Ok(number)
    }

    #[test]
    fn only_a_leader_welcomes_sessions_and_a_newer_one_replaces_the_older() {
        let sessions = Sessions::default();
        let refused = sessions.begin(&host(), run("a"), Duration::ZERO).unwrap_err();
        assert_eq!(refused, NoSession::NotLeader);
        sessions.open();
        let (first, mut from_first) = sessions.begin(&host(), run("a"), Duration::ZERO).unwrap();
        let (second, _from_second) = sessions.begin(&host(), run("a"), Duration::ZERO).unwrap();
        assert!(from_first.try_recv().is_err());
        assert!(!sessions.beat(&host(), first, Duration::ZERO, String::new()));
        sessions.end(&host(), first);
        assert!(sessions.beat(&host(), second, Duration::ZERO, String::new()));
        let plan = Generation { incarnation: 1, counter: 7 };
        sessions.sent(&host(), first, plan);
        assert_eq!(sessions.views()[&host()].sent, Generation::default(), "the newer one did not get it");
        sessions.close(Some("10.0.0.1:7400".to_owned()));
        assert!(!sessions.beat(&host(), second, Duration::ZERO, String::new()));
    }

    #[test]
    fn a_replaced_session_ends_at_its_next_report() {
        let sessions = Sessions::default();
        sessions.open();
        let report = Report {
            copies: Default::default(),
            disk: None,
            boot: BootId("a".to_owned()),
            generation: Generation::default(),
            engine: EngineStatus { answering: true, since: Timestamp(0), version: String::new() },
            facts: HostFacts::default(),
            members: Vec::new(),
            answers: Vec::new(),
            conditions: Vec::new(),
            images: None,
            links: None,
        };
        let (first, _) = sessions.begin(&host(), run("a"), Duration::ZERO).unwrap();
        let (second, _) = sessions.begin(&host(), run("a"), Duration::ZERO).unwrap();
        assert!(!sessions.report(&host(), first, report.clone()));
        assert!(sessions.report(&host(), second, report));
    }

    #[test]
    fn a_session_reports_no_silences_before_its_first_heartbeat_and_only_valid_ones_after() {
        let sessions = Sessions::default();
        sessions.open();
        let (number, _agent) = sessions.begin(&host(), run("a"), Duration::ZERO).unwrap();
        assert_eq!(sessions.heartbeats()[&host()].silent, None);
        let other = HostId::new("fedcba9876543210").unwrap();
        sessions.silences(&host(), number, &[(other.to_string(), 1_200), ("no id".to_owned(), 1)].into());
        assert_eq!(sessions.heartbeats()[&host()].silent, Some([(other, Millis(1_200))].into()));
    }

    #[test]
    fn the_first_of_two_clones_keeps_the_session_while_it_sends_heartbeats() {
        let sessions = Sessions::default();
        sessions.open();
        speak(&sessions, "first", 1).unwrap();
        speak(&sessions, "clone", 2).unwrap();
        let first = speak(&sessions, "first", 3).unwrap();
        assert_eq!(speak(&sessions, "clone", 4), Err(NoSession::Cloned(ADDRESS)));
        assert!(sessions.beat(&host(), first, Duration::from_secs(4), String::new()), "it was not replaced");
        sessions.end(&host(), first);
        speak(&sessions, "clone", 4).expect("nobody else has the session");
    }

    #[test]
    fn a_late_hello_from_an_exited_agent_is_not_a_clone() {
        let sessions = Sessions::default();
        sessions.open();
        speak(&sessions, "before", 1).unwrap();
        speak(&sessions, "after", 2).unwrap();
        let _late = sessions.begin(&host(), run("before"), Duration::from_secs(3)).unwrap();
        speak(&sessions, "after", 3).unwrap();
        speak(&sessions, "another", 3).expect("the agent was started again");
    }

    #[test]
    fn log_streams_end_when_their_session_is_replaced() {
        let sessions = Sessions::default();
        sessions.open();
        let (first, _agent) = sessions.begin(&host(), run("a"), Duration::ZERO).unwrap();
        let (_, mut from) = sessions.logs(&host(), LogRequest::default()).unwrap();
        let _again = sessions.begin(&host(), run("a"), Duration::ZERO).unwrap();
        sessions.end(&host(), first);
        assert_eq!(from.try_recv(), Err(mpsc::error::TryRecvError::Disconnected));
    }

    #[test]
    fn a_log_reader_is_dropped_when_it_exceeds_the_buffer() {
        let sessions = Sessions::default();
        sessions.open();
        let (_, _agent) = sessions.begin(&host(), run("a"), Duration::ZERO).unwrap();
        let (request, mut from) = sessions.logs(&host(), LogRequest::default()).unwrap();
        let other = HostId::new("fedcba9876543210").unwrap();
        let chunk = || LogChunk { request, data: vec![0; 1 << 20].into(), ..LogChunk::default() };
        sessions.log_chunk(&other, chunk());
        for _ in 0..30 {
            sessions.log_chunk(&host(), chunk());
            from.try_recv().expect("whoever keeps up stays");
        }
        (0..20).for_each(|_| sessions.log_chunk(&host(), chunk()));
        let waiting = std::iter::from_fn(|| from.try_recv().ok()).count();
        assert_eq!((waiting, from.try_recv()), (11, Err(mpsc::error::TryRecvError::Disconnected)));
    }
}
