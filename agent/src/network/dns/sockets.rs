//! The sockets of a member's DNS server.

use rustix::net::SocketType;
use tokio::net::{TcpListener, UdpSocket};

use crate::container::dns::ADDRESS;
use crate::network::inside::{Namespace, sockets};

/// The hidden subcommand that calls [`hand_over`].
pub const SUBCOMMAND: &str = "dns-sockets";

/// One member's DNS sockets.
pub(super) struct Sockets {
    pub udp: UdpSocket,
    pub tcp: TcpListener,
}

impl Sockets {
    /// Opens them in a container's network namespace.
    pub async fn inside(namespace: &Namespace) -> anyhow::Result<Self> {
        let [udp, tcp] = sockets::open(namespace, SUBCOMMAND).await?;
        Ok(Self { udp: UdpSocket::from_std(udp.into())?, tcp: TcpListener::from_std(tcp.into())? })
    }
}

/// Opens both sockets in this process's network namespace, and passes them over the socket on standard input.
///
/// # Errors
/// The port is in use, or standard input is not a socket.
pub fn hand_over() -> anyhow::Result<()> {
    sockets::hand_over([(SocketType::DGRAM, ADDRESS), (SocketType::STREAM, ADDRESS)])
}
