//! Carries many TCP connections over one ordered stream of frames, between `muster tunnel` and an agent.
//!
//! Each connection has its own credit in each direction. The stream is therefore always read, and a stalled connection
//! delays no other.

mod frame;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use prost::bytes::Bytes;
use rustix::net::sockopt::set_socket_linger;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;

use frame::{Frame, PAYLOAD_MAX};

/// Connections of one tunnel at the same time.
pub const CONNECTIONS_MAX: usize = 256;
/// Frames that wait for the stream.
pub const QUEUE: usize = 16;
/// Bytes that may be in transit, for each connection and direction.
const WINDOW: usize = 256 * 1024;
/// Longest wait for data that was received to be written, once the stream has ended.
const DRAIN: Duration = Duration::from_secs(2);

/// A socket, and its place under the limit of connections.
pub type Socket = (TcpStream, OwnedSemaphorePermit);

/// Why a tunnel ended early.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Broken {
    /// The stream ended.
    #[error("the connection to the other end was lost")]
    Closed,
    /// A frame was malformed, unexpected, or exceeded a limit.
    #[error("the other end sent an invalid frame")]
    Protocol,
}

/// The operator's end: carries the accepted sockets until `accepted` is closed and all connections have ended.
///
/// If the agent cannot connect, `refused` is called and `accepted` is closed, so that the caller opens a new tunnel.
///
/// # Errors
/// The stream ended or was invalid. All connections are reset.
pub async fn forward(
    mut accepted: mpsc::Receiver<Socket>,
    mut from: impl Stream<Item = Bytes> + Unpin,
    to: mpsc::Sender<Bytes>,
    refused: impl Fn(&str),
) -> Result<(), Broken> {
    let mut table = Table::new(to);
    let (mut accepting, mut last) = (true, 0u32);
    while accepting || !table.tasks.is_empty() {
        tokio::select! {
            socket = accepted.recv(), if accepting => {
                let Some(socket) = socket else {
                    accepting = false;
                    continue;
                };
                last = last.wrapping_add(1);
                table.start(last, Some(Frame::Open), async { Ok(socket) })?;
            }
            bytes = from.next() => {
                let Some(bytes) = bytes else { return Err(table.drain().await) };
                let (number, frame) = Frame::decode(&bytes).ok_or(Broken::Protocol)?;
                if let Frame::Refused(why) = &frame {
                    accepted.close();
                    refused(why);
                }
                table.deliver(number, frame)?;
            }
            Some(Ok(number)) = table.tasks.join_next() => drop(table.open.remove(&number)),
        }
    }
    // Dropping `from` at once would cancel the call with the last frames still in it.
    drop(table);
    tokio::time::timeout(DRAIN, from.count()).await.ok();
    Ok(())
}

/// The agent's end: calls `connect` for each connection that the operator opens, until the stream ends.
pub async fn serve<F>(
    mut from: impl Stream<Item = Bytes> + Unpin,
    to: mpsc::Sender<Bytes>,
    connect: impl Fn() -> F,
) -> Broken
where
    F: Future<Output = Result<Socket, String>> + Send + 'static,
{
    let mut table = Table::new(to);
    loop {
        tokio::select! {
            bytes = from.next() => {
                let Some(bytes) = bytes else { return table.drain().await };
                let handled = match Frame::decode(&bytes) {
                    Some((number, Frame::Open)) => table.start(number, None, connect()),
                    Some((number, frame)) => table.deliver(number, frame),
                    None => Err(Broken::Protocol),
                };
                if let Err(broken) = handled {
                    return broken;
                }
            }
            Some(Ok(number)) = table.tasks.join_next() => drop(table.open.remove(&number)),
        }
    }
}

/// The connections of one end. Dropping it resets them.
struct Table {
    to: mpsc::Sender<Bytes>,
    open: BTreeMap<u32, Entry>,
    tasks: JoinSet<u32>,
}

/// Dropping it tells the connection's task that the other end is gone.
struct Entry {
    /// Data to write, or `None` at its end. `room` bounds it.
    inbox: mpsc::UnboundedSender<Option<Bytes>>,
    ended: bool,
    windows: Arc<Windows>,
}

struct Windows {
    /// Bytes that this end may still send.
    credit: Semaphore,
    /// Bytes that the other end may still send.
    room: Semaphore,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.windows.credit.close();
    }
}

impl Table {
    fn new(to: mpsc::Sender<Bytes>) -> Self {
        Self { to, open: BTreeMap::new(), tasks: JoinSet::new() }
    }

