//! The `Identity` service: version negotiation, joins and certificate renewal.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use muster_consensus::{Consensus, Member, Node};
use muster_core::state::command::{Command, CommandKind, HostRegistration};
use muster_core::state::{State, TokenRole};
use muster_model::ids::{HostId, Name, is_label};
use muster_model::time::{Millis, Timestamp};
use muster_proto::identity as pb;
use muster_proto::identity::identity_server::Identity as IdentityService;
use muster_proto::{PROTOCOL_MAX, PROTOCOL_MIN};
use muster_runtime::access;
use muster_runtime::audit::{Audit, Refusal};
use muster_runtime::certificate::PeerCertificate;
use muster_runtime::error_code::ErrorCode;
use muster_runtime::identity::{Identity, Role};
use muster_runtime::keys::KeyDigest;
use muster_runtime::net;
use muster_runtime::server::Peer;
use muster_runtime::token::{JoinToken, TokenKind};
use tonic::{Code, Request, Response, Status};

use crate::cluster::checks::{Findings, read_checks, write_findings};
use crate::cluster::group;
use crate::cluster::hello::{PROGRAM, WAIT, format_feature};
use crate::cluster::proposer::Proposer;
use crate::cluster::replica::Replica;
use crate::cluster::wall_clock::FilteredClock;
use crate::pki::authority::Authority;
use crate::pki::certificate_life;
use crate::rpc::errors;

/// The most certificates that [`IdentityService::renew`] allows one key per hour, or per third of their lifetime if shorter.
const RENEWALS_MAX: usize = 8;
const HOUR: Duration = Duration::from_secs(3600);
/// The hint for a host whose key was revoked.
const NEW_HOST_KEY: &str = "run `muster-agent uninstall --yes`, which stops its members and keeps their data, then join as a new \
     host without --adopt";
/// The hint for a coordinator whose key was revoked.
const NEW_COORDINATOR_KEY: &str =
    "move the coordinator's state directory (/var/lib/muster/coordinator) away and join again";

/// Most labels of a host.
const LABELS_MAX: usize = 64;
/// Timeout of a membership change or linearizable read.
const GROUP: Duration = Duration::from_secs(5);

/// Serves joining nodes and certificate holders.
pub struct Identities {
    pub consensus: Consensus,
    pub replica: Replica,
    pub proposer: Proposer,
    pub authority: Authority,
    /// Records denied requests.
    pub audit: Arc<dyn Audit>,
    /// A random ID of this process, to detect another process with the same identity.
    pub run: String,
    /// Confirms the clock steps of peers.
    pub clock: Arc<FilteredClock>,
}

