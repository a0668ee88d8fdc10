//! Hands this coordinator's log lines and spans to an agent.

use std::net::SocketAddr;
use std::time::Duration;

use muster_model::ids::HostId;
use muster_proto::agents::{CollectReply, CollectRequest};
use tonic::Status;

use crate::shared::Parts;

/// How long a request waits for a batch.
const WAIT: Duration = Duration::from_secs(20);

pub async fn collect(parts: &Parts, host: &HostId, request: &CollectRequest) -> Result<CollectReply, Status> {
    let outbox = parts.outboxes.named(&request.signal);
    let outbox = outbox.ok_or_else(|| Status::invalid_argument("signal: expected `logs` or `traces`"))?;
    let (reply, is_preferred) = origin(parts, host)?;
    let next = tokio::time::timeout(WAIT, outbox.collect(host, is_preferred, request.received));
    Ok(match parts.tasks.token().run_until_cancelled(next).await {
        Some(Ok((sequence, data))) => CollectReply { sequence, data, ..reply },
        Some(Err(_)) => reply,
        None => return Err(Status::unavailable("this coordinator is stopping")),
    })
}

/// Who this coordinator is, and whether the asking agent is on its host. If no agent is, any will do.
fn origin(parts: &Parts, asking: &HostId) -> Result<(CollectReply, bool), Status> {
    let (status, state) = (parts.consensus.status(), parts.replica.state());
    if !state.hosts.contains_key(asking) {
        return Err(Status::permission_denied("this host is not part of the platform"));
    }
    let me = status.members.iter().find(|member| member.node.id == status.node);
    let address = me.and_then(|me| me.node.endpoint.parse::<SocketAddr>().ok()).map(|address| address.ip());
    let local = state.hosts.iter().find(|(_, host)| Some(host.address) == address);
    let reply = CollectReply {
        node: status.node,
        name: state
            .coordinators
            .get(&status.node)
            .map_or_else(|| status.node.to_string(), ToString::to_string),
        host: local.map(|(_, host)| host.name.to_string()).unwrap_or_default(),
        ..CollectReply::default()
    };
    Ok((reply, local.is_none_or(|(id, _)| id == asking)))
}
