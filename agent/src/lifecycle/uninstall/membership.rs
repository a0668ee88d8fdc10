//! Asks the coordinators whether this host still belongs to their platform.

use std::path::Path;
use std::sync::Arc;

use muster_proto::agents::ImageStateRequest;
use muster_proto::agents::agents_client::AgentsClient;
use muster_runtime::clock::SystemClock;
use muster_runtime::{dial, rpc};
use tonic::{Code, Status};

use crate::state::identity_dir::IdentityDir;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Membership {
    /// It never joined, or its identity is gone.
    None,
    /// The host was removed: its certificate is rejected.
    Removed,
    /// No coordinator could be queried.
    Unknown(String),
    /// A coordinator accepts the host.
    Member,
}

/// Tests the host's certificate with a call that has no effect: a status report for a nonexistent image push.
pub async fn membership(state: &Path) -> Membership {
    let dir = IdentityDir::new(state);
    if !dir.exists() {
        return Membership::None;
    }
    let link = match dir.link(SystemClock::shared()) {
        Ok(link) => link,
        Err(error) => return Membership::Unknown(format!("cannot use the host identity: {error:#}")),
    };
    let tls = match link.tls.client_config() {
        Ok(tls) => tls,
        Err(error) => return Membership::Unknown(error.to_string()),
    };
    let mut client = AgentsClient::new(dial::channel(Arc::clone(&link.endpoints), tls));
    let request = ImageStateRequest { sha256: String::new(), state: String::new(), text: String::new() };
    classify(rpc::within(rpc::CALL, client.image_state(request)).await.map(drop))
}

fn classify(answer: Result<(), Status>) -> Membership {
    let Err(status) = answer else { return Membership::Member };
    if let Some(unreachable) = dial::unreachable(&status) {
        return Membership::Unknown(unreachable.to_string());
    }
    match status.code() {
        Code::PermissionDenied => Membership::Removed,
        Code::Unavailable | Code::DeadlineExceeded => Membership::Unknown(status.message().to_owned()),
        _ => Membership::Member,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refused_certificate_says_that_the_host_was_removed() {
        assert_eq!(classify(Ok(())), Membership::Member);
        assert_eq!(classify(Err(Status::permission_denied("revoked"))), Membership::Removed);
        let unknown = classify(Err(Status::unavailable("nobody")));
        assert!(matches!(unknown, Membership::Unknown(_)));
        for status in [Status::failed_precondition("not leader"), Status::unauthenticated("expired")] {
            assert_eq!(classify(Err(status)), Membership::Member, "what answers is there");
        }
    }

    #[tokio::test]
    async fn a_host_that_never_joined_has_no_membership() {
        assert_eq!(membership(tempfile::tempdir().unwrap().path()).await, Membership::None);
    }
}
