//! The platform's CA, from its first rotation on. Before, its certificate is in the coordinators' own files only.

use std::collections::BTreeSet;

use muster_model::ca::mark;
use muster_model::ids::HostId;
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::State;

/// The secret name of the CA's private key. The leading slash avoids collisions with the secrets of services.
pub const CA_KEY: &str = "/ca-key";

/// A certificate holder that must switch to the new CA during a rotation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CaFollower {
    /// A host's agent.
    Host(HostId),
    /// A coordinator, by its number.
    Coordinator(u64),
}

/// The signing CA, and the previous one while it is still trusted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaRow {
    /// Grows with each change of what is trusted.
    pub version: u64,
    /// The certificate of the CA that signs, PEM.
    pub pem: String,
    /// The cross-certificate of its key, signed by the previous CA, as PEM.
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
    /// The previous CA's certificate as PEM. It is trusted until the rotation ends.
    pub former: String,
    /// The holders that trust both CAs and have a certificate from the new one.
    pub followed: BTreeSet<CaFollower>,
    /// The hosts that an operator chose to skip. They must rejoin.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub without: BTreeSet<HostId>,
}

impl CaRow {
    /// All trusted CA certificates as PEM, the signing one first.
    #[must_use]
    pub fn bundle(&self) -> String {
        let former = self.rotation.as_ref().map_or("", |rotation| rotation.former.as_str());
        [self.pem.as_str(), former].concat()
    }

    /// The fingerprint of the signing CA.
    #[must_use]
    pub fn signer(&self) -> String {
        mark(&self.pem)
    }
}

impl State {
    /// The agents and coordinators that have not switched to the new CA yet.
    #[must_use]
    pub fn ca_waits_for(&self) -> Vec<CaFollower> {
        let Some(rotation) = self.ca.as_ref().and_then(|ca| ca.rotation.as_ref()) else { return Vec::new() };
        let hosts = self.hosts.keys().filter(|host| !rotation.without.contains(*host));
        let coordinators = self.coordinators.keys().map(|node| CaFollower::Coordinator(*node));
        let all = coordinators.chain(hosts.cloned().map(CaFollower::Host));
        all.filter(|one| !rotation.followed.contains(one)).collect()
    }
}
