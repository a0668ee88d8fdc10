//! The interface to Docker's networks.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use muster_model::ids::Name;

use super::{EngineError, LABEL_PLATFORM};

/// The driver option that names the bridge.
pub(crate) const BRIDGE_NAME: &str = "com.docker.network.bridge.name";

/// An existing or desired Docker network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineNetwork {
    /// Docker's id; empty until the network is created.
    pub id: String,
    pub name: String,
    pub driver: String,
    pub labels: BTreeMap<String, String>,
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

    /// The name of the bridge interface.
    #[must_use]
    pub fn bridge(&self) -> Option<&str> {
        self.options.get(BRIDGE_NAME).map(String::as_str)
    }

    /// Describes the immutable settings that differ from `wanted`.
    ///
    /// The range is not compared: it lies in the block that was the last one when the network was created.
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
    fn create_network(&self, wanted: &EngineNetwork) -> impl Future<Output = Result<(), EngineError>> + Send;
    /// Docker refuses this while containers use the network.
    fn remove_network(&self, id: &str) -> impl Future<Output = Result<(), EngineError>> + Send;
}

/// The Docker name of a platform network.
#[must_use]
pub fn engine_network(network: &Name) -> String {
    format!("muster-{network}")
}
