//! Pending `muster exec` sessions and tunnels that wait for their agent to connect. Not replicated.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use muster_model::ids::HostId;
use muster_proto::agents::{ProgramInput, ProgramOutput, TunnelFrame};
use tokio::sync::{mpsc, oneshot};
use tonic::Streaming;

/// The streams to and from a command that an agent runs.
#[derive(Debug)]
pub struct ExecStreams {
    /// The command's output, then its exit status.
    pub from: Streaming<ProgramOutput>,
    /// The command's input.
    pub to: mpsc::Sender<ProgramInput>,
}

/// The streams to and from the agent's end of a tunnel.
#[derive(Debug)]
pub struct TunnelStreams {
    /// The agent's frames.
    pub from: Streaming<TunnelFrame>,
    /// The operator's frames.
    pub to: mpsc::Sender<TunnelFrame>,
}

/// Pending `muster exec` sessions.
pub type ExecSessions = Callbacks<ExecStreams>;
/// Pending tunnels.
pub type TunnelSessions = Callbacks<TunnelStreams>;

#[derive(Debug)]
struct Table<T> {
    last: u64,
    waited: BTreeMap<u64, (HostId, oneshot::Sender<T>)>,
}

/// Requests for which an agent has yet to call back.
#[derive(Debug)]
pub struct Callbacks<T>(Arc<Mutex<Table<T>>>);

impl<T> Default for Callbacks<T> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Table { last: 0, waited: BTreeMap::new() })))
    }
}

impl<T> Clone for Callbacks<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// A pending callback. Dropping it cancels the registration.
#[derive(Debug)]
pub struct Expected<T> {
    /// The ID that the agent quotes when it calls back.
    pub number: u64,
    /// Receives the agent's streams.
    pub line: oneshot::Receiver<T>,
    callbacks: Callbacks<T>,
}

impl<T> Drop for Expected<T> {
    fn drop(&mut self) {
        self.callbacks.table().waited.remove(&self.number);
    }
}

impl<T> Callbacks<T> {
    fn table(&self) -> MutexGuard<'_, Table<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a callback. Call it before sending the request to the agent.
    #[must_use]
    pub fn expect(&self, host: &HostId) -> Expected<T> {
        let (to, line) = oneshot::channel();
        let mut table = self.table();
        table.last += 1;
        let number = table.last;
        table.waited.insert(number, (host.clone(), to));
        Expected { number, line, callbacks: self.clone() }
    }

    /// Delivers an agent's callback. Returns `false` if none with this ID is expected from this host.
    #[must_use]
    pub fn arrived(&self, host: &HostId, number: u64, line: T) -> bool {
        let mut table = self.table();
        let expected = table.waited.get(&number).is_some_and(|(of, _)| of == host);
        let waits = expected.then(|| table.waited.remove(&number)).flatten();
        waits.is_some_and(|(_, to)| to.send(line).is_ok())
    }
}
