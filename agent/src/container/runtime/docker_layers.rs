//! The layers of an image in the Docker Engine.

use bollard::query_parameters::InspectImageOptions;
use std::time::Duration;

use super::EngineError;
use super::docker::DockerEngine;
use super::docker_errors::within;

const READ: Duration = Duration::from_secs(10);

impl DockerEngine {
    /// Digests of an image's uncompressed layers, lowest first.
    ///
    /// # Errors
    /// There is no such image, or Docker does not respond.
    pub async fn image_layers(&self, image: &str) -> Result<Vec<String>, EngineError> {
        let found =
            within(READ, self.client().await?.inspect_image(image, None::<InspectImageOptions>)).await?;
        Ok(found.root_fs.and_then(|root| root.layers).unwrap_or_default())
    }
}
