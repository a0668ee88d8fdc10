//! Client channels to the coordinators. A channel connects lazily to any of several endpoints, and reconnects after a
//! failure. The caller finds the leader.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::Status;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::certificate::PeerCertificate;
use crate::keys::KeyDigest;
use crate::net;
use crate::rpc;
use crate::tls::UnknownCa;

/// The handshake timeout, which is short because there may be other endpoints to try.
const HANDSHAKE: Duration = Duration::from_secs(3);

/// The delay between concurrent connection attempts to one address.
const ATTEMPT_DELAY: Duration = Duration::from_millis(500);

/// The number of known addresses that are kept when a new one is added.
const ENDPOINTS_MAX: usize = 16;

/// The coordinators' addresses (`host:port`) in the order to try them. The list is shared and may change at any time.
#[derive(Debug)]
pub struct Endpoints(ArcSwap<Vec<String>>);

impl Endpoints {
    #[must_use]
    pub fn new(addresses: impl IntoIterator<Item = impl Into<String>>) -> Arc<Self> {
        Arc::new(Self(ArcSwap::from_pointee(addresses.into_iter().map(Into::into).collect())))
    }

    /// Replaces the list for future connections.
    pub fn replace(&self, addresses: impl IntoIterator<Item = impl Into<String>>) {
        self.0.store(Arc::new(addresses.into_iter().map(Into::into).collect()));
    }

    /// Puts an address first because an authenticated coordinator named it as the leader. An unknown address is added:
    /// otherwise a client that was offline while coordinators were replaced would never find the leader.
    pub fn try_first(&self, address: &str) {
        let others = self.list();
        let others = others.iter().filter(|known| *known != address).take(ENDPOINTS_MAX);
        self.replace(std::iter::once(address).chain(others.map(String::as_str)));
    }

    /// Moves an address to the end: connecting to it failed.
    fn demote(&self, address: &str) {
        self.0.rcu(|list| {
            let mut list = Vec::clone(list);
            if let Some(at) = list.iter().position(|known| known == address) {
                list[at..].rotate_left(1);
            }
            list
        });
    }

    /// The list as it is now.
    #[must_use]
    pub fn list(&self) -> Arc<Vec<String>> {
        self.0.load_full()
    }
}

/// No endpoint could be reached. Contains the error of each.
#[derive(Debug, Clone, thiserror::Error)]
#[error("no coordinator is reachable: {}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
pub struct Unreachable(Vec<Attempt>);

impl Unreachable {
    /// Whether an endpoint responded with a certificate of a CA that is not trusted here.
    #[must_use]
    pub fn is_other_ca(&self) -> bool {
        self.0.iter().any(|attempt| attempt.other_ca)
    }
}

/// A failed connection to one endpoint.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{address}: {message}")]
struct Attempt {
    address: String,
    message: String,
    other_ca: bool,
}

impl Attempt {
    fn new(address: &str, error: &(dyn std::error::Error + 'static)) -> Self {
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        // rustls prefixes the text of a verifier's own errors with "other error" or "unexpected error".
        let (message, other_ca) = match inner.and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::Other(other)) => (other.0.to_string(), other.0.is::<UnknownCa>()),
            Some(rustls::Error::General(message)) => (message.clone(), false),
            _ => (error.to_string(), false),
        };
        Self { address: address.to_owned(), message, other_ca }
    }
}

/// A channel that connects to the first endpoint that answers, when first used and whenever the connection broke.
///
/// Calls have no deadline, because sessions are long-lived. Use `rpc::within` to set one.
#[must_use]
pub fn channel(endpoints: Arc<Endpoints>, tls: Arc<ClientConfig>) -> Channel {
    settings().connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
        let (endpoints, tls) = (Arc::clone(&endpoints), Arc::clone(&tls));
        async move { connect_any(&endpoints, &tls).await.map(|(stream, _)| TokioIo::new(stream)) }
    }))
}

