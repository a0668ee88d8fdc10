//! Removes the API version from requests, so that a client outlives an upgrade or a downgrade of Docker.
//!
//! An engine refuses a version that is too old or too new, but serves a request without one.

use bollard::BollardRequest;
use http::Uri;

pub(super) fn unversioned(mut request: BollardRequest) -> BollardRequest {
    if let Some(uri) = without_version(request.uri()) {
        *request.uri_mut() = uri;
    }
    request
}

fn without_version(uri: &Uri) -> Option<Uri> {
    let rest = uri.path_and_query()?.as_str().strip_prefix("/v1.")?;
    let path = rest.trim_start_matches(|digit: char| digit.is_ascii_digit());
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(path.parse().ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::UnixListener;

    use crate::container::runtime::ContainerRuntime;
    use crate::container::runtime::docker::{DockerEngine, READ};

    /// Answers one request, and returns its first line.
    async fn answer(listener: &UnixListener, body: &str) -> String {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(stream.read_line(&mut head).await.unwrap() > 0, "{head}");
        }
        let length = body.len();
        let response =
            format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).await.unwrap();
        head.lines().next().unwrap().to_owned()
    }

    #[tokio::test]
    async fn requests_do_not_name_the_version_of_the_first_engine() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("docker.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let engine = DockerEngine::new(socket.to_str().unwrap());
        let (client, _) = tokio::join!(engine.client(), answer(&listener, r#"{"ApiVersion":"1.41"}"#));
        let (_, request) = tokio::join!(client.unwrap().ping(), answer(&listener, "OK"));
        assert_eq!(request, "GET /_ping HTTP/1.1");
    }

    #[tokio::test]
    async fn a_kill_may_take_longer_than_a_read() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("docker.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let engine = DockerEngine::new(socket.to_str().unwrap());
        let slow_exit = async {
            answer(&listener, r#"{"ApiVersion":"1.41"}"#).await;
            tokio::time::sleep(READ + Duration::from_secs(1)).await;
            answer(&listener, "").await
        };
        let ((), request) = tokio::join!(async { engine.signal("db", "SIGKILL").await.unwrap() }, slow_exit);
        assert_eq!(request, "POST /containers/db/kill?signal=SIGKILL HTTP/1.1");
    }
}
