//! `muster tunnel` on the host: connects the operator's connections to a client port of a member.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use muster_model::ids::MemberId;
use muster_model::network::{Audience, Protocol};
use muster_model::plan::MemberPlan;
use muster_proto::agents::{TunnelFrame, TunnelRequest};
use muster_runtime::rpc;
use muster_runtime::tasks::{OnError, TaskGroup};
use muster_runtime::tunnel::{self, CONNECTIONS_MAX, QUEUE, Socket};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::shared::{Shared, side_channel};
use crate::state::identity_dir::Link;

/// Connections of all tunnels on this host.
const HOST_CONNECTIONS_MAX: usize = 2 * CONNECTIONS_MAX;
const CONNECT: Duration = Duration::from_secs(3);

/// The tunnels of one session with the leader. They end with it.
pub struct Tunnels {
    shared: Arc<Shared>,
    link: Arc<Link>,
    group: TaskGroup,
    places: Arc<Semaphore>,
}

impl Tunnels {
    /// Runs its tunnels in `group`.
    #[must_use]
    pub fn new(shared: Arc<Shared>, link: Arc<Link>, group: TaskGroup) -> Self {
        Self { shared, link, group, places: Arc::new(Semaphore::new(HOST_CONNECTIONS_MAX)) }
    }

    /// Calls the leader on a separate connection, and serves the tunnel until the operator closes it.
    pub fn begin(&self, request: TunnelRequest) {
        let (shared, link) = (Arc::clone(&self.shared), Arc::clone(&self.link));
        let (places, stop) = (Arc::clone(&self.places), self.group.token());
        let run = async move {
            let (to, frames) = mpsc::channel(QUEUE);
            let first =
                tokio_stream::once(TunnelFrame { request: request.request, ..TunnelFrame::default() });
            let frames = ReceiverStream::new(frames).map(|frame| TunnelFrame { request: 0, frame });
            let mut client = side_channel::open(&link).await?;
            let from = rpc::within(rpc::CALL, client.tunnel(first.chain(frames))).await?.into_inner();
            let from = from.map_while(|message| Some(message.ok()?.frame));
            let connect = || connect(Arc::clone(&shared), Arc::clone(&places), request);
            let reason = tunnel::serve(from, to, connect).await;
            tracing::debug!(%reason, "tunnel ended");
            Ok::<(), Status>(())
        };
        self.group.spawn("tunnel", OnError::Log, async move {
            stop.run_until_cancelled(run).await.unwrap_or(Ok(()))
        });
    }
}

/// The plan is consulted for every connection, because the member may have left and its address been reused.
async fn connect(
    shared: Arc<Shared>,
    places: Arc<Semaphore>,
    request: TunnelRequest,
) -> Result<Socket, String> {
    let address =
        shared.state().host.member(MemberId(request.member)).map(|member| address(member, request.port));
    let address = address.ok_or("the member is no longer on this host")?;
    let address = address.ok_or_else(|| format!("the member has no client port {}", request.port))?;
    let full = |_| format!("too many tunnel connections on this host (the limit is {HOST_CONNECTIONS_MAX})");
    let place = places.try_acquire_owned().map_err(full)?;
    match tokio::time::timeout(CONNECT, TcpStream::connect(address)).await {
        Ok(Ok(socket)) => Ok((socket, place)),
        Ok(Err(error)) => Err(format!("cannot connect to {address}: {error}")),
        Err(_) => Err(format!("cannot connect to {address}: timed out")),
    }
}

/// Where a member serves this port, if it declares it for clients.
fn address(member: &MemberPlan, port: u32) -> Option<SocketAddr> {
    let declared = member.rendered.ports.iter().find(|declared| {
        u32::from(declared.port) == port
            && declared.protocol == Protocol::Tcp
            && declared.audience != Audience::Members
    })?;
    let serves = |network| declared.only.as_ref().is_none_or(|only| only == network);
    let place = member.addresses.iter().find(|place| serves(&place.network))?;
    Some((place.address, declared.port).into())
}

#[cfg(test)]
mod tests {
    use muster_model::plan::PortSpec;

    use super::*;
    use crate::fixtures;

    #[test]
    fn only_declared_client_ports_have_an_address() {
        let mut member = fixtures::member(1);
        let port = |port, protocol, audience| PortSpec {
            port,
            protocol,
            audience,
            publish: None,
            only: None,
            allow: Vec::new(),
        };
        member.rendered.ports = vec![
            port(5432, Protocol::Tcp, Audience::Network),
            port(8008, Protocol::Tcp, Audience::Members),
            port(53, Protocol::Udp, Audience::Network),
        ];
        assert_eq!(address(&member, 5432), Some((member.addresses[0].address, 5432).into()));
        for other in [8008, 53, 22, 5432 + 65_536] {
            assert_eq!(address(&member, other), None, "{other}");
        }
    }
}
