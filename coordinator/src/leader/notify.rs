//! Queues messages about problems, and delivers them to each receiver independently.

use std::time::Duration;

use futures::future::join_all;
use muster_core::facts::receivers;
use muster_core::report::notifications::Tracker;
use muster_core::state::command::CommandKind;
use muster_core::state::notifications::NotifyChange;
use muster_model::ids::Name;
use muster_model::spec::{ReceiverKind, ReceiverSpec, declared_secret};
use muster_model::view::Notification;
use muster_runtime::backoff::Backoff;
use muster_runtime::simulated;
use tokio::time::sleep;

use super::Leader;
use crate::{notify, status};

const CHECK: Duration = Duration::from_secs(2);
/// Between two messages. The strictest limit is ntfy.sh's, of one request in five seconds.
const SPACING: Duration = Duration::from_secs(5);
const BACKOFF_MAX: Duration = Duration::from_secs(120);
const HEARTBEAT: Duration = Duration::from_secs(60);

impl Leader {
    pub(super) async fn announce_problems(&self) {
        let mut tracker = Tracker::default();
        loop {
            sleep(CHECK).await;
            let (parts, state) = (self.parts.clone(), self.parts.replica.state());
            if receivers(&state).next().is_none() {
                continue;
            }
            // The leader's other duties share this task, and must not wait for the status of a large platform.
            let view =
                simulated::blocking(move || status::platform(&parts, &state, None)).await.ok().flatten();
            let change =
                view.and_then(|view| tracker.check(&self.parts.replica.state(), &view.problems, view.at));
            if let Some(change) = change {
                self.propose(CommandKind::Notify(Box::new(change))).await;
            }
        }
    }

    /// Starts again when a receiver or its secret changes, which also ends a backoff.
    pub(super) async fn deliver_notifications(&self) {
        loop {
            let current = self.usable_receivers();
            let changed = async {
                while self.usable_receivers() == current {
                    sleep(CHECK).await;
                }
            };
            tokio::select! {
                biased;
                () = changed => {}
                _ = join_all(current.iter().map(|(name, receiver, _)| self.deliver_to(name, receiver))), if !current.is_empty() => {}
            }
        }
    }

    /// The receivers whose secret is set, each with that secret's version.
    fn usable_receivers(&self) -> Vec<(Name, ReceiverSpec, u64)> {
        let state = self.parts.replica.state();
        let version = |receiver: &ReceiverSpec| {
            state.secrets.get(&declared_secret(&receiver.secret)).map(|row| row.version)
        };
        receivers(&state)
            .filter_map(|(name, receiver)| Some((name.clone(), receiver.clone(), version(receiver)?)))
            .collect()
    }

    async fn deliver_to(&self, name: &Name, receiver: &ReceiverSpec) {
        let is_heartbeat = receiver.kind == ReceiverKind::Heartbeat;
        let mut backoff = Backoff::new(SPACING * 2, BACKOFF_MAX);
        loop {
            let Some(message) = self.next_message(name, is_heartbeat).await else {
                sleep(CHECK / 2).await;
                continue;
            };
            let failure = notify::send(&self.parts, receiver, &message).await.err();
            let done = (!is_heartbeat && failure.as_ref().is_none_or(|it| it.is_final)).then_some(message.id);
            let delay = if done.is_some() {
                backoff.reset();
                SPACING
            } else {
                backoff.next_delay()
            };
            let (error, demanded) = failure.map(|it| (it.text, it.retry_after)).unzip();
            if done.is_some() || self.parts.replica.state().notifications.errors.get(name) != error.as_ref() {
                self.propose(CommandKind::Notify(Box::new(NotifyChange::Delivery {
                    receiver: name.clone(),
                    done,
                    error,
                })))
                .await;
            }
            sleep(demanded.unwrap_or_default().max(if is_heartbeat { HEARTBEAT } else { delay })).await;
        }
    }

    /// A leader without a quorum sends nothing: it could not record the delivery, and its heartbeat must stop.
    async fn next_message(&self, name: &Name, is_heartbeat: bool) -> Option<Notification> {
        let next = || match is_heartbeat {
            true => notify::empty_message(&self.parts.replica.state(), self.now(), "heartbeat"),
            false => self.parts.replica.state().notifications.waiting(name).next().cloned(),
        };
        next()?;
        self.parts.consensus.linearizable(CHECK).await.ok()?;
        next()
    }
}
