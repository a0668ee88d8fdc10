//! Delivers notifications. A receiver's URL is a secret, so no error contains it or quotes a response.

pub mod quorum;
mod request;
#[cfg(test)]
mod tests;
mod text;

use std::time::Duration;

use bytes::Bytes;
use http::Response;
use muster_core::state::State;
use muster_model::spec::{ReceiverKind, ReceiverSpec, declared_secret};
use muster_model::time::Timestamp;
use muster_model::view::Notification;
use muster_runtime::https::{Client, retry_after};
use muster_runtime::simulated;
use serde_json::Value;

use crate::lifecycle::run::Parts;

/// Short enough for a test to end within the CLI's deadline.
const TIMEOUT: Duration = Duration::from_secs(7);
const RETRY_AFTER_MAX_S: f64 = 3_600.0;

/// A request that failed.
#[derive(Debug, Default)]
pub struct Failure {
    pub text: String,
    /// The wait that the receiver demanded.
    pub retry_after: Duration,
    /// The receiver rejects this message, so repeating it would only block the later ones.
    pub is_final: bool,
}

impl Failure {
    fn new(text: impl ToString) -> Self {
        Self { text: text.to_string(), ..Self::default() }
    }
}

/// A message without problems; absent before `init`.
pub fn empty_message(state: &State, at: Timestamp, purpose: &str) -> Option<Notification> {
    let platform = state.platform.as_ref()?.name.clone();
    Some(Notification {
        id: format!("{}-{purpose}", at.0),
        platform,
        at,
        started: Vec::new(),
        resolved: Vec::new(),
    })
}

/// Makes one attempt.
pub async fn send(parts: &Parts, receiver: &ReceiverSpec, message: &Notification) -> Result<(), Failure> {
    let unusable =
        |why: &str| Failure::new(format!("its secret {why}; run `muster secret set {}`", receiver.secret));
    let secret = parts.authority.open(&parts.replica.state(), &declared_secret(&receiver.secret));
    let secret = secret.map_err(|_| unusable("is not set"))?;
    let request = request::build(receiver, secret.expose(), message).ok_or_else(|| match receiver.kind {
        ReceiverKind::Telegram => unusable("is not a bot token"),
        _ => unusable("is not an http or https URL"),
    })?;
    let ca = receiver.ca.clone();
    let client =
        simulated::blocking(move || Client::new(ca.as_deref(), TIMEOUT)).await.map_err(Failure::new)?;
    let response = client.map_err(Failure::new)?.send(request, None).await;
    accepted(
        receiver.kind,
        &response.map_err(|error| Failure::new(format!("the request failed: {error:.200}")))?,
    )
}

fn accepted(kind: ReceiverKind, response: &Response<Bytes>) -> Result<(), Failure> {
    let status = response.status();
    let hint = match (status.as_u16(), kind) {
        (200..300, _) => return Ok(()),
        (300..400, _) => " (redirects are not followed)",
        (400 | 403, ReceiverKind::Telegram) => " (check `chat`, and that the bot is a member of it)",
        (401 | 403 | 404 | 410, _) => " (its secret may be wrong or revoked)",
        _ => "",
    };
    // Discord and Telegram state the wait in the body.
    let json: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let wait = ["/retry_after", "/parameters/retry_after"].iter().find_map(|at| json.pointer(at)?.as_f64());
    let wait = wait.or_else(|| retry_after(response).map(|seconds| seconds as f64)).unwrap_or_default();
    Err(Failure {
        text: format!("it responded with {status}{hint}"),
        retry_after: Duration::from_secs_f64(wait.clamp(0.0, RETRY_AFTER_MAX_S)),
        is_final: matches!(status.as_u16(), 400 | 413 | 422),
    })
}
