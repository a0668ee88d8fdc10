//! Where Docker keeps its data, and how much of it is images.

use std::path::PathBuf;
use std::time::Duration;

use http_body_util::BodyExt;
use serde_json::Value;

use super::EngineError;
use super::docker::DockerEngine;
use super::docker_errors::within;
use super::docker_logs::{driving, open};

const DEADLINE: Duration = Duration::from_secs(60);

impl DockerEngine {
    /// Docker's data directory.
    ///
    /// # Errors
    /// Docker does not respond.
    pub async fn root(&self) -> Result<PathBuf, EngineError> {
        let info = within(DEADLINE, self.client().await?.info()).await?;
        Ok(info.docker_root_dir.unwrap_or_else(|| "/var/lib/docker".to_owned()).into())
    }

    /// The bytes of all images and the build cache, in which shared layers count once. bollard knows only the newest
    /// form of this response.
    pub async fn image_bytes(&self) -> Option<u64> {
        let read = async {
            let path = "/system/df?type=image&type=build-cache".to_owned();
            let (mut connection, body) = open(self.socket.clone(), path).await.ok()?;
            serde_json::from_slice(&driving(&mut connection, body.collect()).await.ok()?.to_bytes()).ok()
        };
        image_bytes(&tokio::time::timeout(DEADLINE, read).await.ok()??)
    }
}

fn image_bytes(usage: &Value) -> Option<u64> {
    let layers = usage["ImageUsage"]["TotalSize"].as_u64().or_else(|| usage["LayersSize"].as_u64())?;
    let records = usage["BuildCache"].as_array().or_else(|| usage["BuildCacheUsage"]["Items"].as_array());
    let cache = records.into_iter().flatten().filter(|record| record["Shared"] != true);
    Some(layers + cache.filter_map(|record| record["Size"].as_u64()).sum::<u64>())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn both_forms_of_the_response_are_read() {
        let cache = json!([{ "Size": 5, "Shared": false }, { "Size": 70, "Shared": true }]);
        assert_eq!(image_bytes(&json!({ "LayersSize": 100, "BuildCache": cache })), Some(105));
        assert_eq!(image_bytes(&json!({ "ImageUsage": { "TotalSize": 100 } })), Some(100));
    }
}
