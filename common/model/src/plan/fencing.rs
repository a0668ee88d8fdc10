//! Requests that a failover sends to etcd after the old primary's host has been fenced.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::Predicate;

/// Announced by agents that report silent peers, close connections to fenced addresses, and know the requests of this module.
pub const FENCING: &str = "fencing";

/// The entry in which [`EtcdRelease::checks`] find each key's `mod_revision`.
pub const REVISIONS: &str = "#revisions";

/// Deletes a lock in one guarded transaction. Keys are relative to the prefix. The answer is the lock's lease.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EtcdRelease {
    /// Members to try in turn.
    pub endpoints: Vec<SocketAddr>,
    /// The keys to read.
    pub prefix: String,
    /// Named conditions on the keys, as [`super::Ask::EtcdRange`] returns them, and on [`REVISIONS`].
    pub checks: Vec<(String, Predicate)>,
    /// Keys that must not have been created, changed or deleted since they were read.
    pub unchanged: Vec<String>,
    /// The lock.
    pub delete: String,
    /// Keys that are written again with the same value, which invalidates every cached revision of them.
    pub rewrite: Vec<String>,
}

/// After a full outage, a repair that discards acknowledged writes waits this long for the host that has them.
pub const OUTAGE_WAIT: crate::time::Millis = crate::time::Millis::seconds(300);
