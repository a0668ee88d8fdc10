//! `muster-agent join`: exchanges a join token for a certificate. Only the key is written before the coordinator accepts.

use std::collections::BTreeMap;
use std::net::{ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use muster_model::ids::{HostId, Name};
use muster_model::time::Timestamp;
use muster_proto::identity::identity_client::IdentityClient;
use muster_proto::identity::{JoinReply, JoinRequest};
use muster_runtime::clock::SystemClock;
use muster_runtime::dial::{self, Endpoints};
use muster_runtime::keys::NodeKey;
use muster_runtime::rpc;
use muster_runtime::state_dir::StateDir;
use muster_runtime::tls;
use muster_runtime::token::{JoinToken, TokenKind};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::shared::handshake::hello;
use crate::state::identity_dir::{Coordinator, IdentityDir, Record, mesh_key, mesh_key_path};
use crate::state::store::Store;
use crate::storage::volumes::Volumes;

/// In the state directory until the host has joined: a token is used up by its first key, so the same one is shown again when
/// an answer was lost.
pub const KEY: &str = "join.key";

/// What an operator says when a host joins.
#[derive(Debug, Clone)]
pub struct JoinOptions {
    /// Coordinators to ask, `host:port`.
    pub coordinators: Vec<String>,
    /// The token.
    pub token: String,
    /// Name of the host; absent = its host name.
    pub name: Option<String>,
    /// Its public address; absent = the one that reaches the coordinator.
    pub advertise: Option<String>,
    /// Failure domain.
    pub zone: Option<String>,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// Exchange the identity and keep everything else.
    pub adopt: bool,
}

/// Joins; the record that was written.
///
/// # Errors
/// The host has joined already, the token is wrong, or no coordinator agrees.
pub async fn join(state: &Path, wish: JoinOptions) -> anyhow::Result<Record> {
    let held = StateDir::open(state).context(
        "cannot open the state directory; if the agent is running, run `systemctl stop muster-agent` first",
    )?;
    let state = held.path();
    let dir = IdentityDir::new(state);
    if dir.exists() && !wish.adopt {
        let record = dir.record()?;
        bail!(
            "this host has already joined as `{}` in platform {}; use --adopt to move it to a rebuilt \
             platform",
            record.name,
            record.platform_name
        );
    }
    // Plans for a new host count from the beginning: all of them would be older than that one.
    if !dir.exists()
        && let Some(plan) = Store::new(state).plan()?
    {
        bail!(
            "the state directory still has the plan of host {}; run `muster-agent uninstall --yes`, \
             which removes its containers and keeps their data, then join again",
            plan.host
        );
    }
    let token = wish.token.parse::<JoinToken>()?.expect(TokenKind::Host)?;
    let name = match &wish.name {
        Some(name) => Name::new(name)?,
        None if dir.exists() => dir.record()?.name,
        None => host_name()?,
    };
    // The key is the host: it survives an adoption.
    let waiting = state.join(KEY);
    let mesh = mesh_key_path(state);
    // A new host, even on an old disk: with the mesh key of the one before, both would be the same peer to all others.
    if !dir.exists() && !waiting.exists() && mesh.exists() {
        std::fs::remove_file(&mesh).context("cannot remove the mesh key of the previous host")?;
    }
    let key = if dir.exists() { dir.key()? } else { NodeKey::load_or_create(&waiting)? };
    let request = JoinRequest {
        token: token.reveal().expose().clone(),
        csr_pem: key.csr(&name)?,
        name: name.to_string(),
        advertise: match wish.advertise {
            Some(address) => address,
            None => own_address(&wish.coordinators)?,
        },
        zone: wish.zone.unwrap_or_default(),
        labels: wish.labels.into_iter().collect(),
        mesh_key: mesh_key(state)?,
    };
    let reply = ask(&wish.coordinators, &token, request).await?;
    let host = HostId::new(reply.id.clone())?;
    ensure!(
        host.as_str() == key.digest().short(),
        "the coordinator issued a certificate for a different key"
    );
    let coordinators = reply.coordinators.iter().map(|endpoint| Coordinator {
        address: endpoint.address.clone(),
        key: endpoint.key_digest.parse().ok(),
    });
    let record = Record {
        format: 1,
        platform_id: reply.platform_id.clone(),
        platform_name: reply.platform_name.clone(),
        host,
        name,
        coordinators: coordinators.collect(),
        adopted: wish.adopt,
    };
    // Each platform numbers its members from the beginning: one would find the data of another there, and be refused for ever.
    if !dir.exists() {
        let now = Timestamp(SystemClock::shared().now_ms());
        let moved = Volumes::open(state)?.put_all_aside(now).map_err(anyhow::Error::msg);
        moved.context("cannot quarantine the data of a previous platform")?;
    }
    dir.create(&key, &record, &reply.certificate_pem, &reply.ca_pem)?;
    if waiting.exists() {
        std::fs::remove_file(&waiting).context("cannot remove the temporary join key")?;
    }
    Ok(record)
}

/// Each one comes first once: one that does not reach the others answers, too, but agrees to nothing. The same key may use the
/// token again.
async fn ask(coordinators: &[String], token: &JoinToken, request: JoinRequest) -> anyhow::Result<JoinReply> {
    let tls = tls::join_config(token.ca().clone(), SystemClock::shared())?;
    let (mut order, mut left) = (coordinators.to_vec(), coordinators.len());
    loop {
        left = left.saturating_sub(1);
        let channel = dial::channel(Endpoints::new(order.iter().cloned()), Arc::clone(&tls));
        match ask_first(channel, request.clone()).await {
            Err(status) if left > 0 && is_cut_off(&status) => order.rotate_left(1),
            answer => return answer.map_err(readable),
        }
    }
}

async fn ask_first(channel: Channel, request: JoinRequest) -> Result<JoinReply, Status> {
    let mut client = IdentityClient::new(channel).max_decoding_message_size(rpc::MESSAGE_MAX);
    rpc::within(rpc::CALL, client.hello(hello())).await?;
    Ok(rpc::within(rpc::CALL, client.join(request)).await?.into_inner())
}

/// One that cannot be reached was followed by the next one already.
fn is_cut_off(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) && dial::unreachable(status).is_none()
}

