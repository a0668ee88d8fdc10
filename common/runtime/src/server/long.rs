//! Requests with long messages: each takes memory until it is answered, so one key may have only a few at once. Their
//! answers take some until they are read.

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

/// Bytes that any request may bring; nearly all bring less.
pub(super) const SHORT: usize = 8 * 1024;

/// Taken by a request once it is long; given back when it was both read and answered.
type Place = Arc<OnceLock<OwnedSemaphorePermit>>;

/// All services behind the limit.
#[derive(Debug, Clone)]
pub(super) struct LongLimit(pub Routes);

impl Service<http::Request<Body>> for LongLimit {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<http::Request<Body>>::poll_ready(&mut self.0, cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        // Without a certificate every request took a place before, however short it is.
        let peer = request.extensions().get::<Peer>().filter(|peer| peer.certificate.is_some());
        let Some((places, room)) = peer.map(|peer| (Arc::clone(&peer.calls), Arc::clone(&peer.unread)))
        else {
            return Box::pin(self.0.call(request));
        };
        let place = Place::default();
        let taken = Arc::clone(&place);
        let answer = self.0.call(request.map(|body| limited(body, places, taken)));
        Box::pin(async move {
            let answer = answer.await;
            drop(place);
            answer.map(|answer| answer.map(|body| unread::limited(body, room)))
        })
    }
}

/// The same body; it ends with an error if it gets long and there is no place for it.
fn limited(body: Body, places: Arc<Semaphore>, place: Place) -> Body {
    let mut read = 0;
    let frames = BodyStream::new(body).map(move |frame| {
        let frame = frame?;
        read += frame.data_ref().map_or(0, |data| data.len());
        if read > SHORT && place.get().is_none() {
            let refused = |_| Status::resource_exhausted("too many concurrent large requests with this key");
            place.set(Arc::clone(&places).try_acquire_owned().map_err(refused)?).ok();
        }
        Ok::<_, Status>(frame)
    });
    Body::new(StreamBody::new(frames))
}
