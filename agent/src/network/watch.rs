//! Netlink notifications about the host's network. They only say that something changed; their content is not read.

use std::io;

use rustix::io::Errno;
use rustix::net::netlink::{self, SocketAddrNetlink};
use rustix::net::{AddressFamily, Protocol, RecvFlags, SocketFlags, SocketType};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// `RTMGRP_LINK`, `RTMGRP_IPV4_IFADDR` and `RTMGRP_IPV4_ROUTE` of linux/rtnetlink.h.
const ROUTING_GROUPS: u32 = LINK_GROUP | ADDRESS_GROUP | 0x40;
const LINK_GROUP: u32 = 0x01;
const ADDRESS_GROUP: u32 = 0x10;
/// The bit of `NFNLGRP_NFTABLES` of linux/netfilter/nfnetlink.h.
const NFTABLES_GROUP: u32 = 1 << 6;
/// Notifications discarded in one call, so that a flood cannot block the thread.
const DISCARD_MAX: usize = 10_000;

/// A subscription. One that could not be opened always reports a change, so its user falls back to polling.
#[derive(Debug, Default)]
pub struct Watch(Option<UdpSocket>);

impl Watch {
    /// Starts a new period for links, IPv4 addresses and IPv4 routes. Call it before reading them.
    pub fn reset_routing(&mut self) {
        self.reset(None, ROUTING_GROUPS);
    }

    /// The same for links alone.
    pub fn reset_links(&mut self) {
        self.reset(None, LINK_GROUP);
    }

    /// The same for IPv4 addresses alone.
    pub fn reset_addresses(&mut self) {
        self.reset(None, ADDRESS_GROUP);
    }

    /// Starts a new period for nftables, which includes the rules of iptables-nft. Call it before reading them.
    pub fn reset_nftables(&mut self) {
        self.reset(Some(netlink::NETFILTER), NFTABLES_GROUP);
    }

    fn reset(&mut self, protocol: Option<Protocol>, groups: u32) {
        let Some(socket) = &self.0 else {
            let opened = subscribe(protocol, groups);
            self.0 =
                opened.inspect_err(|error| tracing::debug!(%error, "no netlink notifications; polling")).ok();
            return;
        };
        for _ in 0..DISCARD_MAX {
            match rustix::net::recv(socket, &mut [0_u8; 1], RecvFlags::empty()) {
                // `NOBUFS` reports an overflow once; the queue is still there.
                Ok(_) | Err(Errno::NOBUFS | Errno::INTR) => {}
                Err(Errno::AGAIN) => return,
                Err(_) => break,
            }
        }
        self.0 = None;
    }

    /// Whether anything may have changed since the last reset.
    pub fn has_changed(&self) -> bool {
        self.0.as_ref().is_none_or(is_pending)
    }

    /// Waits until [`Self::has_changed`].
    pub async fn changed(&self) {
        let Some(socket) = &self.0 else { return };
        let peek = || if is_pending(socket) { Ok(()) } else { Err(io::ErrorKind::WouldBlock.into()) };
        socket.async_io(Interest::READABLE, peek).await.ok();
    }
}

/// Leaves the notification in the queue. An overflow implies a full queue, so it is not lost either.
fn is_pending(socket: &UdpSocket) -> bool {
    !matches!(rustix::net::recv(socket, &mut [0_u8; 1], RecvFlags::PEEK), Err(Errno::AGAIN))
}

fn subscribe(protocol: Option<Protocol>, groups: u32) -> io::Result<UdpSocket> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol)?;
    rustix::net::bind(&socket, &SocketAddrNetlink::new(0, groups))?;
    // Only to wait for readiness: creating an `AsyncFd` requires unsafe code.
    UdpSocket::from_std(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn without_a_subscription_a_change_is_always_possible() {
        let watch = Watch::default();
        watch.changed().await;
        assert!(watch.has_changed());
    }
}