/// A status in words for people: who could not be reached, or what the coordinator said.
fn readable(status: Status) -> anyhow::Error {
    match dial::unreachable(&status) {
        Some(unreachable) => anyhow::anyhow!("{unreachable}"),
        None => anyhow::anyhow!("{}", status.message()),
    }
}

fn host_name() -> anyhow::Result<Name> {
    let uname = rustix::system::uname();
    let text = uname.nodename().to_string_lossy().to_lowercase();
    let short = text.split('.').next().unwrap_or_default();
    Name::new(short).context("the system hostname is not a valid host name; set one with --name")
}

/// The address from which the first reachable coordinator would be reached. Sends nothing.
fn own_address(coordinators: &[String]) -> anyhow::Result<String> {
    let found = coordinators.iter().find_map(|coordinator| {
        let to = coordinator.to_socket_addrs().ok()?.next()?;
        let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = UdpSocket::bind(any).ok()?;
        socket.connect(to).ok()?;
        Some(socket.local_addr().ok()?.ip())
    });
    let found = found.filter(|address| !address.is_loopback() && !address.is_unspecified());
    let found = found.context(
        "cannot determine the address at which other hosts reach this host; set it with --advertise ADDRESS",
    )?;
    Ok(found.to_string())
}

#[cfg(test)]
mod tests {
    use muster_proto::identity::identity_server::{Identity, IdentityServer};
    use muster_proto::identity::{HelloReply, HelloRequest, RenewReply, RenewRequest};
    use muster_runtime::access::{Access, AccessTable, Revocations, Rule};
    use muster_runtime::audit::LogAudit;
    use muster_runtime::ca::{Ca, LEAF_LIFE};
    use muster_runtime::certificate::PeerCertificate;
    use muster_runtime::identity::{Identity as Who, Role};
    use muster_runtime::net::Listener;
    use muster_runtime::server::{self, Limits};
    use muster_runtime::tasks::TaskGroup;
    use muster_runtime::tls::{Credentials, Tls, Trust};
    use tonic::service::Routes;
    use tonic::{Request, Response};

