//! The HTTPS client for ACME servers, which remembers their rate limits.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use muster_model::time::Millis;
use muster_runtime::https::{Client, retry_after};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The wait after a rate limit that names no number of seconds, and the longest wait that a server can demand.
const RETRY_AFTER_DEFAULT_S: u64 = 3_600;
const RETRY_AFTER_MAX_S: u64 = 7 * 86_400;

/// The client. Clones share what the server said about rate limits.
#[derive(Clone)]
pub struct Https {
    client: Client,
    retry_after_s: Arc<AtomicU64>,
}

impl Https {
    /// Trusts the CAs in `ca`, or else those of this host.
    pub fn new(ca: Option<&str>) -> Result<Self> {
        Ok(Self { client: Client::new(ca, REQUEST_TIMEOUT)?, retry_after_s: Arc::default() })
    }

    /// The wait that the server demanded, if it refused a request for its rate.
    pub fn retry_after(&self) -> Option<Millis> {
        Some(self.retry_after_s.load(Ordering::Relaxed))
            .filter(|seconds| *seconds > 0)
            .map(|seconds| Millis(seconds * 1_000))
    }

    async fn send(&self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse> {
        ensure!(request.uri().scheme_str() == Some("https"), "the URL does not use https");
        let (parts, body) = request.into_parts();
        let response =
            self.client.send(Request::from_parts(parts, body.collect().await?.to_bytes()), None).await?;
        if let Some(seconds) = demanded_wait(&response) {
            self.retry_after_s.store(seconds, Ordering::Relaxed);
        }
        let (parts, body) = response.into_parts();
        ensure!(
            parts.status.is_success() || body.trim_ascii_start().starts_with(b"{"),
            "the server responded with {}",
            parts.status
        );
        Ok(BytesResponse { parts, body: Box::new(body) })
    }
}

fn demanded_wait<T>(response: &Response<T>) -> Option<u64> {
    let seconds = retry_after(response);
    let seconds = match response.status() {
        StatusCode::TOO_MANY_REQUESTS => seconds.unwrap_or(RETRY_AFTER_DEFAULT_S),
        StatusCode::SERVICE_UNAVAILABLE => seconds?,
        _ => return None,
    };
    Some(seconds.clamp(1, RETRY_AFTER_MAX_S))
}

impl HttpClient for Https {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.clone();
        Box::pin(async move {
            let server = request.uri().authority().map(ToString::to_string).unwrap_or_default();
            let response = client.send(request).await;
            response.map_err(|error| Error::Other(format!("request to {server}: {error:#}").into()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_for_load_demands_a_wait() {
        let wait = |status: u16, header: &str| {
            demanded_wait(&Response::builder().status(status).header("retry-after", header).body(()).unwrap())
        };
        assert_eq!(wait(429, "120"), Some(120));
        assert_eq!(wait(429, "Fri, 31 Dec 2027 23:59:59 GMT"), Some(RETRY_AFTER_DEFAULT_S));
        assert_eq!(wait(503, "99999999999"), Some(RETRY_AFTER_MAX_S));
        assert_eq!((wait(503, "soon"), wait(200, "3")), (None, None));
    }
}
