//! Issues operators' certificates, and revokes keys.

use muster_core::state::command::{Caller, CommandKind};
use muster_core::state::{State, key_holders};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::Grant;
use muster_proto::control as pb;
use muster_runtime::identity::{Identity, Role};
use tonic::{Response, Status};

use super::revisions::require_format;
use super::{Controls, caller, name};
use crate::pki::authority::{IssuedChain, record};
use crate::rpc::errors;

/// Longest reason of a revocation, in characters.
const WHY_MAX: usize = 200;
/// A stored certificate can be renewed for at least this long.
const GRANT_SECONDS_MAX: u64 = 365 * 86_400;
const GRANT_APPS_MAX: usize = 100;

impl Controls {
    /// Revokes every key of a host's agent or of an operator. Idempotent.
    pub(super) async fn revoke_keys(
        &self,
        actor: String,
        caller: &Identity,
        request: pb::RevokeRequest,
    ) -> Result<Response<pb::Revoked>, Status> {
        if request.why.chars().count() > WHY_MAX {
            return Err(Status::invalid_argument(format!("why: at most {WHY_MAX} characters")));
        }
        let state = self.read().await?;
        let keys = match (request.host.as_str(), request.operator.as_str()) {
            (host, "") if !host.is_empty() => {
                let host = name("host", host)?;
                let known = state.host_named(&host).and_then(|(id, _)| key_holders::of_host(&state, id));
                known.ok_or_else(|| Status::not_found(format!("there is no host `{host}`")))?
            }
            ("", operator) if !operator.is_empty() => {
                let operator = name("operator", operator)?;
                if operator == caller.id {
                    return Err(Status::failed_precondition(
                        "you cannot revoke your own access: ask another admin, or run `muster-coordinator \
                         admin revoke` as root on a coordinator",
                    ));
                }
                let known = key_holders::of_operator(&state, &operator);
                known.ok_or_else(|| Status::not_found(format!("there is no operator `{operator}`")))?
            }
            _ => return Err(Status::invalid_argument("specify exactly one of `host` and `operator`")),
        };
        let why = if request.why.is_empty() { "no reason was given".to_owned() } else { request.why };
        for serial in &keys {
            let what = CommandKind::RevokeCertificate { serial: serial.clone(), why: why.clone() };
            self.propose(actor.clone(), None, what).await?;
        }
        Ok(Response::new(pb::Revoked { serials: keys }))
    }

    /// Issues a certificate idempotently: a retry gets the same serial number and expiry, and records nothing.
    async fn issue_once(
        &self,
        csr: &str,
        identity: &Identity,
        actor: &str,
        from: Caller,
        state: &State,
    ) -> Result<IssuedChain, Status> {
        let sign = |expires: Option<Timestamp>| {
            let signed = self.parts.authority.sign_for_call(csr, identity, actor, &from, expires);
            signed.map_err(|error| errors::internal(&error))
        };
        let fresh = sign(None)?.certificate;
        if !state.certificates.contains_key(&fresh.serial) {
            let call = pb::Caller { client: from.client.clone(), serial: from.serial };
            self.propose(actor.to_owned(), Some(call), record(&fresh)).await?;
        }
        let state = self.read().await?;
        let row = state.certificates.get(&fresh.serial);
        let row = row.ok_or_else(|| {
            Status::failed_precondition("this request ID was already used for a different request")
        })?;
        if row.key_digest != fresh.key.to_string() || row.subject != identity.uri() {
            return Err(Status::failed_precondition(
                "this request ID was already used for a different key or operator: send a new request",
            ));
        }
        sign(Some(row.expires))
    }

    pub(super) async fn issue(
        &self,
        actor: String,
        request: pb::IssueOperatorRequest,
    ) -> Result<Response<pb::Issued>, Status> {
        let who = name("name", &request.name)?;
        let role: Role =
            request.role.parse().map_err(|error| Status::invalid_argument(format!("role: {error}")))?;
        if !role.is_client() {
            return Err(Status::invalid_argument(
                "role: an operator's role must be admin, operator, viewer or deployer",
            ));
        }
        let state = self.read().await?;
        let platform =
            state.platform.as_ref().ok_or_else(|| Status::unavailable("the platform is not ready"))?;
        let identity = Identity { platform: platform.name.clone(), role, id: who.clone(), name: who };
        let grant = grant(&state, role, &request, self.now(&state))?;
        let issued = match caller(request.caller)? {
            Some(from) => self.issue_once(&request.csr_pem, &identity, &actor, from, &state).await?,
            None => {
                let issued = self.parts.authority.issue(&request.csr_pem, &identity, &actor).await;
                issued.map_err(|error| errors::internal(&error))?
            }
        };
        if let Some(grant) = grant {
            let key_digest = issued.certificate.key.to_string();
            self.propose(actor, None, CommandKind::Grant { name: identity.id, key_digest, grant }).await?;
        }
        Ok(Response::new(pb::Issued { certificate_pem: issued.pem, ca_pem: issued.ca_pem }))
    }
}

/// The grant of a deployer; other roles have none.
fn grant(
    state: &State,
    role: Role,
    request: &pb::IssueOperatorRequest,
    now: Timestamp,
) -> Result<Option<Grant>, Status> {
    if role != Role::Deployer {
        let is_limited = !request.services.is_empty() || request.life_seconds != 0;
        return if is_limited {
            Err(Status::invalid_argument("only a deployer has services and an expiry"))
        } else {
            Ok(None)
        };
    }
    require_format(state)?;
    if !(1..=GRANT_APPS_MAX).contains(&request.services.len()) {
        return Err(Status::invalid_argument(format!("services: name 1 to {GRANT_APPS_MAX} apps")));
    }
    let life = match request.life_seconds {
        0 => GRANT_SECONDS_MAX,
        life @ ..=GRANT_SECONDS_MAX => life,
        _ => return Err(Status::invalid_argument("expires: at most 365d")),
    };
    let app = |text: &String| {
        let app = name("services", text)?;
        let is_known = state.services.get(&app).is_some_and(|row| row.spec.is_deployable());
        is_known.then_some(app).ok_or_else(|| {
            Status::not_found(format!("services: `{text}` is not an app with `build`; apply the spec first"))
        })
    };
    Ok(Some(Grant {
        services: request.services.iter().map(app).collect::<Result<_, _>>()?,
        expires: now.after(Millis::seconds(life)),
    }))
}
