//! The HTTPS client for ACME servers: one connection for each request, with limits on time and size.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http::header::{HOST, RETRY_AFTER};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper_util::rt::TokioIo;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use muster_model::time::Millis;
use muster_runtime::net;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_LEN_MAX: usize = 1 << 20;
/// The wait after a rate limit that names no number of seconds, and the longest wait that a server can demand.
const RETRY_AFTER_DEFAULT_S: u64 = 3_600;
const RETRY_AFTER_MAX_S: u64 = 7 * 86_400;

/// The client. Clones share what the server said about rate limits.
#[derive(Clone)]
pub struct Https {
    connector: TlsConnector,
    retry_after_s: Arc<AtomicU64>,
}

impl Https {
    /// Trusts the CAs in `ca`, or else those of this host.
    pub fn new(ca: Option<&str>) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        match ca {
            Some(pem) => {
                roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
                ensure!(!roots.is_empty(), "`acme.ca` contains no usable certificate");
            }
            None => {
                roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
                ensure!(
                    !roots.is_empty(),
                    "the leader's host has no CA certificates; install ca-certificates"
                );
            }
        }
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self { connector: TlsConnector::from(Arc::new(config)), retry_after_s: Arc::default() })
    }

    /// The wait that the server demanded, if it refused a request for its rate.
    pub fn retry_after(&self) -> Option<Millis> {
        Some(self.retry_after_s.load(Ordering::Relaxed))
            .filter(|seconds| *seconds > 0)
            .map(|seconds| Millis(seconds * 1_000))
    }

    async fn send(&self, mut request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse> {
        let uri = request.uri().clone();
        ensure!(uri.scheme_str() == Some("https"), "the URL does not use https");
        let authority = uri.authority().context("the URL has no host")?;
        request.headers_mut().insert(HOST, authority.as_str().parse()?);
        *request.uri_mut() = uri.path_and_query().map_or("/", |target| target.as_str()).parse()?;

        let address = format!("{}:{}", authority.host(), authority.port_u16().unwrap_or(443));
        let name = ServerName::try_from(authority.host().trim_matches(['[', ']']).to_owned())?;
        let stream = self.connector.connect(name, net::connect(&address, CONNECT_TIMEOUT).await?).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let exchange = async move {
            let (parts, body) = sender.send_request(request).await?.into_parts();
            let body =
                Limited::new(body, RESPONSE_LEN_MAX).collect().await.map_err(anyhow::Error::from_boxed)?;
            anyhow::Ok(Response::from_parts(parts, body.to_bytes()))
        };
        // The connection ends when the exchange drops the sender. Its errors reach the exchange too.
        let (response, _) = tokio::join!(exchange, connection);
        let response = response?;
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
    let header = response.headers().get(RETRY_AFTER);
    let seconds = header.and_then(|value| value.to_str().ok()?.trim().parse::<u64>().ok());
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
            let response = tokio::time::timeout(REQUEST_TIMEOUT, client.send(request)).await;
            let response = response.context("no response in time").and_then(|response| response);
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
            demanded_wait(&Response::builder().status(status).header(RETRY_AFTER, header).body(()).unwrap())
        };
        assert_eq!(wait(429, "120"), Some(120));
        assert_eq!(wait(429, "Fri, 31 Dec 2027 23:59:59 GMT"), Some(RETRY_AFTER_DEFAULT_S));
        assert_eq!(wait(503, "99999999999"), Some(RETRY_AFTER_MAX_S));
        assert_eq!((wait(503, "soon"), wait(200, "3")), (None, None));
    }
}
