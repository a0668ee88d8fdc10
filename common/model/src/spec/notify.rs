//! The receivers of notifications.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Name;

/// Where notifications are sent.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReceiverSpec {
    /// The type of service that receives the notifications.
    pub kind: ReceiverKind,
    /// The secret with the URL, or with the token of a Telegram bot.
    pub secret: Name,
    /// For Telegram: the chat's ID, or the `@name` of a channel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chat: Option<String>,
    /// CA certificates in PEM format, trusted instead of the system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

/// The protocol of a receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReceiverKind {
    /// An incoming webhook of Slack.
    Slack,
    /// A webhook of a Discord channel.
    Discord,
    /// A Telegram bot that posts to `chat`.
    Telegram,
    /// A topic of ntfy.
    Ntfy,
    /// Any URL that accepts JSON.
    Webhook,
    /// A URL that is requested every minute while the coordinators have a quorum. It gets no messages.
    Heartbeat,
}
