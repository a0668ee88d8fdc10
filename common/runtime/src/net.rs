//! The one seam for sockets: nothing else listens or connects, so that a simulated network can take its place.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio_util::either::Either;

use crate::simulated::{self, Accept, Socket};

/// A TCP connection, of this machine or of a simulated one.
pub type Stream = Either<TcpStream, Box<dyn Socket>>;

/// A listening TCP socket.
#[derive(Debug)]
pub struct Listener(Either<TcpListener, Box<dyn Accept>>);

impl Listener {
    /// Listens on `address`; port 0 takes a free one.
    ///
    /// # Errors
    /// The address is taken, not ours, or needs a privilege; the message names it.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        if let Some(world) = simulated::world() {
            return world.bind(address).await.map(|listener| Self(Either::Right(listener)));
        }
        match TcpListener::bind(address).await {
            Ok(listener) => Ok(Self(Either::Left(listener))),
            Err(error) => Err(io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"))),
        }
    }

    /// The address really listened on.
    ///
    /// # Errors
    /// The socket is broken.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Either::Left(listener) => listener.local_addr(),
            Either::Right(simulated) => simulated.local_addr(),
        }
    }

    /// Waits for a connection. Dropping the future loses none.
    ///
    /// # Errors
    /// That of `accept(2)`; most are passing, see `server`.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        let listener = match &self.0 {
            Either::Left(listener) => listener,
            Either::Right(simulated) => {
                return simulated.accept().await.map(|(stream, peer)| (Either::Right(stream), peer));
            }
        };
        let (stream, peer) = listener.accept().await?;
        // A socket that is already dead fails later anyway.
        hurry(&stream).ok();
        Ok((Either::Left(stream), peer))
    }
}

/// Connects to `host:port`; every address the name resolves to is tried, each at most `deadline`.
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
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address");
    for candidate in resolved {
        match tokio::time::timeout(deadline, TcpStream::connect(candidate)).await {
            Ok(Ok(stream)) => {
                hurry(&stream)?;
                return Ok(Either::Left(stream));
            }
            Ok(Err(error)) => last = error,
            Err(elapsed) => last = timed_out(elapsed),
        }
    }
    Err(last)
}

/// Beats are small. None waits for the next one, nor twice as long after each loss: in a network that loses packets the sixth
/// try would come after 12 s, when the host counts as down.
fn hurry(stream: &TcpStream) -> io::Result<()> {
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

    #[tokio::test]
    async fn connects_to_a_listener_and_not_to_nobody() {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (_client, server) = tokio::join!(connect(&address, Duration::from_secs(5)), listener.accept());
        server.unwrap();
        drop(listener);
        let error = connect(&address, Duration::from_secs(5)).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
