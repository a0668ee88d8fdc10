//! Pending `muster exec` sessions that wait for their agent to connect. Not replicated.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use muster_model::ids::HostId;
use muster_proto::agents::{ProgramInput, ProgramOutput};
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

#[derive(Debug, Default)]
struct Table {
    last: u64,
    waited: BTreeMap<u64, (HostId, oneshot::Sender<ExecStreams>)>,
}

/// All that were asked for and have not called back.
#[derive(Debug, Clone, Default)]
pub struct ExecSessions(Arc<Mutex<Table>>);

/// One of them; forgotten when this is dropped.
#[derive(Debug)]
pub struct Expected {
    /// By which the agent names it.
    pub number: u64,
    /// The way to it.
    pub line: oneshot::Receiver<ExecStreams>,
    programs: ExecSessions,
}

impl Drop for Expected {
    fn drop(&mut self) {
        self.programs.table().waited.remove(&self.number);
    }
}

impl ExecSessions {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A host's agent is about to be asked for one.
    #[must_use]
    pub fn expect(&self, host: &HostId) -> Expected {
        let (to, line) = oneshot::channel();
        let mut table = self.table();
        table.last += 1;
        let number = table.last;
        table.waited.insert(number, (host.clone(), to));
        Expected { number, line, programs: self.clone() }
    }

    /// An agent called. False = nobody waits for this program of this host.
    #[must_use]
    pub fn arrived(&self, host: &HostId, number: u64, line: ExecStreams) -> bool {
        let mut table = self.table();
        let expected = table.waited.get(&number).is_some_and(|(of, _)| of == host);
        let waits = expected.then(|| table.waited.remove(&number)).flatten();
        waits.is_some_and(|(_, to)| to.send(line).is_ok())
    }
}
