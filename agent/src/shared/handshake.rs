//! The request that opens each connection to a coordinator and negotiates the protocol version.

use muster_proto::identity::HelloRequest;
use muster_proto::{PROTOCOL_MAX, PROTOCOL_MIN};

/// The first call on every connection.
#[must_use]
pub fn hello() -> HelloRequest {
    HelloRequest {
        protocol_min: PROTOCOL_MIN,
        protocol_max: PROTOCOL_MAX,
        features: Vec::new(),
        program: concat!("muster-agent ", env!("CARGO_PKG_VERSION")).to_owned(),
        checks: None,
    }
}
