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

/// The key file in the state directory until the host has joined. A token is bound to the first key that uses it, so a retry
/// after a lost response must present the same key.
pub const KEY: &str = "join.key";

/// The options of `muster-agent join`.
#[derive(Debug, Clone)]
pub struct JoinOptions {
    /// Coordinators to ask, `host:port`.
    pub coordinators: Vec<String>,
    pub token: String,
    /// The host's name in the platform. Defaults to its hostname.
    pub name: Option<String>,
    /// The host's public address. Defaults to the source address of the route to a coordinator.
    pub advertise: Option<String>,
    /// Failure domain.
    pub zone: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// Replace the identity and keep all other state.
    pub adopt: bool,
}

/// Joins a platform and returns the stored record.
///
/// # Errors
/// The host has already joined, the token is invalid, or no coordinator accepts the request.
pub async fn join(state: &Path, options: JoinOptions) -> anyhow::Result<Record> {
    let held = StateDir::open(state).context(
        "cannot open the state directory; if the agent is running, run `systemctl stop muster-agent` first",
    )?;
    let state = held.path();
    let dir = IdentityDir::new(state);
    if options.adopt {
        dir.undo_interrupted().context("cannot restore the identity after an interrupted adoption")?;
    } else if dir.exists() {
        let record = dir.record()?;
        bail!(
            "this host has already joined as `{}` in platform {}; use --adopt to move it to a rebuilt \
             platform",
            record.name,
            record.platform_name
        );
    }
    // A new host's plan generations start over, so a leftover plan would make all of them appear outdated.
    if !dir.exists()
        && let Some(plan) = Store::new(state).plan()?
    {
        bail!(
            "the state directory still has the plan of host {}; run `muster-agent uninstall --yes`, \
             which removes its containers and keeps their data, then join again",
            plan.host
        );
    }
    let token = options.token.parse::<JoinToken>()?.expect(TokenKind::Host)?;
    let name = match &options.name {
        Some(name) => Name::new(name)?,
        None if dir.exists() => dir.record()?.name,
        None => host_name()?,
    };
    // The key identifies the host, so an adoption keeps it.
    let waiting = state.join(KEY);
    let mesh = mesh_key_path(state);
    // A new host on an old disk needs a new mesh key, or peers could not tell it from its predecessor.
    if !dir.exists() && !waiting.exists() && mesh.exists() {
        std::fs::remove_file(&mesh).context("cannot remove the mesh key of the previous host")?;
    }
    let key = if dir.exists() { dir.key()? } else { NodeKey::load_or_create(&waiting)? };
    let request = JoinRequest {
        token: token.reveal().expose().clone(),
        csr_pem: key.csr(&name)?,
        name: name.to_string(),
        advertise: match options.advertise {
            Some(address) => address,
            None => own_address(&options.coordinators)?,
        },
        zone: options.zone.unwrap_or_default(),
        labels: options.labels.into_iter().collect(),
        mesh_key: mesh_key(state)?,
    };
    let reply = ask(&options.coordinators, &token, request).await?;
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
        adopted: options.adopt,
    };
    // Member ids start over in each platform. A new member would find foreign data under its id and never start.
    if !dir.exists() {
        let now = Timestamp(SystemClock::shared().now_ms());
        let moved = Volumes::open(state)?.move_all_to_quarantine(now).map_err(anyhow::Error::msg);
        moved.context("cannot quarantine the data of a previous platform")?;
    }
    dir.create(&key, &record, &reply.certificate_pem, &reply.ca_pem)?;
    if waiting.exists() {
        std::fs::remove_file(&waiting).context("cannot remove the temporary join key")?;
    }
    Ok(record)
}

/// Sends the join request to each coordinator in turn, because a partitioned one accepts connections but cannot commit.
/// Retries are safe: the same key may reuse the token.
async fn ask(coordinators: &[String], token: &JoinToken, request: JoinRequest) -> anyhow::Result<JoinReply> {
    let tls = tls::join_config(token.ca().clone(), SystemClock::shared())?;
    let (mut order, mut left) = (coordinators.to_vec(), coordinators.len());
    loop {
        left = left.saturating_sub(1);
        let channel = dial::channel(Endpoints::new(order.iter().cloned()), Arc::clone(&tls));
        match ask_first(channel, request.clone()).await {
            Err(status) if left > 0 && is_partitioned(&status) => order.rotate_left(1),
            answer => return answer.map_err(readable),
        }
    }
}

async fn ask_first(channel: Channel, request: JoinRequest) -> Result<JoinReply, Status> {
    let mut client = IdentityClient::new(channel).max_decoding_message_size(rpc::MESSAGE_MAX);
    rpc::within(rpc::CALL, client.hello(hello())).await?;
    Ok(rpc::within(rpc::CALL, client.join(request)).await?.into_inner())
}

/// Whether a coordinator was reached but could not serve the request. The dialer itself skips unreachable ones.
fn is_partitioned(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) && dial::unreachable(status).is_none()
}

/// Converts a status to a message: the unreachable addresses, or the coordinator's error.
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

/// The source address of the route to the first routable coordinator. No packet is sent.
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
    use muster_runtime::ca::{Ca, LEAF_LIFETIME};
    use muster_runtime::certificate::PeerCertificate;
    use muster_runtime::identity::{Identity as Who, Role};
    use muster_runtime::net::Listener;
    use muster_runtime::server::{self, Limits};
    use muster_runtime::tasks::TaskGroup;
    use muster_runtime::tls::{Credentials, Tls, Trust};
    use tonic::service::Routes;
    use tonic::{Request, Response};

    use super::*;

    /// A coordinator, and whether it has a quorum.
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

    /// Starts a fake coordinator and returns its address.
    async fn start(tasks: &TaskGroup, ca: &Ca, connected: bool) -> String {
        let (clock, key, shop) =
            (SystemClock::shared(), NodeKey::generate().unwrap(), Name::new("shop").unwrap());
        let who =
            Who { platform: shop.clone(), role: Role::Coordinator, id: shop.clone(), name: shop.clone() };
        let issued = ca.issue(&key.csr(&shop).unwrap(), &who, LEAF_LIFETIME, clock.now_ms()).unwrap();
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
    async fn a_join_continues_after_a_partitioned_coordinator() {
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
    async fn a_leftover_plan_prevents_a_join() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("agent");
        drop(StateDir::open(&state).unwrap());
        Store::new(&state).save_plan(&crate::fixtures::plan(9, Vec::new())).unwrap();
        let options = JoinOptions {
            coordinators: Vec::new(),
            token: String::new(),
            name: None,
            advertise: None,
            zone: None,
            labels: BTreeMap::new(),
            adopt: false,
        };
        let refused = join(&state, options).await.unwrap_err().to_string();
        assert!(refused.contains("`muster-agent uninstall --yes`"), "{refused}");
    }

    #[test]
    fn a_loopback_address_is_not_advertised() {
        let error = own_address(&["127.0.0.1:7400".to_owned()]).unwrap_err();
        assert!(error.to_string().contains("--advertise ADDRESS"), "{error}");
    }
}