/// Connects to one coordinator. Every connection, including reconnections, must present this key.
///
/// # Errors
/// The address is unreachable, or the server has another key.
pub async fn connect_to(
    address: &str,
    key: &KeyDigest,
    tls: Arc<ClientConfig>,
) -> Result<Channel, Unreachable> {
    let (to, key) = (address.to_owned(), key.clone());
    let connector = tower::service_fn(move |_: Uri| {
        let (to, key, tls) = (to.clone(), key.clone(), Arc::clone(&tls));
        async move {
            let (stream, certificate) = connect(&to, &tls).await?;
            if certificate.key != key {
                return Err(io::Error::other(format!(
                    "unexpected key: the server is {}",
                    certificate.identity
                )));
            }
            Ok(TokioIo::new(stream))
        }
    });
    settings().connect_with_connector(connector).await.map_err(|error| {
        let mut deepest: &(dyn std::error::Error + 'static) = &error;
        while let Some(source) = deepest.source() {
            deepest = source;
        }
        Unreachable(vec![Attempt::new(address, deepest)])
    })
}

fn settings() -> Endpoint {
    // The name is never resolved. The scheme is http because the connector does TLS itself.
    Endpoint::from_static("http://coordinator.muster")
        .http2_keep_alive_interval(rpc::KEEPALIVE_INTERVAL)
        .keep_alive_timeout(rpc::KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(rpc::WINDOWS.0)
        .initial_connection_window_size(rpc::WINDOWS.1)
        .http2_max_header_list_size(rpc::HEADERS_MAX)
}

/// Connects once, and returns the certificate of the coordinator that responded.
///
/// # Errors
/// No endpoint is reachable.
pub async fn probe(endpoints: &Endpoints, tls: &Arc<ClientConfig>) -> Result<PeerCertificate, Unreachable> {
    connect_any(endpoints, tls).await.map(|(_, certificate)| certificate)
}

/// A connection to the first endpoint that responds, and that coordinator's certificate.
///
/// # Errors
/// None does.
pub async fn connect_any(
    endpoints: &Endpoints,
    tls: &Arc<ClientConfig>,
) -> Result<(TlsStream<net::Stream>, PeerCertificate), Unreachable> {
    let mut reasons = Vec::new();
    for address in endpoints.list().iter() {
        match connect(address, tls).await {
            Ok(connected) => return Ok(connected),
            Err(error) => {
                tracing::debug!(address, %error, "cannot connect");
                endpoints.demote(address);
                reasons.push(Attempt::new(address, &error));
            }
        }
    }
    Err(Unreachable(reasons))
}

/// Races three staggered connection attempts. Under packet loss, the kernel's retransmission backoff can stall a single
/// attempt for seconds, and the host would be declared down before its agent reconnects.
async fn connect(
    address: &str,
    tls: &Arc<ClientConfig>,
) -> io::Result<(TlsStream<net::Stream>, PeerCertificate)> {
    let delayed = |after| async move {
        tokio::time::sleep(after).await;
        connect_once(address, tls).await
    };
    tokio::select! {
        first = connect_once(address, tls) => first,
        second = delayed(ATTEMPT_DELAY) => second,
        third = delayed(ATTEMPT_DELAY * 2) => third,
    }
}

async fn connect_once(
    address: &str,
    tls: &Arc<ClientConfig>,
) -> io::Result<(TlsStream<net::Stream>, PeerCertificate)> {
    let stream = net::connect(address, rpc::CONNECT).await?;
    let name = ServerName::try_from("coordinator.muster").map_err(io::Error::other)?;
    let handshake = TlsConnector::from(Arc::clone(tls)).connect(name, stream);
    let stream = tokio::time::timeout(HANDSHAKE, handshake)
        .await
        .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "TLS handshake timed out"))??;
    let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let leaf = leaf.ok_or_else(|| io::Error::other("server presented no certificate"))?;
    let certificate = PeerCertificate::from_der(leaf).map_err(io::Error::other)?;
    Ok((stream, certificate))
}

/// The reasons, if a call failed because no endpoint could be reached (exit code 6).
#[must_use]
pub fn unreachable(status: &Status) -> Option<&Unreachable> {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if let Some(found) = error.downcast_ref::<Unreachable>() {
            return Some(found);
        }
        source = error.source();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_puts_an_address_in_front_once_and_a_failure_at_the_end() {
        let endpoints = Endpoints::new(["a:1", "b:1", "c:1"]);
        endpoints.try_first("c:1");
        endpoints.try_first("d:1");
        endpoints.try_first("d:1");
        assert_eq!(*endpoints.list(), ["d:1", "c:1", "a:1", "b:1"]);
        endpoints.replace(["c:1", "a:1", "b:1"]);
        assert_eq!(*endpoints.list(), ["c:1", "a:1", "b:1"]);
        endpoints.demote("c:1");
        assert_eq!(*endpoints.list(), ["a:1", "b:1", "c:1"]);
    }
}
