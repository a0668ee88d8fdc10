//! Copies a path out of a container, as `docker cp` does.

use std::io::Write;
use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::query_parameters::DownloadFromContainerOptions;
use futures::StreamExt;

use super::EngineError;
use super::docker_errors::refused;

/// Longest pause in the transfer. The whole has no deadline, because a directory can have any size.
const STALL: Duration = Duration::from_secs(60);

/// Writes the tar archive of `path` to `to`. False if the path does not exist.
pub async fn archive(
    client: &Docker,
    container: &str,
    path: &str,
    to: &mut (dyn Write + Send),
) -> Result<bool, EngineError> {
    let options = DownloadFromContainerOptions { path: path.to_owned() };
    let mut parts = std::pin::pin!(client.download_from_container(container, Some(options)));
    let stalled = |_| EngineError::NotAnswering(format!("no data within {STALL:?}"));
    while let Some(part) = tokio::time::timeout(STALL, parts.next()).await.map_err(stalled)? {
        let not_found = matches!(part, Err(Error::DockerResponseServerError { status_code: 404, .. }));
        match part.map_err(refused) {
            Ok(bytes) => to
                .write_all(&bytes)
                .map_err(|error| EngineError::Refused(format!("cannot copy {path}: {error}")))?,
            // A missing container has the same status, but is `Gone`.
            Err(EngineError::Refused(_)) if not_found => return Ok(false),
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}