#[tonic::async_trait]
impl IdentityService for Identities {
    async fn hello(&self, request: Request<pb::HelloRequest>) -> Result<Response<pb::HelloReply>, Status> {
        let key = access::certificate(&request).ok().map(|certificate| certificate.key.to_string());
        let hello = request.into_inner();
        let protocol = agree(hello.protocol_min, hello.protocol_max)?;
        let checks = read_checks(&hello);
        let caller_unreachable = match key.filter(|_| checks.reachability) {
            Some(key) => self.cannot_reach(&key).await,
            None => false,
        };
        let state = self.replica.state();
        let findings = Findings {
            key_unknown: checks.key_digest.as_ref().is_some_and(|key| is_unknown_key(&state, key)),
            caller_unreachable,
            clock_agrees: checks.clock_ms.is_some_and(|wall_ms| self.clock.confirms(wall_ms)),
            disk_full: self.consensus.status().disk_full,
        };
        let platform = state.platform.as_ref();
        let formats = (1..=muster_core::state::format::STATE_FORMAT).map(format_feature);
        let mut reply = pb::HelloReply {
            protocol,
            features: formats.filter(|feature| hello.features.contains(feature)).collect(),
            program: PROGRAM.to_owned(),
            platform_id: platform.map(|p| p.id.clone()).unwrap_or_default(),
            platform_name: platform.map(|p| p.name.to_string()).unwrap_or_default(),
            run: self.run.clone(),
            ca: self.authority.ca_mark(),
            findings: None,
            clock_ms: self.clock.system_ms(),
        };
        write_findings(&mut reply, &checks, findings);
        Ok(Response::new(reply))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::JoinReply>, Status> {
        let address = request.extensions().get::<Peer>().map(|peer| peer.address);
        let join = request.into_inner();
        let token = match self.checked_token(&join).await {
            Ok(token) => token,
            Err(status) => {
                if let (Some(address), true) = (address, status.code() != Code::Unavailable) {
                    let method = Some("Join".to_owned());
                    let reason = status.message().to_owned();
                    self.audit.refused(&Refusal { address, identity: None, method, reason });
                }
                return Err(status);
            }
        };
        let name = name_of("name", &join.name)?;
        let reply = match token.kind() {
            TokenKind::Host => self.join_host(&token, name, join).await?,
            TokenKind::Coordinator => self.join_coordinator(&token, name, &join).await?,
        };
        Ok(Response::new(reply))
    }

    async fn renew(&self, request: Request<pb::RenewRequest>) -> Result<Response<pb::RenewReply>, Status> {
        let old = access::certificate(&request)?.clone();
        let csr = request.into_inner().csr_pem;
        // The key must stay the same: the old certificate may have expired, and cannot vouch for another key.
        if request_key(&csr)? != old.key.as_str() {
            return Err(Status::permission_denied(
                "a certificate can be renewed only for the same key; join again to change the key",
            ));
        }
        if is_forgotten(&self.replica.state(), &old, self.authority.now()) {
            return Err(ErrorCode::NewContextRequired.status(
                Code::PermissionDenied,
                "this certificate has expired and its key is unknown: run `muster-coordinator admin issue` \
                 as root on a coordinator to get a new context",
            ));
        }
        let issued = match self.authority.reissue(&csr, &old) {
            Some(recent) => recent,
            None => {
                self.refuse_too_many(&old.key)?;
                self.authority.issue(&csr, &old.identity, &old.identity.to_string()).await
            }
        };
        let issued = issued.map_err(|error| refused_request(&error))?;
        Ok(Response::new(pb::RenewReply {
            certificate_pem: issued.pem,
            ca_pem: issued.ca_pem,
            coordinators: self.coordinators(),
        }))
    }
}

fn is_unknown_key(state: &State, key: &str) -> bool {
    !state.certificates.values().any(|row| row.key_digest == key)
}

fn refused_request(error: &anyhow::Error) -> Status {
    match error.downcast_ref::<muster_runtime::ca::CaError>() {
        Some(reason) => Status::invalid_argument(reason.to_string()),
        None => errors::internal(error),
    }
}

/// The newest protocol version that both sides support.
///
/// # Errors
/// The ranges do not overlap.
pub fn agree(min: u32, max: u32) -> Result<u32, Status> {
    let protocol = max.min(PROTOCOL_MAX);
    if protocol < min.max(PROTOCOL_MIN) {
        let ours = format!("{PROTOCOL_MIN} to {PROTOCOL_MAX}");
        let hint = "install versions that are at most one release apart";
        return Err(Status::failed_precondition(format!(
            "no common protocol version: this coordinator supports {ours}, the client {min} to {max}; \
             {hint}"
        )));
    }
    Ok(protocol)
}

fn name_of(field: &str, text: &str) -> Result<Name, Status> {
    Name::new(text).map_err(|error| Status::invalid_argument(format!("{field}: {error}")))
}

impl Identities {
    fn coordinators(&self) -> Vec<pb::Endpoint> {
        let endpoint = |member: Member| pb::Endpoint {
            node: member.node.id,
            address: member.node.endpoint,
            key_digest: member.node.key,
        };
        self.consensus.status().members.into_iter().map(endpoint).collect()
    }

