//! Answers that their callers do not read. HTTP/2 keeps them for as long as the connection lives, so one key may leave
//! only so much unread.

use std::sync::Arc;

use http::HeaderMap;
use http_body::Frame;
use http_body_util::BodyExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Bytes;

/// A part of an answer. Its room is given back once its last byte has gone out, or nobody waits for it any more.
struct Part {
    data: Bytes,
    _room: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// The same body; it ends with a refusal if there is no room for what comes next. `room` is counted in KiB.
pub(super) fn limited(body: Body, room: Arc<Semaphore>) -> Body {
    Body::new(body.map_frame(move |frame| {
        let length = frame.data_ref().map_or(0, Bytes::len);
        let kib = u32::try_from(length.div_ceil(1024)).unwrap_or(u32::MAX);
        let Ok(taken) = Arc::clone(&room).try_acquire_many_owned(kib) else {
            return Frame::trailers(refusal());
        };
        frame.map_data(|data| Bytes::from_owner(Part { data, _room: taken }))
    }))
}

/// How an answer ends that is refused halfway. An error in its place would reach nobody: callers would see a connection that broke.
fn refusal() -> HeaderMap {
    let mut trailers = HeaderMap::new();
    let why = "too many unread responses for this key: close stalled requests, then try again";
    // Only the text could fail, and the code alone would do.
    Status::resource_exhausted(why).add_header(&mut trailers).ok();
    trailers
}