    use super::*;

    /// A coordinator that reaches the others, or does not.
    #[derive(Debug)]
    struct Fake(bool);

    #[tonic::async_trait]
    impl Identity for Fake {
        async fn hello(&self, _: Request<HelloRequest>) -> Result<Response<HelloReply>, Status> {
            Ok(Response::new(HelloReply::default()))
        }

        async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
            let id = request.into_inner().name;
            let reply = JoinReply { id, ..JoinReply::default() };
            self.0.then(|| Response::new(reply)).ok_or_else(|| Status::unavailable("no leader"))
        }

        async fn renew(&self, _: Request<RenewRequest>) -> Result<Response<RenewReply>, Status> {
            Err(Status::unimplemented(""))
        }
    }

    impl Revocations for Fake {
        fn is_revoked(&self, _: &PeerCertificate) -> bool {
            false
        }
    }

    /// Where it listens.
    async fn start(tasks: &TaskGroup, ca: &Ca, connected: bool) -> String {
        let (clock, key, shop) =
            (SystemClock::shared(), NodeKey::generate().unwrap(), Name::new("shop").unwrap());
        let who =
            Who { platform: shop.clone(), role: Role::Coordinator, id: shop.clone(), name: shop.clone() };
        let issued = ca.issue(&key.csr(&shop).unwrap(), &who, LEAF_LIFE, clock.now_ms()).unwrap();
        let credentials = Credentials::new(&key, &issued.pem, ca.pem()).unwrap();
        let trust = Arc::new(Trust::new(shop, &[ca.pem()]).unwrap());
        let tls = Tls::new(Some(credentials), trust, Arc::default(), Arc::clone(&clock));
        let rows = ["/muster.identity.v1.Identity/Hello", "/muster.identity.v1.Identity/Join"];
        let access = Access {
            table: AccessTable::new(&rows.map(|row| (row, Rule::anyone()))).unwrap(),
            revocations: Arc::new(Fake(connected)),
            pins: Arc::default(),
            clock,
            audit: Arc::new(LogAudit),
        };
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let routes = Routes::new(IdentityServer::new(Fake(connected)));
        let config = tls.server_config().unwrap();
        server::start(tasks, listener, config, Arc::new(access), Limits::default(), routes);
        address
    }

    #[tokio::test]
    async fn a_coordinator_that_is_cut_off_from_the_others_is_not_the_last_one_asked() {
        let (tasks, shop) = (TaskGroup::new(), Name::new("shop").unwrap());
        let ca = Ca::create(&shop, SystemClock::shared().now_ms()).unwrap();
        let (alone, well) = (start(&tasks, &ca, false).await, start(&tasks, &ca, true).await);
        let token = JoinToken::generate(TokenKind::Host, ca.digest().clone()).unwrap();
        let request = JoinRequest { name: "h1".to_owned(), ..JoinRequest::default() };
        let reply = ask(&[alone.clone(), well], &token, request.clone()).await.unwrap();
        assert_eq!(reply.id, "h1");
        let error = ask(&[alone.clone(), alone], &token, request).await.unwrap_err();
        assert_eq!(error.to_string(), "no leader");
    }

    #[tokio::test]
    async fn nobody_joins_beside_the_plan_of_another_host() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("agent");
        drop(StateDir::open(&state).unwrap());
        Store::new(&state).save_plan(&crate::fixtures::plan(9, Vec::new())).unwrap();
        let wish = JoinOptions {
            coordinators: Vec::new(),
            token: String::new(),
            name: None,
            advertise: None,
            zone: None,
            labels: BTreeMap::new(),
            adopt: false,
        };
        let refused = join(&state, wish).await.unwrap_err().to_string();
        assert!(refused.contains("`muster-agent uninstall --yes`"), "{refused}");
    }

    #[test]
    fn nobody_else_reaches_a_host_at_its_loopback() {
        let error = own_address(&["127.0.0.1:7400".to_owned()]).unwrap_err();
        assert!(error.to_string().contains("--advertise ADDRESS"), "{error}");
    }
}
