//! A second connection to the leader for bulk data, so that it cannot delay heartbeats.

use std::sync::Arc;

use muster_proto::agents::agents_client::AgentsClient;
use muster_proto::identity::identity_client::IdentityClient;
use muster_runtime::{dial, rpc};
use tonic::Status;
use tonic::transport::Channel;

use crate::shared::handshake::hello;
use crate::state::identity_dir::Link;

/// Connects to the last known leader.
///
/// # Errors
/// No coordinator responds.
pub async fn open(link: &Link) -> Result<AgentsClient<Channel>, Status> {
    let tls = link.tls.client_config().map_err(|error| Status::internal(error.to_string()))?;
    let channel = dial::channel(Arc::clone(&link.endpoints), tls);
    rpc::within(rpc::CALL, IdentityClient::new(channel.clone()).hello(hello())).await?;
    Ok(AgentsClient::new(channel))
}
