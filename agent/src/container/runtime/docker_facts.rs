//! Reads Docker's version and settings for `muster-agent doctor`.

use std::time::Duration;

use bollard::Docker;
use ipnet::Ipv4Net;

use super::docker_networks::DockerNetworks;
use super::networks::{EngineNetwork, NetworkEngine};

/// Timeout for reading both.
const DEADLINE: Duration = Duration::from_secs(10);

/// Docker's default address pools.
const BUILT_IN_POOLS: [&str; 2] = ["172.16.0.0/12", "192.168.0.0/16"];

/// Docker's version, settings and networks.
#[derive(Debug, Clone)]
pub struct EngineFacts {
    pub version: String,
    /// Newest supported API version, for example `1.41`.
    pub api: String,
    /// Whether containers keep running while the daemon restarts.
    pub live_restore: bool,
    /// The firewall backend: `iptables`, `nftables`, or empty if not reported.
    pub firewall: String,
    /// Version of runc.
    pub runc: String,
    /// Docker's data directory.
    pub root: String,
    pub rootless: bool,
    /// The pools from which Docker allocates subnets.
    pub pools: Vec<Ipv4Net>,
    pub networks: Vec<EngineNetwork>,
}

/// Queries the daemon at a Unix socket.
///
/// # Errors
/// Docker is unreachable, times out or returns an error.
pub async fn read(socket: &str) -> Result<EngineFacts, String> {
    let asked = async {
        let docker = Docker::connect_with_unix(socket, DEADLINE.as_secs(), bollard::API_DEFAULT_VERSION)?;
        let docker = docker.negotiate_version().await?;
        let (version, info) = (docker.version().await?, docker.info().await?);
        Ok::<_, bollard::errors::Error>((docker, version, info))
    };
    let (docker, version, info) = tokio::time::timeout(DEADLINE, asked)
        .await
        .map_err(|_| format!("no response within {} s", DEADLINE.as_secs()))?
        .map_err(|error| error.to_string())?;
    let networks = DockerNetworks::new(docker).networks().await.map_err(|error| error.to_string())?;
    let configured = info.default_address_pools.unwrap_or_default().into_iter().filter_map(|pool| pool.base);
    let mut pools: Vec<Ipv4Net> = configured.filter_map(|base| base.parse().ok()).collect();
    if pools.is_empty() {
        pools = BUILT_IN_POOLS.iter().filter_map(|pool| pool.parse().ok()).collect();
    }
    let runc = version.components.unwrap_or_default().into_iter().find(|part| part.name == "runc");
    Ok(EngineFacts {
        version: version.version.unwrap_or_default(),
        api: version.api_version.unwrap_or_default(),
        live_restore: info.live_restore_enabled.unwrap_or_default(),
        firewall: info.firewall_backend.and_then(|backend| backend.driver).unwrap_or_default(),
        runc: runc.map(|part| part.version).unwrap_or_default(),
        root: info.docker_root_dir.unwrap_or_default(),
        rootless: info.security_options.unwrap_or_default().iter().any(|option| option == "name=rootless"),
        pools,
        networks,
    })
}
