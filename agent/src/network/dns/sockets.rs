//! The sockets of a member's DNS server.

use rustix::net::SocketType;
use tokio::net::{TcpListener, UdpSocket};

use crate::container::dns::ADDRESS;
use crate::network::inside::{Namespace, sockets};

/// The hidden subcommand that calls [`hand_over`].
pub const SUBCOMMAND: &str = "dns-sockets";

/// Where one member asks.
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

/// Opens both sockets where this process is, and sends them to its standard input.
///
/// # Errors
/// The port is taken, or standard input is no socket.
pub fn hand_over() -> anyhow::Result<()> {
    sockets::hand_over([(SocketType::DGRAM, ADDRESS), (SocketType::STREAM, ADDRESS)])
}