    /// Whether a TCP connection to the coordinator with this key fails. Nothing is sent, so a slow peer counts as reachable.
    /// Returns `false` for a key that is not a member's.
    async fn cannot_reach(&self, key: &str) -> bool {
        let members = self.consensus.status().members;
        let Some(member) = members.iter().find(|member| member.node.key == key) else { return false };
        net::connect(&member.node.endpoint, WAIT).await.is_err()
    }

    fn platform(&self) -> Result<(String, Name), Status> {
        let state = self.replica.state();
        let platform =
            state.platform.as_ref().ok_or_else(|| Status::unavailable("the platform is not ready"))?;
        Ok((platform.id.clone(), platform.name.clone()))
    }

    /// Checks that a token exists before anything is proposed, so that guesses cannot fill the log. Whether it is still
    /// usable is decided when the entry is applied.
    async fn checked_token(&self, join: &pb::JoinRequest) -> Result<JoinToken, Status> {
        let token: JoinToken = join.token.parse().map_err(|e| Status::invalid_argument(format!("{e}")))?;
        let leads = self.consensus.watch_leadership().borrow().am_leader;
        // Only the leader can change the group.
        if token.kind() == TokenKind::Coordinator && !leads {
            return Err(errors::not_leader(group::leader_endpoint(&self.consensus).as_deref()));
        }
        self.consensus.linearizable(GROUP).await.map_err(|error| errors::read(&error))?;
        let ours = self.authority.ca_digests().map_err(|error| errors::internal(&error))?;
        if !ours.contains(token.ca()) {
            return Err(Status::permission_denied(
                "this join token belongs to another platform or predates a CA rotation: create a new one \
                 with `muster token`",
            ));
        }
        if !self.replica.state().tokens.contains_key(token.hash().as_str()) {
            return Err(Status::permission_denied(
                "this join token is not known: create a new one with `muster token`",
            ));
        }
        Ok(token)
    }

    /// Limits the rate of renewals, because each certificate stays in the state for a year.
    fn refuse_too_many(&self, key: &KeyDigest) -> Result<(), Status> {
        let life = certificate_life();
        let since = self.authority.now().0.saturating_sub(Millis::from(HOUR.min(life / 3)).0);
        let (state, life) = (self.replica.state(), Millis::from(life).0);
        let of_key = state.certificates.values().filter(|row| row.key_digest == key.as_str());
        if of_key.filter(|row| row.expires.0.saturating_sub(life) > since).count() < RENEWALS_MAX {
            return Ok(());
        }
        Err(Status::resource_exhausted(format!(
            "this key was issued {RENEWALS_MAX} certificates within the last hour: use the newest, or try \
             again later"
        )))
    }

    /// Rejects a revoked key before the token is consumed, since the node could do nothing after joining.
    fn refuse_revoked(&self, key: &str, hint: &str) -> Result<(), Status> {
        let state = self.replica.state();
        if state.certificates.values().any(|row| row.key_digest == key && row.revoked.is_some()) {
            return Err(Status::permission_denied(format!("the key of this host was revoked: {hint}")));
        }
        Ok(())
    }

    /// Consumes the token for this key. Only one key can succeed, but that key may retry.
    async fn use_token(&self, token: &JoinToken, role: TokenRole, user: &str) -> Result<u64, Status> {
        let what = CommandKind::UseToken { hash: token.hash().to_string(), role, user: user.to_owned() };
        let command = Command::from_actor(format!("joiner {}", &user[..16.min(user.len())]), None, what);
        let reply = self.proposer.propose(&command).await.map_err(|error| errors::change(&error))?;
        Ok(reply.index.0)
    }

