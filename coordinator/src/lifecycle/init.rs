//! `init` and `join`: create a coordinator's data directory.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use muster_model::ids::Name;
use muster_proto::identity as pb;
use muster_proto::identity::identity_client::IdentityClient;
use muster_runtime::ca::Ca;
use muster_runtime::clock::SystemClock;
use muster_runtime::context::Context;
use muster_runtime::dial::{self, Endpoints};
use muster_runtime::identity::{Identity, Role};
use muster_runtime::keys::NodeKey;
use muster_runtime::rpc;
use muster_runtime::seal::SealKey;
use muster_runtime::secret::Secret;
use muster_runtime::tls::join_config;
use muster_runtime::token::{JoinToken, TokenKind};

use crate::data_dir::{DataDir, KnownCoordinator, NodeFile};
use crate::pki::certificate_life;

/// Options of [`init`].
#[derive(Debug)]
pub struct Init {
    /// The platform's name.
    pub platform: Name,
    /// This coordinator's name.
    pub name: Name,
    /// The address at which other hosts reach this coordinator.
    pub advertise: SocketAddr,
    /// The Raft timeout preset: `lan`, `vps` or `wan`.
    pub timings: String,
    /// The file to which the first administrator's context is written.
    pub context: PathBuf,
}

/// A random ID that distinguishes platforms even if they have the same name.
fn platform_id() -> Result<String> {
    let mut bytes = [0_u8; 8];
    getrandom::fill(&mut bytes).map_err(std::io::Error::other)?;
    Ok(hex::encode(bytes))
}

/// Creates a platform: its CA, the first coordinator's identity, and the first administrator's context.
///
/// # Errors
/// The directory is in use, or a file cannot be written.
pub fn init(data_dir: &DataDir, options: &Init) -> Result<()> {
    data_dir.ensure_fresh()?;
    let now_ms = SystemClock::shared().now_ms();
    let ca = Ca::create(&options.platform, now_ms)?;
    // An interrupted `init` may have left a seal key.
    let seal = if data_dir.path("seal.key").exists() { data_dir.seal_key()? } else { SealKey::generate()? };
    let key = data_dir.key()?;
    let id = Name::new("1")?;
    let who = Identity {
        platform: options.platform.clone(),
        role: Role::Coordinator,
        id,
        name: options.name.clone(),
    };
    let certificate = ca.issue(&key.csr(&options.name)?, &who, certificate_life(), now_ms)?;
    let node = NodeFile {
        node: 1,
        name: options.name.clone(),
        platform_id: platform_id()?,
        platform: options.platform.clone(),
        advertise: options.advertise,
        timings: options.timings.clone(),
        known: vec![known(1, options.advertise, &key)],
        has_log: false,
        incarnation: 1,
    };
    let operator = first_operator(&ca, options, &key, now_ms)?;
    operator.store(&options.context)?;
    ca.store(&data_dir.bootstrap())?;
    data_dir.store_first_operator(&operator.certificate_pem)?;
    data_dir.store(&node, &certificate.pem, ca.pem(), &seal)
}

pub(crate) fn known(node: u64, endpoint: SocketAddr, key: &NodeKey) -> KnownCoordinator {
    KnownCoordinator { node, endpoint: endpoint.to_string(), key_digest: key.digest().to_string() }
}

pub(crate) fn first_operator(ca: &Ca, options: &Init, coordinator: &NodeKey, now_ms: u64) -> Result<Context> {
    let key = NodeKey::generate()?;
    let name = Name::new("first-admin")?;
    let who = Identity {
        platform: options.platform.clone(),
        role: Role::Admin,
        id: name.clone(),
        name: name.clone(),
    };
    let issued = ca.issue(&key.csr(&name)?, &who, certificate_life(), now_ms)?;
    Ok(Context {
        platform: options.platform.clone(),
        endpoints: vec![options.advertise.to_string()],
        pins: vec![coordinator.digest()],
        ca_pem: ca.pem().to_owned(),
        certificate_pem: issued.pem,
        key_pem: key.pem(),
    })
}

