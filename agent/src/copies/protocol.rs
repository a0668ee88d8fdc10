//! The requests of a sender. Each has its own connection, which starts with the member's id.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use muster_model::ids::MemberId;
use muster_model::plan::{COPY_PORT, CopyProblem};
use muster_model::time::Millis;
use rustix::net::sockopt;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::storage::copy::scan::{FILES_MAX, Listings};

/// A listing takes up to this many bytes for each file.
const MESSAGE_LEN_MAX: u64 = FILES_MAX * 48;
/// Short, because the first packets are dropped until the receiver has its plan.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2_500);
const KEEPALIVE: Duration = Duration::from_secs(3);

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
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Accepted {
    pub sequence: u64,
    /// The sorted summaries of what arrived.
    pub received: Vec<u64>,
}

/// Sends a request, and returns the reply with the connection.
pub async fn call<T: DeserializeOwned>(
    to: Ipv4Addr,
    member: MemberId,
    request: &Request,
) -> Result<(T, TcpStream), CopyProblem> {
    let exchange = async {
        let mut stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((to, COPY_PORT))).await??;
        configure(&stream)?;
        stream.write_u64(member.0).await?;
        write(&mut stream, request).await?;
        io::Result::Ok((read::<Result<T, CopyProblem>>(&mut stream).await?, stream))
    };
    let (reply, stream) = exchange
        .await
        .map_err(|error| CopyProblem::Other(format!("the receiver does not respond ({})", error.kind())))?;
    Ok((reply?, stream))
}

/// A transfer has no time limit, so keepalives detect a lost peer.
pub fn configure(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE)?;
    stream.set_nodelay(true)
}

pub async fn write(stream: &mut TcpStream, message: &(impl Serialize + Sync)) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    stream.write_u64(json.len() as u64).await?;
    stream.write_all(&json).await
}

pub async fn read<T: DeserializeOwned>(stream: &mut TcpStream) -> io::Result<T> {
    let (length, mut json) = (stream.read_u64().await?, Vec::new());
    stream.take(length.min(MESSAGE_LEN_MAX)).read_to_end(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}
