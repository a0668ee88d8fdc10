//! Reports the loss of the quorum. Nothing can be replicated then, so each coordinator reports its own.

use std::convert::Infallible;
use std::time::Duration;

use muster_core::facts::receivers;
use muster_core::problems::quorum_lost;
use muster_model::spec::{ReceiverKind, ReceiverSpec};
use muster_model::time::Millis;
use muster_model::view::Notification;
use muster_runtime::tasks::OnError;
use tokio::time::sleep;

use super::{empty_message, send};
use crate::shared::Parts;
use crate::shared::quorum;

/// Between checks, and the longest one. They also give a last known state its age.
const CHECK: Duration = Duration::from_secs(2);
const REPORTED_AFTER: Millis = Millis::seconds(20);
const RETRY: Duration = Duration::from_secs(15);
const RESOLVED_ATTEMPTS: usize = 20;

/// Checks the quorum until the process stops.
pub fn start(parts: &Parts) {
    let (own, stop) = (parts.clone(), parts.tasks.token());
    parts.tasks.spawn("quorum", OnError::Log, async move {
        stop.run_until_cancelled(watch(&own)).await;
        Ok::<(), Infallible>(())
    });
}

async fn watch(parts: &Parts) {
    loop {
        sleep(CHECK).await;
        let (state, stale) = quorum::read(parts, CHECK).await;
        let Some(stale) = stale.filter(|stale| stale.waited_ms >= REPORTED_AFTER) else { continue };
        let Some(mut message) = empty_message(&state, parts.time.now(), "quorum") else { continue };
        message.started.push(quorum_lost(&stale, message.at));
        for (_, receiver) in
            receivers(&state).filter(|(_, receiver)| receiver.kind != ReceiverKind::Heartbeat)
        {
            let (report, stop) =
                (report(parts.clone(), receiver.clone(), message.clone()), parts.tasks.token());
            parts.tasks.spawn("quorum notification", OnError::Log, async move {
                stop.run_until_cancelled(Box::pin(report)).await;
                Ok::<(), Infallible>(())
            });
        }
        regained(parts).await;
    }
}

async fn is_lost(parts: &Parts) -> bool {
    quorum::read(parts, CHECK).await.1.is_some()
}

async fn regained(parts: &Parts) {
    while is_lost(parts).await {
        sleep(CHECK).await;
    }
}

/// Sends the start and the end. A coordinator that was cut off from the receiver too sends neither.
async fn report(parts: Parts, receiver: ReceiverSpec, start: Notification) {
    while !attempt(&parts, &receiver, &start).await {
        if !is_lost(&parts).await {
            return;
        }
    }
    regained(&parts).await;
    let (id, at) = (format!("{}-resolved", start.id), parts.time.now());
    let end = Notification { id, at, platform: start.platform, started: Vec::new(), resolved: start.started };
    for _ in 0..RESOLVED_ATTEMPTS {
        if attempt(&parts, &receiver, &end).await {
            return;
        }
    }
}

/// Whether the message needs no further attempt. After a failure, it returns when the next attempt is allowed.
async fn attempt(parts: &Parts, receiver: &ReceiverSpec, message: &Notification) -> bool {
    let Err(failure) = send(parts, receiver, message).await else { return true };
    tracing::warn!(error = failure.text, kind = ?receiver.kind, "cannot send a notification about the quorum");
    sleep(RETRY.max(failure.retry_after)).await;
    failure.is_final
}
