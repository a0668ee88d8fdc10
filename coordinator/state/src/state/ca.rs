//! The platform's CA, from its first rotation on. Before, its certificate is in the coordinators' own files only.

use std::collections::BTreeSet;

use muster_model::ca::mark;
use muster_model::ids::HostId;
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::State;

/// Name of the CA's private key among the secrets. The slash at the front keeps it apart from every service's.
pub const CA_KEY: &str = "/ca-key";

/// Who trusts the platform's CAs and has a certificate of the one that signs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CaFollower {
    /// A host's agent.
    Host(HostId),
    /// A coordinator, by its number.
    Coordinator(u64),
}

/// The CA that signs, and the one before while it is still trusted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaRow {
    /// Grows with each change of what is trusted.
    pub version: u64,
    /// The certificate of the CA that signs, PEM.
    pub pem: String,
    /// The certificate by which the CA before vouches for its key, PEM.
    pub vouched: String,
    /// When it took over.
    pub since: Timestamp,
    /// The rotation to it, while that is under way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<CaRotation>,
}

/// A rotation that is under way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaRotation {
    /// The certificate of the CA before, PEM; trusted until the end.
    pub former: String,
    /// Who has followed.
    pub followed: BTreeSet<CaFollower>,
    /// Hosts that an operator does not wait for: they must join again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub without: BTreeSet<HostId>,
}

impl CaRow {
    /// All that are trusted, PEM; the one that signs first.
    #[must_use]
    pub fn bundle(&self) -> String {
        let former = self.rotation.as_ref().map_or("", |rotation| rotation.former.as_str());
        [self.pem.as_str(), former].concat()
    }

    /// Tells the CA that signs from every other.
    #[must_use]
    pub fn signer(&self) -> String {
        mark(&self.pem)
    }
}

impl State {
    /// Agents and coordinators that have not followed the rotation yet.
    #[must_use]
    pub fn ca_waits_for(&self) -> Vec<CaFollower> {
        let Some(rotation) = self.ca.as_ref().and_then(|ca| ca.rotation.as_ref()) else { return Vec::new() };
        let hosts = self.hosts.keys().filter(|host| !rotation.without.contains(*host));
        let coordinators = self.coordinators.keys().map(|node| CaFollower::Coordinator(*node));
        let all = coordinators.chain(hosts.cloned().map(CaFollower::Host));
        all.filter(|one| !rotation.followed.contains(one)).collect()
    }
}
