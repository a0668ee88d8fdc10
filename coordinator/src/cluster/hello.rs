//! Sends `Hello` to another coordinator, to learn its version and what it finds about this one.

use std::time::Duration;

use muster_proto::identity::identity_client::IdentityClient;
use muster_proto::identity::{HelloReply, HelloRequest};
use muster_proto::{PROTOCOL_MAX, PROTOCOL_MIN};
use muster_runtime::dial::connect_to;
use muster_runtime::error_code::{self, ErrorCode};
use muster_runtime::keys::KeyDigest;
use muster_runtime::rpc;
use muster_runtime::tls::Tls;

use crate::cluster::checks::{Checks, Findings, read_findings, write_checks};

/// The name and version that this binary reports.
pub const PROGRAM: &str = concat!("muster-coordinator ", env!("CARGO_PKG_VERSION"));

/// Timeout of a `Hello` to one coordinator.
pub const WAIT: Duration = Duration::from_millis(1_200);

/// The feature that a coordinator confirms if it reads this state format.
#[must_use]
pub fn format_feature(format: u32) -> String {
    format!("state-format-{format}")
}

/// The result of sending `Hello` to a coordinator.
#[derive(Debug)]
pub enum HelloOutcome {
    /// Its reply, and the findings in it.
    Hello(Box<HelloReply>, Findings),
    /// The peer rejected this node's certificate as revoked.
    Revoked,
    /// No response, or any other error.
    Nothing,
}

/// Sends a plain `Hello` to the coordinator with this key.
pub async fn hello(endpoint: &str, key: &str, tls: &Tls) -> HelloOutcome {
    check(endpoint, key, tls, &Checks::default(), WAIT).await
}

/// Sends a `Hello` with checks to the coordinator with this key.
pub async fn check(endpoint: &str, key: &str, tls: &Tls, checks: &Checks, wait: Duration) -> HelloOutcome {
    greet(endpoint, key, tls, Vec::new(), checks, wait).await
}

/// Whether the coordinator with this key responds and confirms a feature.
pub async fn supports(endpoint: &str, key: &str, tls: &Tls, feature: &str, wait: Duration) -> bool {
    let answer = greet(endpoint, key, tls, vec![feature.to_owned()], &Checks::default(), wait).await;
    matches!(answer, HelloOutcome::Hello(reply, _) if reply.features.iter().any(|confirmed| confirmed == feature))
}

async fn greet(
    endpoint: &str,
    key: &str,
    tls: &Tls,
    features: Vec<String>,
    checks: &Checks,
    wait: Duration,
) -> HelloOutcome {
    let (Ok(key), Ok(config)) = (key.parse::<KeyDigest>(), tls.client_config()) else {
        return HelloOutcome::Nothing;
    };
    let mut request = HelloRequest {
        protocol_min: PROTOCOL_MIN,
        protocol_max: PROTOCOL_MAX,
        features,
        program: PROGRAM.to_owned(),
        checks: None,
    };
    write_checks(&mut request, checks);
    let ask = async {
        let channel = connect_to(endpoint, &key, config).await.ok()?;
        Some(rpc::within(wait, IdentityClient::new(channel).hello(request)).await)
    };
    match tokio::time::timeout(wait, ask).await {
        Ok(Some(Ok(reply))) => {
            let findings = read_findings(reply.get_ref(), checks);
            HelloOutcome::Hello(Box::new(reply.into_inner()), findings)
        }
        Ok(Some(Err(status))) if error_code::of(&status) == Some(ErrorCode::Revoked) => HelloOutcome::Revoked,
        _ => HelloOutcome::Nothing,
    }
}
