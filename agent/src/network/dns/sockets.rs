//! Sockets in another network namespace. A short-lived copy of this program opens them there and hands them over, so that no
//! thread of the agent ever leaves the host's network.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, sockopt,
};
use tokio::net::{TcpListener, UdpSocket};
use tokio::process::Command;
use tokio::time::timeout;

use super::ADDRESS;

/// The hidden subcommand that calls [`hand_over`].
pub const SUBCOMMAND: &str = "dns-sockets";

/// Longest time that it may take.
const DEADLINE: Duration = Duration::from_secs(10);
/// Connections that wait.
const BACKLOG: i32 = 64;
/// Room for a message with two sockets, bytes.
const SPACE: usize = rustix::cmsg_space!(ScmRights(2));

/// Where one member asks.
pub(super) struct Sockets {
    pub udp: UdpSocket,
    pub tcp: TcpListener,
}

impl Sockets {
    /// Opens them in the network namespace at this path.
    pub async fn inside(namespace: &str) -> anyhow::Result<Self> {
        let (ours, theirs) = UnixDatagram::pair()?;
        // Not by its path: an upgrade may have put another version there.
        let program = format!("/proc/{}/exe", std::process::id());
        let child = Command::new("nsenter")
            .args([&format!("--net={namespace}"), &program, SUBCOMMAND])
            .stdin(OwnedFd::from(theirs))
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("cannot run `nsenter`")?;
        let ended = timeout(DEADLINE, child.wait_with_output()).await.context("`nsenter` did not exit")??;
        ensure!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr).trim());
        Self::take(&ours)
    }

    fn take(from: &UnixDatagram) -> anyhow::Result<Self> {
        let mut space = [MaybeUninit::uninit(); SPACE];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
        rustix::net::recvmsg(from, &mut [IoSliceMut::new(&mut [0])], &mut control, flags)?;
        let Some(RecvAncillaryMessage::ScmRights(mut sockets)) = control.drain().next() else {
            bail!("no socket was received");
        };
        let (udp, tcp) = sockets.next().zip(sockets.next()).context("a socket is missing")?;
        Ok(Self { udp: UdpSocket::from_std(udp.into())?, tcp: TcpListener::from_std(tcp.into())? })
    }
}

/// Opens both sockets where this process is, and sends them to its standard input.
///
/// # Errors
/// The port is taken, or standard input is no socket.
pub fn hand_over() -> anyhow::Result<()> {
    let open = |kind| bound(kind).with_context(|| format!("cannot listen on {ADDRESS} in the container"));
    let (udp, tcp) = (open(SocketType::DGRAM)?, open(SocketType::STREAM)?);
    rustix::net::listen(&tcp, BACKLOG)?;
    let sockets = [udp.as_fd(), tcp.as_fd()];
    let mut space = [MaybeUninit::uninit(); SPACE];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&sockets));
    rustix::net::sendmsg(io::stdin(), &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(())
}

fn bound(kind: SocketType) -> io::Result<OwnedFd> {
    let socket = rustix::net::socket_with(AddressFamily::INET, kind, SocketFlags::NONBLOCK, None)?;
    // Connections of the agent before this one linger.
    sockopt::set_socket_reuseaddr(&socket, kind == SocketType::STREAM)?;
    rustix::net::bind(&socket, &ADDRESS)?;
    Ok(socket)
}