    async fn join_host(
        &self,
        token: &JoinToken,
        name: Name,
        join: pb::JoinRequest,
    ) -> Result<pb::JoinReply, Status> {
        let address: IpAddr = join.advertise.parse().map_err(|_| {
            Status::invalid_argument(format!(
                "advertise: `{}` is not an IP address of the host",
                join.advertise
            ))
        })?;
        let (platform_id, platform) = self.platform()?;
        let key = request_key(&join.csr_pem)?;
        let id = HostId::new(&key[..16]).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let mut labels = checked_labels(join.labels)?;
        let mut zone = checked_zone(join.zone)?;
        // A rejoining host keeps its zone and labels unless it specifies new ones.
        if let Some(known) = self.replica.state().hosts.get(&id) {
            if zone.is_empty() {
                zone.clone_from(&known.zone);
            }
            if labels.is_empty() {
                labels.clone_from(&known.labels);
            }
        }
        if zone.is_empty() {
            zone = name.to_string();
        }
        self.refuse_taken_name(&name, &id)?;
        self.refuse_revoked(&key, NEW_HOST_KEY)?;
        self.use_token(token, TokenRole::Host, &key).await?;
        let host =
            HostRegistration { id: id.clone(), name: name.clone(), address, zone, labels, key_digest: key };
        let command = Command::from_actor(format!("host {name}"), None, self.registration(host));
        self.proposer.propose(&command).await.map_err(|error| errors::change(&error))?;
        let id_name = name_of("id", id.as_str())?;
        let who = Identity { platform: platform.clone(), role: Role::Agent, id: id_name, name };
        let issued = self.authority.issue(&join.csr_pem, &who, &who.to_string()).await;
        let issued = issued.map_err(|error| refused_request(&error))?;
        Ok(pb::JoinReply {
            certificate_pem: issued.pem,
            ca_pem: issued.ca_pem,
            platform_id,
            platform_name: platform.to_string(),
            id: id.to_string(),
            coordinators: self.coordinators(),
            seal_key: bytes::Bytes::new(),
            incarnation: 0,
        })
    }

    /// The command that registers a host. After a recovery, an unknown host may have joined earlier and already run members.
    fn registration(&self, host: HostRegistration) -> CommandKind {
        let state = self.replica.state();
        let recovered = state.platform.as_ref().is_some_and(|platform| platform.incarnation > 1);
        let found = recovered && !state.hosts.contains_key(&host.id);
        if found { CommandKind::RegisterFoundHost(host) } else { CommandKind::RegisterHost(host) }
    }

    /// Rejects a duplicate name before the token is consumed.
    fn refuse_taken_name(&self, name: &Name, id: &HostId) -> Result<(), Status> {
        let state = self.replica.state();
        match state.host_named(name) {
            Some((other, _)) if other != id => Err(Status::already_exists(format!(
                "a host named {name} already exists: join with a different --name"
            ))),
            _ => Ok(()),
        }
    }

