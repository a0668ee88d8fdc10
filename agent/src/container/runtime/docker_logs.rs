//! Reads a container's log with the time and stream of each entry.
//!
//! It does not use bollard, whose buffer grows to 400 KB for each log that is read slowly, and whose `since` is in seconds.

use std::pin::Pin;

use bytes::{Buf, Bytes, BytesMut};
use futures::future::Fuse;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use http::Request;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::net::UnixStream;

use super::EngineError;

const BUFFER: usize = 16 << 10;
/// A frame begins with its stream, three zeros and its length.
const HEADER: usize = 8;
/// Docker divides lines at 16 KiB, and replaces each invalid byte with three.
const FRAME_MAX: usize = 256 << 10;

/// A line of a container's output, or a part of a long one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// When Docker received it, in nanoseconds since 1970.
    pub at: u64,
    /// It was written to standard error.
    pub stderr: bool,
    /// With the line feed, if the line ends here.
    pub data: Bytes,
}

/// Which entries to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRange {
    /// None before this time, in nanoseconds since 1970.
    pub since: u64,
    /// Only the last so many of those that exist.
    pub tail: Option<u32>,
    /// Also later ones, until the container stops.
    pub follow: bool,
}

impl LogRange {
    /// The last entries.
    #[must_use]
    pub const fn last(entries: u32) -> Self {
        Self { since: 0, tail: Some(entries), follow: false }
    }
}

pub(super) type Connection = Pin<Box<Fuse<http1::Connection<TokioIo<UnixStream>, Empty<Bytes>>>>>;

pub(super) fn entries(
    socket: &str,
    id: &str,
    range: LogRange,
) -> BoxStream<'static, Result<LogEntry, EngineError>> {
    let tail = range.tail.map_or_else(|| "all".to_owned(), |tail| tail.to_string());
    let mut path =
        format!("/containers/{id}/logs?stdout=1&stderr=1&timestamps=1&follow={}&tail={tail}", range.follow);
    if range.since > 0 {
        path += &format!("&since={}.{:09}", range.since / 1_000_000_000, range.since % 1_000_000_000);
    }
    let frames = |(connection, body)| {
        stream::try_unfold(
            (connection, body, BytesMut::new()),
            |(mut connection, mut body, mut buffer)| async move {
                let entry = next(&mut connection, &mut body, &mut buffer).await?;
                Ok(entry.map(|entry| (entry, (connection, body, buffer))))
            },
        )
    };
    stream::once(open(socket.to_owned(), path)).map_ok(frames).try_flatten().boxed()
}

fn broken(error: impl ToString) -> EngineError {
    EngineError::NotAnswering(error.to_string())
}

/// Awaits `work`, which makes progress only while the connection is polled.
pub(super) async fn driving<T>(connection: &mut Connection, work: impl Future<Output = T>) -> T {
    tokio::pin!(work);
    tokio::select! {
        biased;
        done = &mut work => done,
        _ = connection => work.await,
    }
}

pub(super) async fn open(socket: String, path: String) -> Result<(Connection, Incoming), EngineError> {
    let stream = TokioIo::new(UnixStream::connect(socket).await.map_err(broken)?);
    let handshake = http1::Builder::new().max_buf_size(BUFFER).handshake(stream).await;
    let (mut sender, connection) = handshake.map_err(broken)?;
    let mut connection = Box::pin(connection.fuse());
    let request = Request::get(path).header("host", "docker").body(Empty::new()).map_err(broken)?;
    let response = driving(&mut connection, sender.send_request(request)).await.map_err(broken)?;
    match response.status().as_u16() {
        200 => Ok((connection, response.into_body())),
        404 | 409 => Err(EngineError::Gone("the container was removed".to_owned())),
        status => Err(EngineError::Refused(format!("Docker cannot read the log: HTTP {status}"))),
    }
}

async fn next(
    connection: &mut Connection,
    body: &mut Incoming,
    buffer: &mut BytesMut,
) -> Result<Option<LogEntry>, EngineError> {
    loop {
        if let Some(entry) = decode(buffer)? {
            return Ok(Some(entry));
        }
        let Some(frame) = driving(connection, body.frame()).await else { return Ok(None) };
        if let Some(data) = frame.map_err(broken)?.data_ref() {
            buffer.extend_from_slice(data);
        }
    }
}

/// Takes the first frame from the buffer, if it is complete.
fn decode(buffer: &mut BytesMut) -> Result<Option<LogEntry>, EngineError> {
    let Some(&[stream, _, _, _, length @ ..]) = buffer.first_chunk::<HEADER>() else { return Ok(None) };
    let invalid = || EngineError::Refused("Docker's log has an invalid entry".to_owned());
    let length = u32::from_be_bytes(length) as usize;
    if length > FRAME_MAX {
        return Err(invalid());
    }
    let Some(frame) = buffer.get(HEADER..HEADER + length) else { return Ok(None) };
    if !matches!(stream, 1 | 2) {
        return Err(EngineError::Refused(String::from_utf8_lossy(frame).trim().to_owned()));
    }
    let space = frame.iter().position(|byte| *byte == b' ').ok_or_else(invalid)?;
    let time =
        OffsetDateTime::parse(&String::from_utf8_lossy(&frame[..space]), &Rfc3339).map_err(|_| invalid())?;
    let at = u64::try_from(time.unix_timestamp_nanos()).map_err(|_| invalid())?;
    // A copy, so that an entry that is kept does not keep the buffer.
    let data = Bytes::copy_from_slice(&frame[space + 1..]);
    buffer.advance(HEADER + length);
    Ok(Some(LogEntry { at, stderr: stream == 2, data }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_decoded_once_it_is_complete() {
        let frame = b"\x02\0\0\0\0\0\0\x231970-01-01T00:00:01.000000002Z a b\n";
        let mut buffer = BytesMut::new();
        for byte in frame {
            assert_eq!(decode(&mut buffer), Ok(None));
            buffer.extend_from_slice(&[*byte]);
        }
        assert_eq!(
            decode(&mut buffer),
            Ok(Some(LogEntry { at: 1_000_000_002, stderr: true, data: "a b\n".into() }))
        );
        assert!(buffer.is_empty());
        assert!(decode(&mut BytesMut::from(&b"\x03\0\0\0\0\0\0\x05error"[..])).is_err());
        assert!(decode(&mut BytesMut::from(&b"\x01\0\0\0\xff\0\0\0"[..])).is_err());
    }
}
