//! Pending `muster exec` sessions and tunnels that wait for their agent to connect. Not replicated.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use muster_model::ids::HostId;
use muster_proto::agents::{ProgramInput, ProgramOutput, TunnelFrame};
use tokio::sync::{mpsc, oneshot};
use tonic::Streaming;

/// The way to a program.
#[derive(Debug)]
pub struct ExecStreams {
    /// Its output, then its end.
    pub from: Streaming<ProgramOutput>,
    /// Its input.
    pub to: mpsc::Sender<ProgramInput>,
}

/// The way to the agent's end of a tunnel.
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

/// All that were asked for and have not called back.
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

/// One of them; forgotten when this is dropped.
#[derive(Debug)]
pub struct Expected<T> {
    /// By which the agent names it.
    pub number: u64,
    /// The way to it.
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

    /// A host's agent is about to be asked for one.
    #[must_use]
    pub fn expect(&self, host: &HostId) -> Expected<T> {
        let (to, line) = oneshot::channel();
        let mut table = self.table();
        table.last += 1;
        let number = table.last;
        table.waited.insert(number, (host.clone(), to));
        Expected { number, line, callbacks: self.clone() }
    }

    /// An agent called. False = nobody waits for this call of this host.
    #[must_use]
    pub fn arrived(&self, host: &HostId, number: u64, line: T) -> bool {
        let mut table = self.table();
        let expected = table.waited.get(&number).is_some_and(|(of, _)| of == host);
        let waits = expected.then(|| table.waited.remove(&number)).flatten();
        waits.is_some_and(|(_, to)| to.send(line).is_ok())
    }
}
