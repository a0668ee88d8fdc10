//! The frames of a tunnel: a type byte, a big-endian 32-bit connection number, and a payload.

use prost::bytes::Bytes;

/// Largest payload in bytes.
pub const PAYLOAD_MAX: usize = 32 * 1024;

/// What one end tells the other about a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// The operator's end accepted a connection.
    Open,
    /// Bytes of the connection, never more than the receiver has given credit for.
    Data(Bytes),
    /// No more data follows. The other direction stays open.
    End,
    /// This many bytes were written to the socket, so as many more may be sent.
    Credit(u32),
    /// The connection is broken.
    Reset,
    /// The agent could not connect, for this reason.
    Refused(String),
}

impl Frame {
    pub fn encode(&self, connection: u32) -> Bytes {
        let with = |kind: u8, payload: &[u8]| {
            Bytes::from([&[kind], &connection.to_be_bytes()[..], payload].concat())
        };
        match self {
            Self::Open => with(1, &[]),
            Self::Data(data) => with(2, data),
            Self::End => with(3, &[]),
            Self::Credit(bytes) => with(4, &bytes.to_be_bytes()),
            Self::Reset => with(5, &[]),
            Self::Refused(why) => with(6, why.as_bytes()),
        }
    }

    /// The connection number and the frame; `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<(u32, Self)> {
        let (kind, rest) = bytes.split_first()?;
        let (connection, payload) = rest.split_first_chunk()?;
        let frame = match (kind, payload.len()) {
            (1, 0) => Self::Open,
            // A copy: a slice would keep the whole receive buffer alive while the frame is queued.
            (2, 1..=PAYLOAD_MAX) => Self::Data(Bytes::copy_from_slice(payload)),
            (3, 0) => Self::End,
            (4, _) => Self::Credit(u32::from_be_bytes(payload.try_into().ok()?)),
            (5, 0) => Self::Reset,
            (6, ..=PAYLOAD_MAX) => Self::Refused(String::from_utf8_lossy(payload).into_owned()),
            _ => return None,
        };
        Some((u32::from_be_bytes(*connection), frame))
    }
}
