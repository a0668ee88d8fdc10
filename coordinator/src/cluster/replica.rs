//! This node's copy of the replicated state: applies committed entries and publishes the result.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use muster_consensus::{Check, Encode, StateMachine};
use muster_core::apply::apply;
use muster_core::state::State;
use muster_core::state::command::{LogMeta, Rejected, Reply};
use muster_core::state::format::{decode_command, decode_state, encode_state};
use muster_core::status::traces::Applied;
use muster_model::ids::LogIndex;
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

/// The result of applying an entry, as sent to its proposer.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Done(Reply),
    Rejected(Rejected),
}

/// The state, shared by Raft's state machine and all readers. Readers should drop their `Arc` promptly, to avoid copies.
#[derive(Debug, Clone, Default)]
pub struct Replica {
    state: Arc<Mutex<Arc<State>>>,
    /// Applies whose traces have not been started. It is locked only while `state` is.
    applies: Arc<Mutex<VecDeque<Applied>>>,
}

/// The most applies that wait for their traces.
const APPLIES_MAX: usize = 64;

impl Replica {
    /// The state as applied so far.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        Arc::clone(&self.lock())
    }

    /// The state, and the traced applies since the last call.
    #[must_use]
    pub fn state_and_applies(&self) -> (Arc<State>, Vec<Applied>) {
        let state = self.lock();
        (Arc::clone(&state), std::mem::take(&mut *self.applies()).into())
    }

    /// The time of the last entry, and the entry that last set the time back.
    #[must_use]
    pub fn at(&self) -> (Timestamp, Option<LogIndex>) {
        let state = self.lock();
        (state.at, state.time_corrected)
    }

    fn lock(&self) -> MutexGuard<'_, Arc<State>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn applies(&self) -> MutexGuard<'_, VecDeque<Applied>> {
        self.applies.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StateMachine for Replica {
    fn apply(&mut self, index: u64, at_ms: u64, payload: &[u8]) -> Result<Vec<u8>, String> {
        let command = decode_command(payload).map_err(|error| format!("{:#}", anyhow::Error::new(error)))?;
        let mut state = self.lock();
        let meta = LogMeta { index: LogIndex(index), at: Timestamp(at_ms) };
        // Clones the state only if a reader still holds the previous version.
        let outcome = match apply(Arc::make_mut(&mut state), &command, meta) {
            Ok(reply) => Outcome::Done(reply),
            Err(rejected) => Outcome::Rejected(rejected),
        };
        if let Some(applied) = Applied::of(&command, &state) {
            let mut applies = self.applies();
            if applies.len() == APPLIES_MAX {
                applies.pop_front();
            }
            applies.push_back(applied);
        }
        Ok(serde_json::to_vec(&outcome).expect("plain data always has a JSON form"))
    }

    fn check(&self) -> Check {
        |payload| decode_command(payload).is_ok()
    }

    fn check_snapshot(&self) -> Check {
        |bytes| decode_state(bytes).is_ok()
    }

    fn snapshot(&self) -> Encode {
        let state = self.state();
        Box::new(move || encode_state(&state))
    }

    fn restore(&mut self, bytes: &[u8]) -> Result<(), String> {
        let state = decode_state(bytes).map_err(|error| error.to_string())?;
        *self.lock() = Arc::new(state);
        Ok(())
    }
}