    async fn join_coordinator(
        &self,
        token: &JoinToken,
        name: Name,
        join: &pb::JoinRequest,
    ) -> Result<pb::JoinReply, Status> {
        let address: SocketAddr = join.advertise.parse().map_err(|_| {
            Status::invalid_argument(format!("advertise: `{}` is not an address with a port", join.advertise))
        })?;
        let (platform_id, platform) = self.platform()?;
        let key = request_key(&join.csr_pem)?;
        let endpoint = address.to_string();
        self.refuse_revoked(&key, NEW_COORDINATOR_KEY)?;
        let members = self.consensus.status().members;
        if let Some(why) = join_conflict(&members, &key, &endpoint) {
            return Err(Status::already_exists(why));
        }
        let known = members.iter().find(|member| member.node.key == key);
        // The entry's index is a node ID that was never used. A retry keeps the ID of the first attempt.
        let used_at = self.use_token(token, TokenRole::Coordinator, &key).await?;
        let before = known.map(|known| known.node.id).or_else(|| number_of(&self.replica.state(), &key));
        let node = before.unwrap_or(used_at);
        let id = name_of("id", &node.to_string())?;
        let who = Identity { platform: platform.clone(), role: Role::Coordinator, id, name: name.clone() };
        let issued = self.authority.issue(&join.csr_pem, &who, &who.to_string()).await;
        let issued = issued.map_err(|error| refused_request(&error))?;
        let member = Node { id: node, endpoint: endpoint.clone(), key: key.clone() };
        let added = self.consensus.add_learner(member, GROUP).await;
        added.map_err(|error| {
            Status::unavailable(format!("adding the coordinator: {error}; run join again"))
        })?;
        let naming = Command::internal(CommandKind::NameCoordinator { node, name });
        self.proposer.propose(&naming).await.map_err(|error| errors::change(&error))?;
        Ok(pb::JoinReply {
            certificate_pem: issued.pem,
            ca_pem: issued.ca_pem,
            platform_id,
            platform_name: platform.to_string(),
            id: node.to_string(),
            coordinators: self.coordinators(),
            seal_key: bytes::Bytes::copy_from_slice(self.authority.seal_key().expose()),
            incarnation: self.replica.state().platform.as_ref().map_or(1, |p| p.incarnation),
        })
    }
}

/// Whether an operator's certificate has expired and its key was pruned from the state. Such a key can be neither listed nor
/// revoked, so it must not be renewed.
fn is_forgotten(state: &State, old: &PeerCertificate, now: Timestamp) -> bool {
    let person = old.identity.role.is_client();
    let known = || state.certificates.values().any(|row| row.key_digest == old.key.as_str());
    person && old.expired(now.0) && !known()
}

/// Why a coordinator with this key cannot join at this address, if so. A learner may repeat its join.
fn join_conflict(members: &[Member], key: &str, endpoint: &str) -> Option<String> {
    let Some(known) = members.iter().find(|member| member.node.key == key) else {
        let there = members.iter().find(|member| member.node.endpoint == endpoint)?.node.id;
        return Some(format!(
            "another coordinator is registered at {endpoint}: if {there} is lost, run `muster coordinator \
             remove {there}` first"
        ));
    };
    let (node, at) = (known.node.id, &known.node.endpoint);
    if known.voter {
        return Some(format!(
            "coordinator {node} has this key and is a voter, so it must not rejoin with an empty \
             directory: run `muster coordinator remove {node}`, then {NEW_COORDINATOR_KEY}"
        ));
    }
    (at != endpoint).then(|| {
        format!(
            "an earlier join with this key advertised {at}: use that address again, or run `muster \
             coordinator remove {node}`, then {NEW_COORDINATOR_KEY}"
        )
    })
}

/// The node ID that an incomplete join gave this key. The ID of a completed join is never reused.
fn number_of(state: &State, key: &str) -> Option<u64> {
    let of_key = state.certificates.values().filter(|row| row.key_digest == key);
    let mut numbers = of_key.filter_map(|row| row.subject.rsplit_once("/coordinator/")?.1.parse().ok());
    numbers.find(|number| !state.coordinators.contains_key(number))
}

/// The digest of a CSR's public key. The CA verifies the signature later.
fn request_key(csr_pem: &str) -> Result<String, Status> {
    let key = muster_runtime::ca::request_key(csr_pem);
    key.map(|digest| digest.to_string()).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Validates a zone; empty means unspecified.
fn checked_zone(zone: String) -> Result<String, Status> {
    if zone.is_empty() || is_label(&zone) {
        return Ok(zone);
    }
    Err(Status::invalid_argument("zone: 1 to 63 visible ASCII characters"))
}

fn checked_labels(
    labels: std::collections::HashMap<String, String>,
) -> Result<BTreeMap<String, String>, Status> {
    if labels.len() > LABELS_MAX || labels.iter().any(|(key, value)| !is_label(key) || !is_label(value)) {
        return Err(Status::invalid_argument(format!(
            "labels: at most {LABELS_MAX}, keys and values of 1 to 63 visible ASCII characters"
        )));
    }
    Ok(labels.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use muster_core::state::Certificate;
    use muster_runtime::certificate::Usage;
    use muster_runtime::keys::Sha256Hex;

    use super::*;

    #[test]
    fn an_expired_operator_with_an_unknown_key_cannot_renew() {
        let shown = |role| PeerCertificate {
            identity: Identity {
                platform: Name::new("p").unwrap(),
                role,
                id: Name::new("eve").unwrap(),
                name: Name::new("eve").unwrap(),
            },
            serial: "01".to_owned(),
            key: Sha256Hex::of(b"eve"),
            not_before: 0,
            not_after: 100,
            usage: Usage { server: false, client: true },
            issuer: String::new(),
        };
        let mut state = State::default();
        let late = Timestamp(200_000);
        assert!(is_forgotten(&state, &shown(Role::Admin), late));
        assert!(!is_forgotten(&state, &shown(Role::Admin), Timestamp(100_000)), "it is still good");
        assert!(!is_forgotten(&state, &shown(Role::Agent), late), "its host is known or not");
        let (subject, key_digest) = ("muster://p/admin/eve".to_owned(), Sha256Hex::of(b"eve").to_string());
        let row = Certificate { subject, key_digest, expires: Timestamp(100_000), revoked: None };
        state.certificates.insert("01".to_owned(), row);
        assert!(!is_forgotten(&state, &shown(Role::Admin), late));
    }

    #[test]
    fn only_an_incomplete_join_keeps_its_node_id() {
        let mut state = State::default();
        for (serial, subject, key) in
            [("01", "coordinator/7", "a"), ("02", "coordinator/8", "a"), ("03", "agent/9", "b")]
        {
            let (subject, key_digest) = (format!("muster://p/{subject}"), key.to_owned());
            let row = Certificate { subject, key_digest, expires: Timestamp(1), revoked: None };
            state.certificates.insert(serial.to_owned(), row);
        }
        state.coordinators.insert(7, Name::new("second").unwrap());
        assert_eq!((number_of(&state, "a"), number_of(&state, "b")), (Some(8), None));
        assert!(is_unknown_key(&state, "c") && !is_unknown_key(&state, "a"));
    }

    #[test]
    fn a_repeated_join_with_another_address_gets_a_hint() {
        let member = |id, key: &str, endpoint: &str, voter| Member {
            node: Node { id, endpoint: endpoint.to_owned(), key: key.to_owned() },
            voter,
            matched: None,
            heard: None,
        };
        let members = [member(1, "a", "h1:1", true), member(7, "b", "h2:1", false)];
        assert_eq!(
            (join_conflict(&members, "b", "h2:1"), join_conflict(&members, "c", "h3:1")),
            (None, None)
        );
        assert!(
            join_conflict(&members, "c", "h2:1").unwrap().contains("`muster coordinator remove 7` first")
        );
        assert!(join_conflict(&members, "a", "h1:1").unwrap().contains("is a voter"));
        let why = join_conflict(&members, "b", "h3:1").unwrap();
        assert!(why.contains("advertised h2:1") && why.contains("`muster coordinator remove 7`"), "{why}");
    }

    #[test]
    fn a_zone_is_a_short_label_or_empty() {
        for good in ["", "fsn1", "eu/west-1a"] {
            assert_eq!(checked_zone(good.to_owned()).unwrap(), good);
        }
        for bad in ["fsn 1", "fsn1\n", "K\u{f6}ln", &"z".repeat(64)] {
            assert_eq!(checked_zone(bad.to_owned()).unwrap_err().code(), Code::InvalidArgument, "{bad:?}");
        }
    }

    #[test]
    fn protocols_without_overlap_are_refused_with_both_ranges() {
        assert_eq!(agree(1, 9).unwrap(), PROTOCOL_MAX);
        let refused = agree(PROTOCOL_MAX + 1, PROTOCOL_MAX + 2).unwrap_err();
        assert!(refused.message().contains("supports"), "{refused}");
    }
}
