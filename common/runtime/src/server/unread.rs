//! Limits the unread responses of each client key, because HTTP/2 buffers them for the lifetime of the connection.

use std::sync::Arc;

use http::HeaderMap;
use http_body::Frame;
use http_body_util::BodyExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Bytes;

/// A chunk of a response. Its permit is released when the chunk has been sent or discarded.
struct Chunk {
    data: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// Wraps a response body so that it ends with `RESOURCE_EXHAUSTED` if a chunk exceeds the remaining budget, counted in KiB.
pub(super) fn limited(body: Body, budget: Arc<Semaphore>) -> Body {
    Body::new(body.map_frame(move |frame| {
        let length = frame.data_ref().map_or(0, Bytes::len);
        let kib = u32::try_from(length.div_ceil(1024)).unwrap_or(u32::MAX);
        let Ok(taken) = Arc::clone(&budget).try_acquire_many_owned(kib) else {
            return Frame::trailers(refusal());
        };
        frame.map_data(|data| Bytes::from_owner(Chunk { data, _permit: taken }))
    }))
}

/// The trailers that abort a response. A body error would reach the client only as a broken connection.
fn refusal() -> HeaderMap {
    let mut trailers = HeaderMap::new();
    let why = "too many unread responses for this key: close stalled requests, then try again";
    // Only encoding the message can fail, and the code alone is sufficient.
    Status::resource_exhausted(why).add_header(&mut trailers).ok();
    trailers
}
