//! An HTTP client for servers outside the platform: one connection for each request, with limits on time and size.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{HOST, RETRY_AFTER};
use http::{Request, Response, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::net;

const RESPONSE_LEN_MAX: usize = 8 << 20;

/// The client.
#[derive(Clone)]
pub struct Client {
    connector: TlsConnector,
    timeout: Duration,
}

impl Client {
    /// Trusts the CAs in `ca`, or else those of this machine.
    ///
    /// # Errors
    /// There is no usable CA certificate.
    pub fn new(ca: Option<&str>, timeout: Duration) -> io::Result<Self> {
        let (certificates, problem) = match ca {
            Some(pem) => (
                CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect(),
                "`ca` contains no usable certificate",
            ),
            None => (
                rustls_native_certs::load_native_certs().certs,
                "no CA certificates found; install ca-certificates",
            ),
        };
        let mut roots = RootCertStore::empty();
        if roots.add_parsable_certificates(certificates).0 == 0 {
            return Err(io::Error::other(problem));
        }
        let config = ClientConfig::builder_with_provider(Arc::new(crate::tls::provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self { connector: TlsConnector::from(Arc::new(config)), timeout })
    }

    /// Sends a request to `address`, or else to the host of its URL. Redirects are not followed.
    ///
    /// # Errors
    /// No complete response arrived in time. The request may have taken effect.
    pub async fn send(
        &self,
        mut request: Request<Bytes>,
        address: Option<SocketAddr>,
    ) -> io::Result<Response<Bytes>> {
        let uri = request.uri().clone();
        let authority = uri.authority().ok_or_else(|| io::Error::other("the URL has no host"))?;
        request.headers_mut().insert(HOST, authority.as_str().parse().map_err(io::Error::other)?);
        *request.uri_mut() = uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        let address =
            address.map_or_else(|| format!("{}:{}", authority.host(), port(&uri)), |it| it.to_string());
        let send = async {
            let stream = net::connect(&address, self.timeout).await?;
            if is_plain(&uri) {
                return exchange(stream, request).await;
            }
            let name = ServerName::try_from(authority.host().trim_matches(['[', ']']).to_owned());
            exchange(self.connector.connect(name.map_err(io::Error::other)?, stream).await?, request).await
        };
        let response = tokio::time::timeout(self.timeout, Box::pin(send)).await;
        response.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "no response in time"))?
    }
}

fn is_plain(uri: &Uri) -> bool {
    uri.scheme_str() == Some("http")
}

/// The port that a URL leads to.
#[must_use]
pub fn port(uri: &Uri) -> u16 {
    uri.port_u16().unwrap_or_else(|| if is_plain(uri) { 80 } else { 443 })
}

/// The seconds in a `Retry-After` header.
#[must_use]
pub fn retry_after<T>(response: &Response<T>) -> Option<u64> {
    response.headers().get(RETRY_AFTER)?.to_str().ok()?.trim().parse().ok()
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Bytes>,
) -> io::Result<Response<Bytes>> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
    let exchange = async move {
        let (parts, body) =
            sender.send_request(request.map(Full::new)).await.map_err(io::Error::other)?.into_parts();
        let body = Limited::new(body, RESPONSE_LEN_MAX).collect().await.map_err(io::Error::other)?;
        Ok(Response::from_parts(parts, body.to_bytes()))
    };
    // The connection ends when the exchange drops the sender. Its errors reach the exchange too.
    tokio::join!(exchange, connection).0
}