/// Instructions for moving a context file from this host to a workstation.
#[must_use]
pub fn import_instructions(context: &Path) -> String {
    let name = context.file_name().map_or(context, Path::new);
    format!(
        "copy {} to your workstation (it contains a private key: delete it here afterwards) and run \
         there:\n  muster context import {}",
        context.display(),
        name.display()
    )
}

/// Options of [`join`].
#[derive(Debug)]
pub struct Join {
    /// Addresses of existing coordinators.
    pub coordinators: Vec<String>,
    pub token: String,
    /// This coordinator's name.
    pub name: Name,
    /// The address at which other hosts reach this coordinator.
    pub advertise: SocketAddr,
    /// The Raft timeout preset: `lan`, `vps` or `wan`.
    pub timings: String,
}

/// Exchanges a join token for this coordinator's certificate, node ID and seal key.
///
/// # Errors
/// The directory is in use, the token is rejected, or no leader responds.
pub async fn join(data_dir: &DataDir, options: &Join) -> Result<()> {
    data_dir.ensure_fresh()?;
    let token: JoinToken = options.token.parse()?;
    let token = token.expect(TokenKind::Coordinator)?;
    let key = data_dir.key()?;
    let endpoints = Endpoints::new(options.coordinators.iter().cloned());
    let tls = join_config(token.ca().clone(), SystemClock::shared())?;
    let csr = key.csr(&options.name)?;
    let request = pb::JoinRequest {
        token: token.reveal().expose().clone(),
        csr_pem: csr,
        name: options.name.to_string(),
        advertise: options.advertise.to_string(),
        ..pb::JoinRequest::default()
    };
    let reply = send_join(&endpoints, tls, request).await?;
    // Bootstrap files left by an interrupted `init` would make the first run create a separate platform.
    data_dir.end_bootstrap()?;
    let seal: [u8; 32] =
        reply.seal_key.as_ref().try_into().context("the coordinator sent no encryption key for secrets")?;
    let known = reply.coordinators.iter();
    let node = NodeFile {
        node: reply.id.parse().context("the coordinator sent no valid node number")?,
        name: options.name.clone(),
        platform_id: reply.platform_id,
        platform: Name::new(reply.platform_name)?,
        advertise: options.advertise,
        timings: options.timings.clone(),
        known: known
            .map(|c| KnownCoordinator {
                node: c.node,
                endpoint: c.address.clone(),
                key_digest: c.key_digest.clone(),
            })
            .collect(),
        has_log: false,
        incarnation: reply.incarnation.max(1),
    };
    data_dir.store(&node, &reply.certificate_pem, &reply.ca_pem, &SealKey::from_secret(Secret::new(seal)))
}

/// Sends the join request, following redirects to the leader: only the leader can change the membership.
async fn send_join(
    endpoints: &Arc<Endpoints>,
    tls: Arc<rustls::ClientConfig>,
    request: pb::JoinRequest,
) -> Result<pb::JoinReply> {
    let mut last = None;
    for _ in 0..20 {
        let channel = dial::channel(Arc::clone(endpoints), Arc::clone(&tls));
        let call = rpc::within(rpc::CALL, IdentityClient::new(channel).join(request.clone())).await;
        match call {
            Ok(reply) => return Ok(reply.into_inner()),
            Err(status) if status.code() == tonic::Code::Unavailable => {
                // The server was verified against the token's CA, so its redirect is trusted even to an unknown address.
                if let Some(leader) = status.metadata().get("muster-leader").and_then(|l| l.to_str().ok()) {
                    let others = endpoints.list().iter().filter(|known| *known != leader).cloned().collect();
                    endpoints.replace([vec![leader.to_owned()], others].concat());
                }
                last = Some(status);
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            Err(status) => bail!("{}", status.message()),
        }
    }
    bail!("no leader responded: {}", last.map(|s| s.message().to_owned()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_import_command_uses_only_the_file_name() {
        let value = import_instructions(Path::new("/var/lib/muster/coordinator/admin.context.json"));
        assert!(value.starts_with("copy /var/lib/muster/coordinator/admin.context.json "), "{value}");
        assert!(value.ends_with("\n  muster context import admin.context.json"), "{value}");
    }
}
