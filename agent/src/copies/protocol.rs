//! The requests of a sender. Each has its own connection, which starts with the member's id.

use std::ffi::OsString;
use std::io::{self, Read};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::AsFd;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use muster_model::ids::MemberId;
use muster_model::plan::CopyProblem;
use muster_model::time::Millis;
use rustix::net::sockopt;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::storage::copy::scan::{FILES_MAX, Listings};

/// A listing takes up to this many bytes for each file.
const MESSAGE_LEN_MAX: u64 = FILES_MAX * 48;
/// The kernel repeats a lost SYN only after a second, and then distrusts the path. So further connections start meanwhile.
const CONNECT_EVERY: Duration = Duration::from_millis(200);
const CONNECTS_MAX: u32 = 12;
const KEEPALIVE: Duration = Duration::from_secs(3);
/// The size of the buffers of a stream.
pub const BUFFER: usize = 256 << 10;

/// `sequence` is from the last [`Accepted`]. It proves that the receiver has all earlier transfers, and no others.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// rsync follows on this connection. Without `sequence` it starts over, and the reply says whether to compare checksums.
    Transfer { sequence: Option<u64>, bytes: u64, files: u64 },
    /// The transfer has ended.
    Accept { listings: Listings },
    /// The accepted transfers show the volumes as they were `age` ago.
    Commit { sequence: u64, age: Millis, seal: Option<u64> },
    /// The reply has the digests of these files, where the receiver can patch them.
    Digests { turn: Turn, paths: Vec<OsString> },
    /// A stream of changes follows at once. It replaces the three requests of an rsync transfer.
    Stream(Stream),
}

/// Identifies a request that keeps the sequence, so that a lost reply costs nothing.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Turn {
    pub sequence: u64,
    /// Increases, so that a request that was abandoned cannot arrive after its successor.
    pub number: u64,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Stream {
    pub turn: Turn,
    /// The least that it needs on the disk.
    pub bytes: u64,
    /// At least one, unless it has no entries.
    pub files: u64,
    /// The disk space of the volumes.
    pub total: u64,
    /// If it commits, it shows the volumes as they were this long before the connection was opened.
    pub age: Millis,
    pub seal: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Accepted {
    pub sequence: u64,
    /// The sorted summaries of what arrived.
    pub received: Vec<u64>,
}

/// Shuts a connection down when it is dropped, which wakes a thread or process that waits on it.
#[derive(Debug)]
pub struct Hangup(std::net::TcpStream);

impl Hangup {
    pub fn of(stream: &impl AsFd) -> io::Result<Self> {
        Ok(Self(stream.as_fd().try_clone_to_owned()?.into()))
    }
}

impl Drop for Hangup {
    fn drop(&mut self) {
        self.0.shutdown(Shutdown::Both).ok();
    }
}

pub fn no_response(error: io::Error) -> CopyProblem {
    CopyProblem::Other(format!("the receiver does not respond ({})", error.kind()))
}

/// The timeout is short, because the first packets are dropped until the receiver has its plan.
pub async fn connect(to: SocketAddr) -> io::Result<TcpStream> {
    let attempt = |number: u32| async move {
        tokio::time::sleep(CONNECT_EVERY * number).await;
        TcpStream::connect(to).await
    };
    let mut attempts: FuturesUnordered<_> = (0..CONNECTS_MAX).map(attempt).collect();
    let first = tokio::time::timeout(CONNECT_EVERY * (CONNECTS_MAX + 1), attempts.next()).await?;
    let stream = first.ok_or(io::ErrorKind::TimedOut)??;
    configure(&stream).map(|()| stream)
}

/// Sends a request, and returns the reply with the connection.
pub async fn call<T: DeserializeOwned>(
    to: SocketAddr,
    member: MemberId,
    request: &Request,
) -> Result<(T, TcpStream), CopyProblem> {
    let exchange = async {
        let mut stream = connect(to).await?;
        stream.write_all(&greeting(member, request)?).await?;
        io::Result::Ok((read::<Result<T, CopyProblem>>(&mut stream).await?, stream))
    };
    let (reply, stream) = exchange.await.map_err(no_response)?;
    Ok((reply?, stream))
}

/// A transfer has no time limit, so keepalives detect a lost peer.
pub fn configure(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE)?;
    // With few packets in flight, a lost one is repeated without the exponential backoff.
    sockopt::set_tcp_thin_linear_timeouts(stream, true)?;
    stream.set_nodelay(true)
}

pub fn blocking_stream(stream: TcpStream) -> io::Result<std::net::TcpStream> {
    let stream = stream.into_std()?;
    stream.set_nonblocking(false).map(|()| stream)
}

/// The first bytes of a connection.
pub fn greeting(member: MemberId, request: &Request) -> io::Result<Vec<u8>> {
    Ok([&member.0.to_be_bytes()[..], &frame(request)?].concat())
}

pub fn frame(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let json = serde_json::to_vec(message)?;
    Ok([&(json.len() as u64).to_be_bytes()[..], &json].concat())
}

pub async fn write(stream: &mut TcpStream, message: &(impl Serialize + Sync)) -> io::Result<()> {
    stream.write_all(&frame(message)?).await
}

pub async fn read<T: DeserializeOwned>(stream: &mut TcpStream) -> io::Result<T> {
    let (length, mut json) = (stream.read_u64().await?, Vec::new());
    stream.take(length.min(MESSAGE_LEN_MAX)).read_to_end(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}

pub fn read_blocking<T: DeserializeOwned>(mut stream: &std::net::TcpStream) -> io::Result<T> {
    let (mut length, mut json) = ([0; 8], Vec::new());
    stream.read_exact(&mut length)?;
    stream.take(u64::from_be_bytes(length).min(MESSAGE_LEN_MAX)).read_to_end(&mut json)?;
    Ok(serde_json::from_slice(&json)?)
}
