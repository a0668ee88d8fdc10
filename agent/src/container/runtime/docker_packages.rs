//! Lists the Debian packages of an image, without running anything in it.

use std::io::{self, Cursor, Read as _};
use std::time::Duration;

use bollard::models::ContainerCreateBody;
use bollard::query_parameters::{CreateContainerOptions, RemoveContainerOptions};
use muster_model::packages::{self, Packages};
use tokio::sync::Mutex;

use super::EngineError;
use super::docker::DockerEngine;
use super::docker_archive::archive;
use super::docker_errors::within;

/// One name, so that the next request removes what an interrupted one has left.
static CONTAINER: Mutex<&str> = Mutex::const_new("muster-packages");
const STEP: Duration = Duration::from_secs(30);
const STATUS_LEN_MAX: usize = 8 << 20;

impl DockerEngine {
    /// Empty for an image without dpkg.
    ///
    /// # Errors
    /// Docker refuses or does not respond.
    pub async fn packages(&self, image: &str) -> Result<Packages, EngineError> {
        let (client, name) = (self.client().await?, CONTAINER.lock().await);
        let with_volumes = RemoveContainerOptions { v: true, ..Default::default() };
        let remove = || within(STEP, client.remove_container(&name, Some(with_volumes.clone())));
        remove().await.ok();
        let options = CreateContainerOptions { name: Some((*name).to_owned()), ..Default::default() };
        let body = ContainerCreateBody {
            image: Some(image.to_owned()),
            cmd: Some(vec!["never-started".to_owned()]),
            network_disabled: Some(true),
            ..Default::default()
        };
        within(STEP, client.create_container(Some(options), body)).await?;
        let mut copy = Cursor::new(vec![0; STATUS_LEN_MAX].into_boxed_slice());
        let copied = archive(client, &name, "/var/lib/dpkg/status", &mut copy).await;
        copied.and(remove().await)?;
        let status = first_file(copy.get_ref()).map_err(|error| EngineError::Refused(error.to_string()))?;
        Ok(packages::installed(&String::from_utf8_lossy(&status)))
    }
}

fn first_file(archive: &[u8]) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if let Some(file) = tar::Archive::new(archive).entries()?.next() {
        file?.read_to_end(&mut content)?;
    }
    Ok(content)
}
