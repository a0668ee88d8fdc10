//! The socket abstraction, which lets the simulator replace the network.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::either::Either;

use crate::simulated::{self, Accept, Socket};

/// The value that RFC 8305 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// A TCP connection, of this machine or of a simulated one.
pub type Stream = Either<TcpStream, Box<dyn Socket>>;

/// A listening TCP socket.
#[derive(Debug)]
pub struct Listener(Either<TcpListener, Box<dyn Accept>>);

impl Listener {
    /// Listens on `address`; port 0 takes a free one.
    ///
    /// # Errors
    /// The address is in use, not local, or privileged. The message names it.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        if let Some(world) = simulated::world() {
            return world.bind(address).await.map(|listener| Self(Either::Right(listener)));
        }
        match TcpListener::bind(address).await {
            Ok(listener) => Ok(Self(Either::Left(listener))),
            Err(error) => Err(io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"))),
        }
    }

    /// The bound address.
    ///
    /// # Errors
    /// The socket is broken.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Either::Left(listener) => listener.local_addr(),
            Either::Right(simulated) => simulated.local_addr(),
        }
    }

    /// Waits for a connection. Cancel-safe.
    ///
    /// # Errors
    /// The error of `accept(2)`. Most are transient; see `server`.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        let listener = match &self.0 {
            Either::Left(listener) => listener,
            Either::Right(simulated) => {
                return simulated.accept().await.map(|(stream, peer)| (Either::Right(stream), peer));
            }
        };
        let (stream, peer) = listener.accept().await?;
        // A socket that is already dead fails later anyway.
        set_low_latency(&stream).ok();
        Ok((Either::Left(stream), peer))
    }
}

/// Connects to `host:port`, at whichever of its addresses responds first.
///
/// # Errors
/// The last address' error, or `TimedOut`.
pub async fn connect(address: &str, deadline: Duration) -> io::Result<Stream> {
    if let Some(world) = simulated::world() {
        let address = address.parse().map_err(io::Error::other)?;
        let connected = tokio::time::timeout(deadline, world.connect(address)).await;
        return connected.map_err(timed_out)?.map(Either::Right);
    }
    let resolved =
        tokio::time::timeout(deadline, tokio::net::lookup_host(address)).await.map_err(timed_out)??;
    let stream = tokio::time::timeout(deadline, first_to_connect(resolved)).await.map_err(timed_out)??;
    set_low_latency(&stream)?;
    Ok(Either::Left(stream))
}

/// Starts the next attempt when one fails, or after [`ATTEMPT_DELAY`], and keeps the earlier ones running.
async fn first_to_connect(mut addresses: impl Iterator<Item = SocketAddr>) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address");
    let mut attempts = FuturesUnordered::new();
    loop {
        attempts.extend(addresses.next().map(TcpStream::connect));
        match tokio::time::timeout(ATTEMPT_DELAY, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(error))) => last = error,
            Ok(None) => return Err(last),
            Err(_) => {}
        }
    }
}

/// The name servers of this host. For the stub of systemd-resolved, which also answers from `/etc/hosts` and for the host's own
/// name, these are the servers behind it, if it has any. `read` returns a file's text.
pub fn name_servers(read: impl Fn(&str) -> String) -> Vec<IpAddr> {
    let server = |line: &str| line.trim().strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok();
    let listed = |path| read(path).lines().filter_map(server).collect::<Vec<IpAddr>>();
    let own = listed("/etc/resolv.conf");
    let behind = (own == [IpAddr::from([127, 0, 0, 53])]).then(|| listed("/run/systemd/resolve/resolv.conf"));
    behind.filter(|servers| !servers.is_empty()).unwrap_or(own)
}

/// Disables Nagle's algorithm and exponential retransmission backoff, for the sake of heartbeats. With backoff, the sixth
/// retransmission would come after 12 s, when the host already counts as down.
fn set_low_latency(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    #[cfg(target_os = "linux")]
    rustix::net::sockopt::set_tcp_thin_linear_timeouts(stream, true)?;
    Ok(())
}

fn timed_out(_: tokio::time::error::Elapsed) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "connection timed out")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_silent_address_does_not_block_the_next() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (silent, open) = (socket.listen(0).unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let addresses = [silent.local_addr().unwrap(), open.local_addr().unwrap()];
        // With a full queue, the kernel drops further attempts.
        let _queued = TcpStream::connect(addresses[0]).await.unwrap();
        let stream =
            tokio::time::timeout(Duration::from_secs(30), first_to_connect(addresses.into_iter())).await;
        assert_eq!(stream.unwrap().unwrap().peer_addr().unwrap(), addresses[1]);
    }

    #[tokio::test]
    async fn connects_only_to_a_listening_port() {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (_client, server) = tokio::join!(connect(&address, Duration::from_secs(5)), listener.accept());
        server.unwrap();
        drop(listener);
        let error = connect(&address, Duration::from_secs(5)).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
