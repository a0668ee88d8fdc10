//! Lists, creates and removes Docker networks.

use std::time::Duration;

use bollard::Docker;
use bollard::models::{Ipam, IpamConfig, Network, NetworkCreateRequest};

use super::EngineError;
use super::docker_errors::within;
use super::networks::{EngineNetwork, NetworkEngine};

/// Timeout of a listing. The firewall rules wait for it, and must be restored within 10 s of a flush even if Docker hangs.
const LIST: Duration = Duration::from_secs(4);
/// Timeout of a creation or removal.
const CHANGE: Duration = Duration::from_secs(20);

#[derive(Debug, Clone)]
pub struct DockerNetworks {
    docker: Docker,
}

impl DockerNetworks {
    #[must_use]
    pub const fn new(docker: Docker) -> Self {
        Self { docker }
    }
}

impl NetworkEngine for DockerNetworks {
    async fn networks(&self) -> Result<Vec<EngineNetwork>, EngineError> {
        let all = within(LIST, self.docker.list_networks(None)).await?;
        Ok(all.into_iter().map(read).collect())
    }

    async fn create_network(&self, wanted: &EngineNetwork) -> Result<(), EngineError> {
        let config = IpamConfig {
            subnet: wanted.subnets.first().map(ToString::to_string),
            ip_range: wanted.range.map(|range| range.to_string()),
            gateway: wanted.gateway.map(|gateway| gateway.to_string()),
            auxiliary_addresses: None,
        };
        let request = NetworkCreateRequest {
            name: wanted.name.clone(),
            driver: Some(wanted.driver.clone()),
            ipam: Some(Ipam { config: Some(vec![config]), ..Ipam::default() }),
            options: Some(wanted.options.clone().into_iter().collect()),
            labels: Some(wanted.labels.clone().into_iter().collect()),
            ..NetworkCreateRequest::default()
        };
        within(CHANGE, self.docker.create_network(request)).await.map(|_| ())
    }

    async fn remove_network(&self, id: &str) -> Result<(), EngineError> {
        within(CHANGE, self.docker.remove_network(id)).await
    }
}

fn read(network: Network) -> EngineNetwork {
    let configs = network.ipam.and_then(|ipam| ipam.config).unwrap_or_default();
    let parsed = |text: Option<&String>| text.and_then(|text| text.parse().ok());
    EngineNetwork {
        id: network.id.unwrap_or_default(),
        name: network.name.unwrap_or_default(),
        driver: network.driver.unwrap_or_default(),
        labels: network.labels.unwrap_or_default().into_iter().collect(),
        subnets: configs.iter().filter_map(|config| parsed(config.subnet.as_ref())).collect(),
        gateway: configs.first().and_then(|config| config.gateway.as_ref()?.parse().ok()),
        range: configs.first().and_then(|config| config.ip_range.as_ref()?.parse().ok()),
        options: network.options.unwrap_or_default().into_iter().collect(),
    }
}
