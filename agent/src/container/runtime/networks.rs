//! The interface to Docker's networks.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use muster_model::ids::Name;

use super::{EngineError, LABEL_PLATFORM};

/// The driver option that names the bridge.
pub(crate) const BRIDGE_NAME: &str = "com.docker.network.bridge.name";

/// A network as the engine has it, or should have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineNetwork {
    /// The engine's id; empty before it is made.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its driver.
    pub driver: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its subnets.
    pub subnets: Vec<Ipv4Net>,
    /// The bridge's address.
    pub gateway: Option<Ipv4Addr>,
    /// The range from which Docker assigns addresses automatically.
    pub range: Option<Ipv4Net>,
    /// Options of the driver.
    pub options: BTreeMap<String, String>,
}

impl EngineNetwork {
    /// The platform that it belongs to.
    #[must_use]
    pub fn platform(&self) -> Option<&str> {
        self.labels.get(LABEL_PLATFORM).map(String::as_str)
    }

    /// Its bridge.
    #[must_use]
    pub fn bridge(&self) -> Option<&str> {
        self.options.get(BRIDGE_NAME).map(String::as_str)
    }

    /// What of an existing network differs from what is wanted and cannot be changed; empty = nothing.
    ///
    /// The range is not compared: it belongs to the last block at the time when the network was made.
    #[must_use]
    pub fn differences(&self, wanted: &Self) -> Vec<String> {
        let mut found = Vec::new();
        let mut compare = |what: &str, have: String, want: String| {
            if have != want {
                found.push(format!("{what} is {have}, must be {want}"));
            }
        };
        compare("driver", self.driver.clone(), wanted.driver.clone());
        compare("subnet", format!("{:?}", self.subnets), format!("{:?}", wanted.subnets));
        compare("gateway", format!("{:?}", self.gateway), format!("{:?}", wanted.gateway));
        for (key, want) in &wanted.options {
            let have = self.options.get(key).map_or("not set", String::as_str);
            compare(key, have.to_owned(), want.clone());
        }
        found
    }
}

/// The part of the Docker Engine that deals with networks. Every call has a deadline.
pub trait NetworkEngine: Send + Sync {
    /// All networks, foreign ones too.
    fn networks(&self) -> impl Future<Output = Result<Vec<EngineNetwork>, EngineError>> + Send;
    /// Makes one.
    fn create_network(&self, wanted: &EngineNetwork) -> impl Future<Output = Result<(), EngineError>> + Send;
    /// Removes one; the engine refuses while containers use it.
    fn remove_network(&self, id: &str) -> impl Future<Output = Result<(), EngineError>> + Send;
}

/// The network as the Docker Engine knows it.
#[must_use]
pub fn engine_network(network: &Name) -> String {
    format!("muster-{network}")
}
