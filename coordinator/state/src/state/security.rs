//! The rows of secrets, tokens, certificates and clients, and the hash-chained audit log.

use std::collections::{BTreeSet, VecDeque};

use muster_model::ids::LogIndex;
use muster_model::ids::Name;
use muster_model::image::reference::canonical_registry;
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::state::command::Reply;

/// The number of audit entries kept. The chain's head still covers the dropped ones.
pub const AUDIT_KEPT: usize = 5_000;

/// A secret as Raft holds it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretRow {
    /// Sealed bytes, base64; opaque to the core.
    pub sealed: String,
    /// Grows with each change.
    pub version: u64,
    /// When it got this value; 0 if an older version stored it.
    #[serde(default, skip_serializing_if = "unknown")]
    pub changed: Timestamp,
    /// Its metadata, if it is a certificate with its key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<CertificateNote>,
}

/// The metadata of a service's certificate, readable without unsealing it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateNote {
    /// Names and addresses that it is for.
    pub names: BTreeSet<String>,
    /// When renewal is due.
    pub renew: Timestamp,
    pub expires: Timestamp,
    /// [`super::CaRow::signer`] of the issuing CA; empty for the platform's original CA.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ca: String,
}

const fn unknown(at: &Timestamp) -> bool {
    at.0 == 0
}

/// What a token lets its bearer become.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenRole {
    /// A host's agent.
    Host,
    /// A coordinator.
    Coordinator,
}

/// A single-use join token, known by its hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRow {
    /// What it is for.
    pub role: TokenRole,
    pub expires: Timestamp,
    /// The key digest of the host or coordinator that used it.
    pub used_by: Option<String>,
}

/// An issued certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The URI in its subject alternative name.
    pub subject: String,
    /// SHA-256 of its public key, hex.
    pub key_digest: String,
    pub expires: Timestamp,
    /// Why it was revoked, once it was.
    pub revoked: Option<String>,
}

/// A client's recent replies, for deduplicating retries.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientRow {
    /// Serials and replies, oldest first, bounded.
    pub replies: VecDeque<(u64, Reply)>,
    /// Last use.
    pub used: Timestamp,
}

/// One entry of the audit chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    pub index: LogIndex,
    pub at: Timestamp,
    pub actor: String,
    /// The action and its outcome.
    pub action: String,
    /// SHA-256 over the previous entry's hash and this entry, hex.
    pub hash: String,
}

/// The audit chain: its newest entries and its head.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditLog {
    /// Newest entries, oldest first.
    pub entries: VecDeque<std::sync::Arc<AuditEntry>>,
    /// The hash of the last dropped entry, which precedes the oldest kept one. Empty if none was dropped, or only by a
    /// version without this field.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub forgotten: String,
    /// The hash of the last entry; empty if there is none.
    pub head: String,
}

impl AuditLog {
    /// Appends an entry.
    pub(crate) fn append(&mut self, index: LogIndex, at: Timestamp, actor: &str, action: &str) {
        let hash = Self::link(&self.head, index, at, actor, action);
        self.head.clone_from(&hash);
        let entry = AuditEntry { index, at, actor: actor.to_owned(), action: action.to_owned(), hash };
        self.entries.push_back(std::sync::Arc::new(entry));
        while self.entries.len() > AUDIT_KEPT {
            self.forgotten = self.entries.pop_front().map(|oldest| oldest.hash.clone()).unwrap_or_default();
        }
    }

    /// The index of the first entry that breaks the hash chain; `None` if the chain is intact.
    #[must_use]
    pub fn broken_at(&self) -> Option<LogIndex> {
        // A full log from a version without `forgotten` lacks the predecessor of its oldest entry.
        let is_known = !self.forgotten.is_empty() || self.entries.len() < AUDIT_KEPT;
        let mut previous = is_known.then_some(self.forgotten.as_str());
        for entry in &self.entries {
            if let Some(previous) = previous {
                let hash = Self::link(previous, entry.index, entry.at, &entry.actor, &entry.action);
                if hash != entry.hash {
                    return Some(entry.index);
                }
            }
            previous = Some(&entry.hash);
        }
        let last = self.entries.back()?;
        (last.hash != self.head).then_some(last.index)
    }

    fn link(previous: &str, index: LogIndex, at: Timestamp, actor: &str, action: &str) -> String {
        let mut hasher = Sha256::new();
        // Length prefixes ensure that moving text between fields changes the hash.
        for part in [previous, &index.to_string(), &at.0.to_string(), actor, action] {
            hasher.update((part.len() as u64).to_be_bytes());
            hasher.update(part);
        }
        hex::encode(hasher.finalize())
    }
}

/// Whether a secret belongs to this service.
#[must_use]
pub fn secret_is_of(secret: &str, service: &Name) -> bool {
    secret.split_once('/').is_some_and(|(owner, _)| owner == service.as_str())
}

/// Prefix of the secrets that hold registry logins. No service name starts with an underscore.
const LOGIN_PREFIX: &str = "_registry/";

/// The secret that holds the login for a registry.
#[must_use]
pub fn login_secret(registry: &str) -> String {
    format!("{LOGIN_PREFIX}{}", canonical_registry(registry))
}

/// The registry whose login a secret holds.
#[must_use]
pub fn registry_of(secret: &str) -> Option<&str> {
    secret.strip_prefix(LOGIN_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_of(entries: usize) -> AuditLog {
        let mut log = AuditLog::default();
        for number in 1..=entries as u64 {
            log.append(LogIndex(number), Timestamp(number), "admin", "cordon a host");
        }
        log
    }

    /// The oldest entry has no stored predecessor, so it is checked against `forgotten`.
    #[test]
    fn a_change_of_the_oldest_entry_is_found() {
        for entries in [1, AUDIT_KEPT + 2] {
            let mut log = log_of(entries);
            assert_eq!(log.broken_at(), None);
            let oldest = std::sync::Arc::make_mut(&mut log.entries[0]);
            oldest.actor = "nobody".to_owned();
            let index = oldest.index;
            assert_eq!(log.broken_at(), Some(index));
        }
    }

    #[test]
    fn a_full_log_of_an_earlier_version_stays_intact() {
        let mut log = AuditLog { forgotten: String::new(), ..log_of(AUDIT_KEPT + 2) };
        assert_eq!(log.broken_at(), None);
        log.append(LogIndex(6_000), Timestamp(6_000), "admin", "uncordon a host");
        assert!(log.broken_at().is_none() && !log.forgotten.is_empty());
    }
}
