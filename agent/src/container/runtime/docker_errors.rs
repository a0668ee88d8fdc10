//! Converts the errors and timeouts of Docker calls to [`EngineError`].

use std::future::Future;
use std::time::Duration;

use bollard::errors::Error;

use super::EngineError;

/// In Docker's error for a container that does not exist.
const MISSING: &str = "No such container";

/// In Docker's error for a container that is being removed.
const LEAVING: &str = "marked for removal";

pub(super) async fn within<T>(
    deadline: Duration,
    call: impl Future<Output = Result<T, Error>>,
) -> Result<T, EngineError> {
    match tokio::time::timeout(deadline, call).await {
        Ok(answer) => answer.map_err(refused),
        Err(_) => Err(EngineError::NotAnswering(format!("no response within {deadline:?}"))),
    }
}

pub(super) fn refused(error: Error) -> EngineError {
    match error {
        // A missing image or network is also a 404, but does not mean that the container is gone.
        Error::DockerResponseServerError { status_code: 404 | 409, message }
            if [MISSING, LEAVING].iter().any(|words| message.contains(words)) =>
        {
            EngineError::Gone(message)
        }
        Error::DockerResponseServerError { message, .. } => EngineError::Refused(message),
        Error::DockerStreamError { error } => EngineError::Refused(error),
        other => EngineError::NotAnswering(other.to_string()),
    }
}