    fn start(
        &mut self,
        number: u32,
        first: Option<Frame>,
        socket: impl Future<Output = Result<Socket, String>> + Send + 'static,
    ) -> Result<(), Broken> {
        // Connections that the other end has finished may still be ending here.
        if self.open.contains_key(&number) || self.tasks.len() >= 4 * CONNECTIONS_MAX {
            return Err(Broken::Protocol);
        }
        let (sender, inbox) = mpsc::unbounded_channel();
        let windows = Arc::new(Windows { credit: Semaphore::new(WINDOW), room: Semaphore::new(WINDOW) });
        self.open.insert(number, Entry { inbox: sender, ended: false, windows: Arc::clone(&windows) });
        let connection = Connection { number, to: self.to.clone(), windows };
        self.tasks.spawn(async move {
            if let Some(first) = first {
                connection.send(first).await;
            }
            let last = match socket.await {
                Ok((socket, _place)) => {
                    connection.carry(socket, inbox).await.is_none().then_some(Frame::Reset)
                }
                Err(why) => Some(Frame::Refused(why)),
            };
            if let Some(last) = last {
                connection.send(last).await;
            }
            number
        });
        Ok(())
    }

    /// Never waits. Frames for a connection that has ended are ignored.
    fn deliver(&mut self, number: u32, frame: Frame) -> Result<(), Broken> {
        let Some(entry) = self.open.get_mut(&number) else { return Ok(()) };
        let Windows { credit, room } = &*entry.windows;
        match frame {
            Frame::Data(data) if !entry.ended => {
                room.try_acquire_many(data.len() as u32).map_err(|_| Broken::Protocol)?.forget();
                entry.inbox.send(Some(data)).ok();
            }
            Frame::End if !entry.ended => {
                entry.ended = true;
                entry.inbox.send(None).ok();
            }
            Frame::Credit(bytes) if bytes as usize <= WINDOW.saturating_sub(credit.available_permits()) => {
                credit.add_permits(bytes as usize);
            }
            Frame::Reset | Frame::Refused(_) => drop(self.open.remove(&number)),
            Frame::Open | Frame::Data(_) | Frame::End | Frame::Credit(_) => return Err(Broken::Protocol),
        }
        Ok(())
    }

    async fn drain(mut self) -> Broken {
        self.open.clear();
        tokio::time::timeout(DRAIN, self.tasks.join_all()).await.ok();
        Broken::Closed
    }
}

struct Connection {
    number: u32,
    to: mpsc::Sender<Bytes>,
    windows: Arc<Windows>,
}

impl Connection {
    async fn send(&self, frame: Frame) -> Option<()> {
        self.to.send(frame.encode(self.number)).await.ok()
    }

    /// Copies both directions to their ends; `None` if the connection broke.
    async fn carry(
        &self,
        mut socket: TcpStream,
        mut inbox: mpsc::UnboundedReceiver<Option<Bytes>>,
    ) -> Option<()> {
        socket.set_nodelay(true).ok();
        // Unless both directions end in order, closing sends a reset: a truncated transfer must not look complete.
        set_socket_linger(&socket, Some(Duration::ZERO)).ok();
        let (mut reader, mut writer) = socket.split();
        let (written, all_written) = oneshot::channel();
        let read = async {
            let mut buffer = vec![0; PAYLOAD_MAX];
            while let length @ 1.. = reader.read(&mut buffer).await.ok()? {
                // An error ends nothing here: data that was received before the reset is still to be written.
                match self.windows.credit.acquire_many(length as u32).await {
                    Ok(credit) => credit.forget(),
                    Err(_) => return std::future::pending().await,
                }
                self.send(Frame::Data(Bytes::copy_from_slice(&buffer[..length]))).await?;
            }
            self.send(Frame::End).await?;
            all_written.await.ok()
        };
        let write = async {
            let mut written = Some(written);
            while let Some(next) = inbox.recv().await {
                match next {
                    Some(data) if written.is_some() && writer.write_all(&data).await.is_ok() => {
                        self.windows.room.add_permits(data.len());
                        self.send(Frame::Credit(data.len() as u32)).await;
                    }
                    // What the peer sent before it closed, often an error message, is still to be read.
                    Some(_) => written = None,
                    None => {
                        writer.shutdown().await.ok();
                        written.take().and_then(|written| written.send(()).ok());
                    }
                }
            }
        };
        let ended = tokio::select! {
            biased;
            ended = read => ended,
            () = write => None,
        };
        ended.and_then(|()| set_socket_linger(&socket, None).ok())
    }
}
