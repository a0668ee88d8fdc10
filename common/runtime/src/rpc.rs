//! What every RPC shares: limits, deadlines, and the features that a client announces.

use std::future::Future;
use std::time::Duration;

use muster_model::compat::TYPED_REASONS;
use tonic::Status;
use tonic::metadata::{MetadataMap, MetadataValue};

/// Largest message in bytes, both directions. Set it on every generated client and server.
pub const MESSAGE_MAX: usize = 4 * 1024 * 1024;
/// Largest spec file in bytes, checked before it is parsed.
pub const SPEC_MAX: usize = 256 * 1024;
/// Longest wait for a TCP connection to one address.
pub const CONNECT: Duration = Duration::from_millis(1500);
/// Longest TLS handshake, on both sides.
pub const HANDSHAKE: Duration = Duration::from_secs(5);
/// The default deadline of a unary call.
pub const CALL: Duration = Duration::from_secs(10);
/// The HTTP/2 ping interval. Pings only close dead connections; host liveness is based on heartbeats.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// Longest wait for the answer to an HTTP/2 ping.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(4);
/// Streams that one connection may have open.
pub const STREAMS_MAX: u32 = 100;
/// HTTP/2 flow control windows in bytes: per stream, per connection.
pub const WINDOWS: (u32, u32) = (256 * 1024, 1024 * 1024);
/// Largest header list of a request in bytes.
pub const HEADERS_MAX: u32 = 16 * 1024;

/// The metadata key of a client's features, separated by commas.
pub const FEATURES: &str = "muster-features";

/// Announces in a request that the client reads codes and signals, and needs none of the phrases of 0.1.
pub fn announce(metadata: &mut MetadataMap) {
    metadata.insert(FEATURES, MetadataValue::from_static(TYPED_REASONS));
}

/// Whether the client that sent this request metadata called [`announce`].
#[must_use]
pub fn reads_typed_reasons(metadata: &MetadataMap) -> bool {
    let lists = metadata.get_all(FEATURES).iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|feature| feature.trim() == TYPED_REASONS)
}

/// Waits for `call` at most `deadline`.
///
/// # Errors
/// The call's own status, or `DEADLINE_EXCEEDED`. After that its outcome is unknown.
pub async fn within<T>(
    deadline: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(deadline, call).await {
        Ok(answer) => answer,
        Err(_) => Err(Status::deadline_exceeded(format!("no response within {deadline:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_that_announced_reads_typed_reasons() {
        let mut metadata = MetadataMap::new();
        assert!(!reads_typed_reasons(&metadata));
        announce(&mut metadata);
        assert!(reads_typed_reasons(&metadata));
        for (list, reads) in [("newer, typed-reasons", true), ("typed-reasons-2", false)] {
            metadata.insert(FEATURES, MetadataValue::from_static(list));
            assert_eq!(reads_typed_reasons(&metadata), reads, "{list}");
        }
    }

    #[tokio::test]
    async fn a_call_without_answer_ends_at_its_deadline() {
        let never = std::future::pending::<Result<(), Status>>();
        let status = within(Duration::from_millis(10), never).await.unwrap_err();
        assert_eq!(status.code(), tonic::Code::DeadlineExceeded);
    }
}
