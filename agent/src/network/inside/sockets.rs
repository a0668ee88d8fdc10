//! Opens sockets in another network namespace. A short-lived child process opens them and passes them back, so that no
//! thread of the agent leaves the host's namespace.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::SocketAddrV4;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, sockopt,
};
use tokio::process::Command;
use tokio::time::timeout;

use super::Namespace;

/// Timeout of the child process.
const DEADLINE: Duration = Duration::from_secs(10);
const BACKLOG: i32 = 64;
/// Size of a control message with two file descriptors, in bytes.
const SPACE: usize = rustix::cmsg_space!(ScmRights(2));

/// Runs a subcommand of this program in a namespace, and returns the two sockets that it passes to [`hand_over`].
pub(crate) async fn open(namespace: &Namespace, subcommand: &str) -> anyhow::Result<[OwnedFd; 2]> {
    let (ours, theirs) = UnixDatagram::pair()?;
    // The running binary: an upgrade may have replaced the file at its path.
    let program = format!("/proc/{}/exe", std::process::id());
    let child = Command::new("nsenter")
        .args([&format!("--net={}", namespace.path()), &program, subcommand])
        .stdin(OwnedFd::from(theirs))
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("cannot run `nsenter`")?;
    let ended = timeout(DEADLINE, child.wait_with_output()).await.context("`nsenter` did not exit")??;
    ensure!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr).trim());
    take(&ours)
}

fn take(from: &UnixDatagram) -> anyhow::Result<[OwnedFd; 2]> {
    let mut space = [MaybeUninit::uninit(); SPACE];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
    rustix::net::recvmsg(from, &mut [IoSliceMut::new(&mut [0])], &mut control, flags)?;
    let Some(RecvAncillaryMessage::ScmRights(sockets)) = control.drain().next() else {
        bail!("no socket was received");
    };
    sockets.collect::<Vec<_>>().try_into().map_err(|_| anyhow!("a socket is missing"))
}

/// Binds two sockets where this process is, and sends them to its standard input.
pub(crate) fn hand_over(wanted: [(SocketType, SocketAddrV4); 2]) -> anyhow::Result<()> {
    let [first, second] = wanted.map(|(kind, address)| {
        bound(kind, address).with_context(|| format!("cannot listen on {address} in the container"))
    });
    let (first, second) = (first?, second?);
    let sockets = [first.as_fd(), second.as_fd()];
    let mut space = [MaybeUninit::uninit(); SPACE];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&sockets));
    rustix::net::sendmsg(io::stdin(), &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(())
}

fn bound(kind: SocketType, address: SocketAddrV4) -> io::Result<OwnedFd> {
    let socket = rustix::net::socket_with(AddressFamily::INET, kind, SocketFlags::NONBLOCK, None)?;
    // Connections of the previous agent process may still hold the port.
    sockopt::set_socket_reuseaddr(&socket, kind == SocketType::STREAM)?;
    rustix::net::bind(&socket, &address)?;
    if kind == SocketType::STREAM {
        rustix::net::listen(&socket, BACKLOG)?;
    }
    Ok(socket)
}
