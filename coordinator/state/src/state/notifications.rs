//! The problems that were announced and the messages that await delivery, so that a new leader neither repeats nor loses any.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use muster_model::ids::Name;
use muster_model::time::Timestamp;
use muster_model::view::{Notification, ProblemView};
use serde::{Deserialize, Serialize};

/// Messages that wait for a failing receiver. Beyond this, the oldest is dropped.
pub const OUTBOX_MAX: usize = 50;

/// The state of notifications. Only in state format 4.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Notifications {
    /// The number of changes to `open`.
    pub version: u64,
    /// The problems whose start was announced and whose end was not, by id.
    pub open: BTreeMap<String, OpenProblem>,
    /// Each message with the receivers that have not accepted it, oldest first.
    pub outbox: VecDeque<(Notification, BTreeSet<Name>)>,
    /// Why the last request to a receiver failed.
    pub errors: BTreeMap<Name, String>,
    /// When each receiver last accepted a message. Only in state format 5.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub accepted: BTreeMap<Name, Timestamp>,
}

/// An announced problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenProblem {
    /// The problem, without its details.
    pub problem: ProblemView,
    /// The ids of the urgent effects that its message included, for as long as they last.
    pub covers: BTreeSet<String>,
}

/// A change to [`Notifications`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NotifyChange {
    /// Opens, updates and closes problems.
    Problems {
        /// The version that it was computed from. It has no effect on another.
        version: u64,
        /// The new value of each changed problem; absent closes it.
        changed: BTreeMap<String, Option<OpenProblem>>,
        /// The message for all receivers.
        message: Option<Notification>,
    },
    /// The result of a request.
    Delivery {
        receiver: Name,
        /// The id of a message that it needs no longer.
        done: Option<String>,
        /// Why the request failed.
        error: Option<String>,
    },
}

impl Notifications {
    /// Whether nothing has been recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The messages that wait for a receiver, oldest first.
    pub fn waiting<'a>(&'a self, receiver: &'a Name) -> impl Iterator<Item = &'a Notification> {
        self.outbox.iter().filter(move |(_, pending)| pending.contains(receiver)).map(|(message, _)| message)
    }
}
