//! Limits the concurrent large requests of each client key, because each holds memory until it is handled. Also applies the
//! limit on unread responses.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures::StreamExt as _;
use futures::future::BoxFuture;
use http_body_util::{BodyStream, StreamBody};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tower::Service;

use super::{Peer, unread};

/// The size in bytes up to which a request needs no permit. Nearly all requests are smaller.
pub(super) const SHORT: usize = 8 * 1024;

/// Acquired when a request becomes large, and released once it has been both read and handled.
type Permit = Arc<OnceLock<OwnedSemaphorePermit>>;

/// Applies the limits to all routes.
#[derive(Debug, Clone)]
pub(super) struct LargeRequestLimit(pub Routes);

impl Service<http::Request<Body>> for LargeRequestLimit {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<http::Request<Body>>::poll_ready(&mut self.0, cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        // An anonymous request already holds a permit, whatever its size.
        let peer = request.extensions().get::<Peer>().filter(|peer| peer.certificate.is_some());
        let Some((permits, budget)) = peer.map(|peer| (Arc::clone(&peer.calls), Arc::clone(&peer.unread)))
        else {
            return Box::pin(self.0.call(request));
        };
        let permit = Permit::default();
        let taken = Arc::clone(&permit);
        let answer = self.0.call(request.map(|body| limited(body, permits, taken)));
        Box::pin(async move {
            let answer = answer.await;
            drop(permit);
            answer.map(|answer| answer.map(|body| unread::limited(body, budget)))
        })
    }
}

/// Wraps a request body so that it fails if it becomes large while no permit is available.
fn limited(body: Body, permits: Arc<Semaphore>, permit: Permit) -> Body {
    let mut read = 0;
    let frames = BodyStream::new(body).map(move |frame| {
        let frame = frame?;
        read += frame.data_ref().map_or(0, |data| data.len());
        if read > SHORT && permit.get().is_none() {
            let refused = |_| Status::resource_exhausted("too many concurrent large requests with this key");
            permit.set(Arc::clone(&permits).try_acquire_owned().map_err(refused)?).ok();
        }
        Ok::<_, Status>(frame)
    });
    Body::new(StreamBody::new(frames))
}
