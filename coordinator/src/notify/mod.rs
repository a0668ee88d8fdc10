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

use crate::shared::Parts;

/// Short enough for a test to end within the CLI's deadline.
const TIMEOUT: Duration = Duration::from_secs(7);
const RETRY_AFTER_MAX_S: f64 = 3_600.0;

/// A request that failed.
#[derive(Debug, Default)]
pub struct Failure {
    pub text: String,
    /// The wait that the receiver demanded.
    pub retry_after: Duration,
    /// The message must not be repeated: it has arrived at another address, or would only block the later ones.
    pub is_final: bool,
    /// The new ID of a Telegram group that has become a supergroup.
    moved_to: Option<i64>,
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
    let secret = parts.authority.open(&parts.replica.state(), &declared_secret(&receiver.secret));
    deliver(receiver, secret.map_err(|_| unusable(receiver, "is not set"))?.expose(), message).await
}

fn unusable(receiver: &ReceiverSpec, why: &str) -> Failure {
    Failure::new(format!("its secret {why}; run `muster secret set {}`", receiver.secret))
}

/// Follows a group to its new ID. That counts as a failure until the spec has the ID.
async fn deliver(receiver: &ReceiverSpec, secret: &[u8], message: &Notification) -> Result<(), Failure> {
    let result = post(receiver, secret, message).await;
    let Err(Failure { moved_to: Some(chat), .. }) = result else { return result };
    post(&ReceiverSpec { chat: Some(chat.to_string()), ..receiver.clone() }, secret, message).await?;
    let text = format!("its group has a new ID, at which the message was delivered; set `chat: \"{chat}\"`");
    Err(Failure { is_final: true, ..Failure::new(text) })
}

async fn post(receiver: &ReceiverSpec, secret: &[u8], message: &Notification) -> Result<(), Failure> {
    let request = request::build(receiver, secret, message).ok_or_else(|| match receiver.kind {
        ReceiverKind::Telegram => unusable(receiver, "is not a bot token"),
        _ => unusable(receiver, "is not an http or https URL"),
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
        // Telegram gets plain text of a limited length, so its 400 concerns the chat.
        is_final: matches!(status.as_u16(), 400 | 413 | 422) && kind != ReceiverKind::Telegram,
        moved_to: json["parameters"]["migrate_to_chat_id"]
            .as_i64()
            .filter(|_| kind == ReceiverKind::Telegram),
    })
}
