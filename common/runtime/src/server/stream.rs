//! The connection type for tonic: a TLS stream with its peer's identity, which the server can close.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Semaphore;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::transport::server::Connected;

use super::connections::Registration;
use crate::certificate::PeerCertificate;
use crate::identity::Role;
use crate::net;

/// The number of requests that are read concurrently on one anonymous connection. It bounds their memory.
pub(super) const ANONYMOUS_CALLS: usize = 4;
/// Concurrent large requests per key. An agent has up to ten: its session, and the commands that operators run on its host.
pub(super) const LARGE_CALLS: usize = 16;
/// The KiB of responses that one key may leave unread: enough for hundreds of concurrent status calls on a large platform.
pub(super) const UNREAD_KIB: usize = 64 * 1024;

/// The client of a connection. It is in the extensions of every request.
#[derive(Debug, Clone)]
pub struct Peer {
    pub address: SocketAddr,
    /// The client's certificate, signed by a trusted CA but possibly expired or revoked; `None` if it is anonymous.
    pub certificate: Option<Arc<PeerCertificate>>,
    /// Permits for the connection's [`ANONYMOUS_CALLS`], or for the [`LARGE_CALLS`] of all connections with the same key.
    pub(crate) calls: Arc<Semaphore>,
    /// The budget of [`UNREAD_KIB`], shared by all connections with the same key.
    pub(super) unread: Arc<Semaphore>,
}

impl Peer {
    pub(super) fn new(address: SocketAddr, certificate: Option<Arc<PeerCertificate>>) -> Self {
        let (calls, unread) = match certificate.as_ref().map(|certificate| certificate.identity.role) {
            None => (ANONYMOUS_CALLS, UNREAD_KIB),
            // Raft must never be throttled, and a coordinator's key is fully trusted anyway.
            Some(Role::Coordinator) => (Semaphore::MAX_PERMITS, Semaphore::MAX_PERMITS),
            Some(Role::Agent | Role::Admin | Role::Operator | Role::Viewer | Role::Deployer) => {
                (LARGE_CALLS, UNREAD_KIB)
            }
        };
        let [calls, unread] = [calls, unread].map(|permits| Arc::new(Semaphore::new(permits)));
        Self { address, certificate, calls, unread }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.certificate {
            Some(certificate) => write!(f, "{} at {}", certificate.identity, self.address),
            None => write!(f, "anonymous at {}", self.address),
        }
    }
}

/// A connection after its handshake.
pub struct ServerStream {
    tls: TlsStream<net::Stream>,
    peer: Peer,
    registration: Registration,
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl ServerStream {
    pub(super) fn new(tls: TlsStream<net::Stream>, peer: Peer, registration: Registration) -> Self {
        let closed = Box::pin(registration.close.clone().cancelled_owned());
        Self { tls, peer, registration, closed }
    }

    fn check_open(&self) -> io::Result<()> {
        if self.registration.close.is_cancelled() { Err(closed()) } else { Ok(()) }
    }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, "closed by the server")
}

impl Connected for ServerStream {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for ServerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // HTTP/2 always has a read pending, so waking the reader is enough to close the connection.
        if self.closed.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(closed()));
        }
        Pin::new(&mut self.tls).poll_read(cx, buf)
    }
}

impl AsyncWrite for ServerStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.check_open()?;
        Pin::new(&mut self.tls).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_open()?;
        Pin::new(&mut self.tls).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_open()?;
        Pin::new(&mut self.tls).poll_shutdown(cx)
    }
}
