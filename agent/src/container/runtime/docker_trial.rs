//! Runs the launcher's trial in a container that is confined like a member. Its image and network exist only meanwhile.

use std::fs;
use std::time::{Duration, SystemTime};

use bollard::Docker;
use bollard::models::{ContainerCreateBody, HostConfig, Ipam, IpamConfig, NetworkCreateRequest};
use bollard::query_parameters::{
    CreateContainerOptions, CreateImageOptions, RemoveContainerOptions, RemoveImageOptions,
};
use futures::TryStreamExt as _;

use super::docker::DockerEngine;
use super::docker_errors::within;
use super::{ContainerRuntime, EngineError};
use crate::container::launcher::PROGRAM;
use crate::container::launcher::protocol::{IDLE, TRIAL, TRIAL_MEMORY, TRIAL_NAME};

const IMAGE: &str = "trial.invalid/muster";
/// Next to the virtual addresses of services. A subnet from Docker's pools could be one that the platform is about to use.
const SUBNET: &str = "169.254.63.248/29";
const STEP: Duration = Duration::from_secs(30);

impl DockerEngine {
    /// Changes when Docker is restarted. systemd keeps the socket across a restart, and `--pidfile` can move the other file.
    #[must_use]
    pub fn instance(&self) -> String {
        format!(
            "{:?}",
            [&self.socket, "/var/run/docker.pid"]
                .map(|path| fs::metadata(path).and_then(|it| it.modified()).ok())
        )
    }

    /// Returns what the trial printed. Only one may run on a host at a time.
    ///
    /// # Errors
    /// The container cannot be run.
    pub async fn trial(&self) -> Result<String, EngineError> {
        let client = self.client().await?;
        clean_up(client).await;
        let run = async {
            create(client).await?;
            self.start(TRIAL_NAME).await?;
            self.exec(TRIAL_NAME, &["/launcher", TRIAL].map(str::to_owned), STEP).await
        };
        let exited = Box::pin(run).await;
        clean_up(client).await;
        Ok(String::from_utf8_lossy(&exited?.output).into_owned())
    }
}

/// The time makes it unique, so Docker never reuses a layer that a power cut has damaged.
fn layer() -> std::io::Result<Vec<u8>> {
    let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_size(PROGRAM.len() as u64);
    header.set_mode(0o555);
    header.set_mtime(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
    archive.append_data(&mut header, "launcher", PROGRAM)?;
    archive.into_inner()
}

async fn create(client: &Docker) -> Result<(), EngineError> {
    let layer = bollard::body_full(layer().map_err(|error| EngineError::Refused(error.to_string()))?.into());
    let import = CreateImageOptions {
        from_src: Some("-".to_owned()),
        repo: Some(IMAGE.to_owned()),
        ..Default::default()
    };
    within(STEP, client.create_image(Some(import), Some(layer), None).try_collect::<Vec<_>>()).await?;
    let subnet = IpamConfig { subnet: Some(SUBNET.to_owned()), ..Default::default() };
    let network = NetworkCreateRequest {
        name: TRIAL_NAME.to_owned(),
        internal: Some(true),
        ipam: Some(Ipam { config: Some(vec![subnet]), ..Default::default() }),
        ..Default::default()
    };
    within(STEP, client.create_network(network)).await?;
    let confinement = HostConfig {
        memory: Some(TRIAL_MEMORY),
        cap_drop: Some(vec!["ALL".to_owned()]),
        security_opt: Some(vec!["no-new-privileges:true".to_owned()]),
        readonly_rootfs: Some(true),
        network_mode: Some(TRIAL_NAME.to_owned()),
        ..Default::default()
    };
    let container = ContainerCreateBody {
        image: Some(IMAGE.to_owned()),
        cmd: Some(["/launcher", IDLE].map(str::to_owned).to_vec()),
        user: Some("65534:65534".to_owned()),
        host_config: Some(confinement),
        ..Default::default()
    };
    let name = CreateContainerOptions { name: Some(TRIAL_NAME.to_owned()), ..Default::default() };
    within(STEP, client.create_container(Some(name), container)).await.map(drop)
}

/// Each step fails if there is nothing to remove.
async fn clean_up(client: &Docker) {
    let force = RemoveContainerOptions { force: true, ..Default::default() };
    within(STEP, client.remove_container(TRIAL_NAME, Some(force))).await.ok();
    within(STEP, client.remove_network(TRIAL_NAME)).await.ok();
    within(STEP, client.remove_image(IMAGE, None::<RemoveImageOptions>, None)).await.ok();
}
