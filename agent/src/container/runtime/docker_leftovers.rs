//! Finds and removes the containers and networks with Muster's label, for `muster-agent uninstall`.

use std::collections::HashMap;
use std::time::Duration;

use bollard::Docker;
use bollard::query_parameters::{ListContainersOptions, RemoveContainerOptions};

use super::docker_errors::{refused, within};
use super::docker_networks::DockerNetworks;
use super::networks::{EngineNetwork, NetworkEngine};
use super::{EngineError, LABEL_PLATFORM};

/// Timeout of one call. A killed container may have much data to flush.
const DEADLINE: Duration = Duration::from_secs(60);

/// Muster's containers and networks on this host.
pub struct Leftovers {
    docker: Docker,
    /// Id and name of every container, one-shot ones too.
    pub containers: Vec<(String, String)>,
    pub networks: Vec<EngineNetwork>,
}

impl Leftovers {
    /// Lists them without changing anything.
    ///
    /// # Errors
    /// Docker does not respond, or returns an error.
    pub async fn find(socket: &str) -> Result<Self, EngineError> {
        let socket = socket.strip_prefix("unix://").unwrap_or(socket);
        let docker = Docker::connect_with_unix(socket, DEADLINE.as_secs(), bollard::API_DEFAULT_VERSION);
        let docker = docker.map_err(refused)?;
        let docker = within(DEADLINE, docker.negotiate_version()).await?;
        let filters = HashMap::from([("label".to_owned(), vec![LABEL_PLATFORM.to_owned()])]);
        let options = ListContainersOptions { all: true, filters: Some(filters), ..Default::default() };
        let mut listed = within(DEADLINE, docker.list_containers(Some(options))).await?;
        listed.extend(super::docker_keepers::list(&docker).await?);
        let named = listed.into_iter().filter_map(|container| {
            let name = container.names.unwrap_or_default().into_iter().next().unwrap_or_default();
            Some((container.id?, name.trim_start_matches('/').to_owned()))
        });
        let containers = named.collect();
        let mut networks = DockerNetworks::new(docker.clone()).networks().await?;
        networks.retain(|network| network.platform().is_some());
        Ok(Self { docker, containers, networks })
    }

    /// Kills and removes a container, with its anonymous volumes.
    ///
    /// # Errors
    /// Docker does not respond, or returns an error.
    pub async fn remove_container(&self, id: &str) -> Result<(), EngineError> {
        let options = RemoveContainerOptions { force: true, v: true, ..Default::default() };
        within(DEADLINE, self.docker.remove_container(id, Some(options))).await
    }

    /// Removes a network.
    ///
    /// # Errors
    /// Docker does not respond or refuses, for example because the network is in use.
    pub async fn remove_network(&self, id: &str) -> Result<(), EngineError> {
        within(DEADLINE, self.docker.remove_network(id)).await
    }
}
