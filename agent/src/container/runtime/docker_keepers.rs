//! Idle containers that keep an image in use. `docker system prune -a` spares only the images of running containers.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use bollard::Docker;
use bollard::models::{
    ContainerCreateBody, ContainerSummary, ContainerSummaryStateEnum, HealthConfig, HostConfig,
    HostConfigLogConfig, Mount, MountType,
};
use bollard::query_parameters::{CreateContainerOptions, ListContainersOptions, RemoveContainerOptions};
use muster_model::plan::mark_of;

use super::docker::DockerEngine;
use super::docker_errors::within;
use super::{ContainerRuntime, EngineError};
use crate::container::launcher::PATH;
use crate::container::launcher::protocol::KEEP;

/// Its value is the reference under which the leader named the image. A keeper has none of a member's labels.
const LABEL: &str = "muster.keeps";
const STEP: Duration = Duration::from_secs(30);
/// The runtime needs a part of this to start the process.
const MEMORY: i64 = 32 << 20;

/// One such container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keeper {
    /// The container's id.
    pub id: String,
    /// The reference that it was created for.
    pub reference: String,
    /// Docker's id of its image.
    pub image: String,
    /// Only a running one protects its image.
    pub is_running: bool,
}

pub(super) async fn list(client: &Docker) -> Result<Vec<ContainerSummary>, EngineError> {
    let filters = HashMap::from([("label".to_owned(), vec![LABEL.to_owned()])]);
    let options = ListContainersOptions { all: true, filters: Some(filters), ..Default::default() };
    let mut all = within(STEP, client.list_containers(Some(options))).await?;
    // Any other container can inherit the label from its image.
    all.retain(|container| {
        let reference = container.labels.as_ref().and_then(|labels| labels.get(LABEL));
        let mut names = container.names.iter().flatten();
        reference.is_some_and(|reference| names.any(|it| it.trim_start_matches('/') == name(reference)))
    });
    Ok(all)
}

fn name(reference: &str) -> String {
    format!("muster-keep-{:016x}", mark_of(&reference))
}

/// An image can declare a relative `VOLUME`, but a tmpfs needs an absolute path.
fn absolute(path: &str) -> String {
    format!("/{}", path.trim_matches('/'))
}

impl DockerEngine {
    /// This host's keepers.
    ///
    /// # Errors
    /// Docker does not respond.
    pub async fn keepers(&self) -> Result<Vec<Keeper>, EngineError> {
        let keepers = list(self.client().await?).await?.into_iter().filter_map(|container| {
            Some(Keeper {
                is_running: container.state == Some(ContainerSummaryStateEnum::RUNNING),
                reference: container.labels?.remove(LABEL)?,
                id: container.id?,
                image: container.image_id?,
            })
        });
        Ok(keepers.collect())
    }

    /// Starts a keeper for the image with this id, which declares these `volumes`. It executes nothing of the image.
    ///
    /// # Errors
    /// Docker refuses or does not respond.
    pub async fn start_keeper(
        &self,
        reference: &str,
        image: &str,
        volumes: &[String],
        launcher: &Path,
    ) -> Result<(), EngineError> {
        let launcher = Mount {
            typ: Some(MountType::BIND),
            source: Some(launcher.display().to_string()),
            target: Some(PATH.to_owned()),
            read_only: Some(true),
            ..Mount::default()
        };
        let confinement = HostConfig {
            memory: Some(MEMORY),
            cap_drop: Some(vec!["ALL".to_owned()]),
            security_opt: Some(vec!["no-new-privileges:true".to_owned()]),
            readonly_rootfs: Some(true),
            network_mode: Some("none".to_owned()),
            mounts: Some(vec![launcher]),
            // Docker would otherwise copy the image's files there into anonymous volumes.
            tmpfs: Some(volumes.iter().map(|path| (absolute(path), "size=4k".to_owned())).collect()),
            log_config: Some(HostConfigLogConfig { typ: Some("none".to_owned()), config: None }),
            ..HostConfig::default()
        };
        let container = ContainerCreateBody {
            image: Some(image.to_owned()),
            entrypoint: Some(vec![PATH.to_owned()]),
            cmd: Some(vec![KEEP.to_owned()]),
            user: Some("65534:65534".to_owned()),
            working_dir: Some("/".to_owned()),
            healthcheck: Some(HealthConfig { test: Some(vec!["NONE".to_owned()]), ..Default::default() }),
            // The first process of a container ignores SIGTERM, which would delay a shutdown.
            stop_signal: Some("SIGKILL".to_owned()),
            labels: Some(HashMap::from([(LABEL.to_owned(), reference.to_owned())])),
            host_config: Some(confinement),
            ..Default::default()
        };
        let options = CreateContainerOptions { name: Some(name(reference)), ..Default::default() };
        let created = within(STEP, self.client().await?.create_container(Some(options), container)).await?;
        self.start(&created.id).await
    }

    /// Kills and removes a keeper.
    ///
    /// # Errors
    /// Docker refuses or does not respond.
    pub async fn remove_keeper(&self, keeper: &Keeper) -> Result<(), EngineError> {
        let options = RemoveContainerOptions { force: true, v: true, ..Default::default() };
        within(STEP, self.client().await?.remove_container(&keeper.id, Some(options))).await
    }
}
