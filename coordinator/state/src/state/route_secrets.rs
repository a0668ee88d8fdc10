//! What is known about the secrets that the leader obtains for gateways: certificates, user lists and ACME accounts.

use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::CertificateNote;

/// The origin of one such secret. Its value is in [`super::State::secrets`], under the same name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteSecret {
    /// Identifies what the value was obtained from: an ACME server, or one version of a declared secret.
    pub source: String,
    /// Its public description: the issuer of a certificate, or the thumbprint of an account key.
    pub label: String,
    /// The last attempt to obtain a value, if it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<RouteSecretFailure>,
}

/// A failed attempt to obtain a value. It is replicated so that a new leader keeps to the backoff.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteSecretFailure {
    /// The source that was tried.
    pub source: String,
    /// What went wrong, for people.
    pub error: String,
    /// Consecutive failures with this source.
    pub count: u32,
    /// When to try this source again; `None` for never.
    pub retry: Option<Timestamp>,
    /// The gateway's requested restarts at the time: another one ends the wait. Absent if the server set the time.
    pub restarts: Option<u64>,
}

/// A change to one such secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RouteSecretChange {
    /// Stores a value and clears the failure.
    Store {
        /// Sealed bytes, base64.
        sealed: String,
        /// Its names and dates, if it is a certificate.
        certificate: Option<CertificateNote>,
        /// See [`RouteSecret::source`].
        source: String,
        /// See [`RouteSecret::label`].
        label: String,
    },
    /// Records a failure and keeps the value.
    Fail(RouteSecretFailure),
    /// Deletes the value and its row. Refused while a member's files refer to it.
    Remove,
}

impl super::State {
    /// Whether a file of one of its owner's members, present or pending, refers to this secret.
    #[must_use]
    pub fn renders_secret(&self, secret: &str) -> bool {
        let placeholder = format!("${{secret:{secret}}}");
        let members =
            self.members.values().filter(|member| super::secret_is_of(secret, &member.slot.service));
        let renderings = members.flat_map(|member| member.rendering.iter().chain(&member.pending));
        renderings.flat_map(|one| &one.rendered.files).any(|file| file.content.contains(&placeholder))
    }
}
