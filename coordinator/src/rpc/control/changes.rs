//! Turns operators' changes into commands that carry the caller's name and request ID.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_core::apply::{refusal as apply_refusal, remembered};
use muster_core::facts::drill::refusal as drill_refusal;
use muster_core::facts::{holds, kind_of as kind_of_service};
use muster_core::plan::secrets::rotation_of;
use muster_core::reconcile::{
    maintenance_refusal, replace_refusal, request_refusal, role_refusal, rollback_of, rollback_refusal, woken,
};
use muster_core::review::host_removal;
use muster_core::spec::spec_file::{Options, with_setting};
use muster_core::spec::validate::check;
use muster_core::state::command::{Command, CommandKind, Rejected, Reply, Verb};
use muster_core::status::view::operation as operation_view;

use muster_core::state::{Operation, OperationKind, State, TokenRole};
use muster_model::ids::{HostId, LogIndex, Name, OperationId};
use muster_model::image::query::Pin;
use muster_model::spec::PlatformSpec;

use muster_model::view::{Diagnostic, PlanView, Scheduling};
use muster_proto::control as pb;
use muster_runtime::identity::{Identity, Role};
use muster_runtime::token::{JoinToken, TokenKind};
use muster_spec::Parsed;
use tonic::{Code, Response, Status};

use super::client::Client;
use super::permit::Permit;
use super::requested::{self, Requested};
use super::{Controls, caller, host_of, name};
use crate::cluster::group;
use crate::cluster::proposer::ChangeError;

use crate::rpc::errors;

/// The default lifetime of a join token.
const TOKEN_LIFE: Duration = Duration::from_secs(15 * 60);
/// Attempts to resume paused updates after an apply.
const WAKES_MAX: u32 = 10;
const TOKEN_LIFE_MAX: Duration = Duration::from_secs(24 * 3600);

impl Controls {
    /// Commits a change. A follower first makes a linearizable read, so that one that lags, and may have missed the caller's
    /// revocation, refuses. The leader is always current.
    pub(super) async fn propose(
        &self,
        actor: String,
        from: Option<pb::Caller>,
        what: CommandKind,
    ) -> Result<Reply, Status> {
        let command = Command::from_actor(actor, caller(from)?, what);
        let proposer = &self.parts.proposer;
        let answer = match proposer.propose_as_leader(&command).await {
            Some(answer) => answer,
            None => {
                self.read().await?;
                proposer.propose(&command).await
            }
        };
        answer.map_err(|error| errors::change(&error))
    }

    pub(super) async fn apply_spec(
        &self,
        actor: String,
        request: pb::SpecRequest,
        spec: Arc<PlatformSpec>,
        pins: BTreeMap<Name, Pin>,
    ) -> Result<u64, Status> {
        let at = (request.at > 0).then_some(LogIndex(request.at));
        let yaml = Arc::from(request.yaml);
        let what = if pins.is_empty() {
            CommandKind::ApplySpec { spec, yaml, at }
        } else {
            CommandKind::ApplyPinnedSpec { spec, yaml, at, pins }
        };
        let before = self.parts.replica.state();
        let index = self.propose(actor, request.caller, what).await?.index.0;
        self.wake_updates(&before).await;
        Ok(index)
    }

    /// Resumes updates that the previous spec had paused. The leader renders the new spec concurrently, which can invalidate
    /// a command, so rejections are retried.
    pub(super) async fn wake_updates(&self, before: &State) {
        for _ in 0..WAKES_MAX {
            let Ok(state) = self.read().await else { return };
            let mut again = false;
            for command in woken(before, &state, self.now(&state)) {
                let Err(error) = self.parts.proposer.propose(&command).await else { continue };
                tracing::info!(%error, "cannot resume a paused update");
                again |= matches!(error, ChangeError::Rejected(_));
            }
            if !again {
                return;
            }
        }
    }

    /// The stored reply if this request is a retry. Its change is already applied, so validating it again would fail.
    pub(super) fn stored_reply(state: &State, from: Option<&pb::Caller>) -> Option<Reply> {
        remembered(state, &caller(from.cloned()).ok()??)
    }

    pub(super) async fn schedule(
        &self,
        actor: String,
        role: Role,
        request: pb::SetSchedulingRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        let scheduling = match request.scheduling.as_str() {
            "open" => Scheduling::Open,
            "cordoned" => Scheduling::Cordoned,
            "draining" => Scheduling::Draining,
            "maintenance" => Scheduling::Maintenance,
            other => {
                return Err(Status::invalid_argument(format!(
                    "scheduling: `{other}` is not `open`, `cordoned`, `draining` or `maintenance`"
                )));
            }
        };
        let outage = request.accept_outage;
        if outage && role != Role::Admin {
            return Err(Status::permission_denied("only an admin may accept an outage: omit accept_outage"));
        }
        let host = name("host", &request.host)?;
        if scheduling == Scheduling::Maintenance {
            let state = self.read().await?;
            let coordinators = group::views(&self.parts.consensus);
            let refusal = state
                .host_named(&host)
                .and_then(|(id, _)| maintenance_refusal(&state, id, outage, &coordinators, self.now(&state)));
            if let Some(why) = refusal {
                return Err(errors::refused_as("maintenance-refused", why));
            }
        }
        let index = self.change_host(actor, request.caller, &host, |host| CommandKind::SetScheduling {
            host,
            scheduling,
            outage,
        });
        Ok(Response::new(pb::Changed { index: index.await? }))
    }

    /// Proposes a change whose only precondition is that the host exists. The name is resolved in the local state first;
    /// only "not found" is confirmed by a linearizable read.
    async fn change_host(
        &self,
        actor: String,
        from: Option<pb::Caller>,
        host: &Name,
        what: impl Fn(HostId) -> CommandKind,
    ) -> Result<u64, Status> {
        let id = |state: &State| state.host_named(host).map(|(id, _)| id.clone());
        let known = id(&self.parts.replica.state());
        if let Some(known) = &known {
            let tried = self.propose(actor.clone(), from.clone(), what(known.clone())).await;
            if !matches!(&tried, Err(status) if status.code() == Code::NotFound) {
                return tried.map(|reply| reply.index.0);
            }
        }
        let sure = id(&*self.read().await?);
        match sure.filter(|sure| Some(sure) != known.as_ref()) {
            Some(sure) => Ok(self.propose(actor, from, what(sure)).await?.index.0),
            None => Err(Status::not_found(format!("there is no host `{host}`"))),
        }
    }

    pub(super) async fn forget_host(
        &self,
        actor: String,
        request: pb::RemoveHostRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        let state = self.read().await?;
        if let Some(reply) = Self::stored_reply(&state, request.caller.as_ref()) {
            return Ok(Response::new(pb::Changed { index: reply.index.0 }));
        }
        let (id, _) = host_of(&state, "host", &request.host)?;
        let what = if request.give_up {
            if let Some(why) = host_removal::replacement_refusal(&state, id) {
                return Err(errors::refused_as("host-not-lost", why));
            }
            CommandKind::GiveUpHost { host: id.clone() }
        } else {
            if let Some(why) = host_removal::refusal(&state, id) {
                return Err(errors::refused_as("host-not-empty", why));
            }
            self.release_per_host(id).await?;
            CommandKind::RemoveHost { host: id.clone() }
        };
        let reply = self.propose(actor, request.caller, what).await?;
        Ok(Response::new(pb::Changed { index: reply.index.0 }))
    }

    pub(super) async fn settle(
        &self,
        actor: String,
        request: pb::SettleHostRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        let host = name("host", &request.host)?;
        let index = self.change_host(actor, request.caller, &host, |host| CommandKind::HostInventory {
            host,
            found: None,
        });
        Ok(Response::new(pb::Changed { index: index.await? }))
    }

    pub(super) async fn release_hold(
        &self,
        actor: String,
        request: pb::ReleaseBrakeRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        let state = self.read().await?;
        if let Some(reply) = Self::stored_reply(&state, request.caller.as_ref()) {
            return Ok(Response::new(pb::Changed { index: reply.index.0 }));
        }
        if !holds::any(&state, self.now(&state)) {
            return Err(Status::failed_precondition("no hold is active: there is nothing to release"));
        }
        let reply = self.propose(actor, request.caller, CommandKind::ReleaseBrake).await?;
        Ok(Response::new(pb::Changed { index: reply.index.0 }))
    }

    pub(super) async fn start(
        &self,
        permit: &Permit,
        request: pb::StartOperationRequest,
    ) -> Result<Response<pb::Started>, Status> {
        permit.require(&request.service)?;
        if permit.is_limited() && request.kind != "restart" {
            return Err(permit.refuse(&format!("start the operation `{}`", request.kind)));
        }
        let actor = permit.identity.to_string();
        let state = self.read().await?;
        if let Some(reply) =
            Self::stored_reply(&state, request.caller.as_ref()).filter(|r| r.operation.is_some())
        {
            return Ok(started(&reply));
        }
        let service = name("service", &request.service)?;
        let Some(row) = state.services.get(&service) else {
            return Err(Status::not_found(format!("there is no service `{service}`")));
        };
        let kind = match requested::parse(&request, &service)? {
            Requested::Image(image) => {
                return self.change_image(actor, request.caller, &state, &service, image).await;
            }
            Requested::Scale(count) => {
                return self.scale(actor, request.caller, &state, &service, count).await;
            }
            Requested::Run => return self.run_job(actor, request.caller, &state, service).await,
            Requested::Rotate(secret) => rotation_of(&state, &service, &secret).map_err(|why| {
                errors::refused_as("rotation-refused", format!("cannot rotate secrets of {service}: {why}"))
            })?,
            Requested::Rollback => {
                if let Some(owner) = row.parent.as_ref().map(|parent| &parent.owner) {
                    return Err(Status::failed_precondition(format!(
                        "`{service}` is a child service of `{owner}`: roll back `{owner}` instead"
                    )));
                }
                rollback_of(&state, &service)
            }
            Requested::Operation(kind) => kind,
        };
        self.start_checked(&permit.identity, request.caller, &state, service, kind).await
    }

    /// Starts an operation unless the service's state or the caller's role forbids it.
    pub(super) async fn start_checked(
        &self,
        who: &Identity,
        from: Option<pb::Caller>,
        state: &State,
        service: Name,
        kind: OperationKind,
    ) -> Result<Response<pb::Started>, Status> {
        let (actor, role) = (who.to_string(), who.role);
        if let Some(why) = request_refusal(state, &service, &kind) {
            return Err(errors::refused(&format!("{} {service}", kind.title()), &why));
        }
        if let Some(why) = rollback_refusal(state, &service, &kind) {
            return Err(errors::refused_as("rollback-refused", format!("cannot roll back {service}: {why}")));
        }
        if let Some(mount) = muster_core::describe::host_access::restored_mount(state, &service, &kind)
            && role != Role::Admin
        {
            return Err(Status::permission_denied(format!(
                "only an admin may roll back {service}, because that attaches the host mount `{mount}`"
            )));
        }
        if matches!(kind, OperationKind::Switchover { .. })
            && let Some(why) = role_refusal(state, &service)
        {
            return Err(errors::refused(&format!("switch over {service}"), &why));
        }
        if let OperationKind::Drill(drill) = &kind
            && let Some(why) = drill_refusal(state, drill, self.now(state))
        {
            return Err(errors::refused("run the drill", &why));
        }
        if let OperationKind::Replace { slot, confirm_lost } = kind
            && let Some(why) = replace_refusal(state, &service, slot, confirm_lost, self.now(state))
        {
            return Err(errors::refused(&format!("replace {service}/{slot}"), &why));
        }
        if let OperationKind::Drill(drill) = &kind
            && drill.takes_a_host()
            && role != Role::Admin
        {
            return Err(Status::permission_denied("only an admin may run a drill with a host fault"));
        }
        let what = CommandKind::StartOperation { service, kind, seen: None };
        let command = Command::from_actor(actor.clone(), None, what.clone());
        if let Some(why @ Rejected::Unfit { .. }) = apply_refusal(state, &command, self.now(state)) {
            return Err(errors::change(&why.into()));
        }
        let reply = self.propose(actor, from, what).await?;
        Ok(started(&reply))
    }

    /// `update --image`: applies the current spec with the image changed, which starts the update.
    async fn change_image(
        &self,
        actor: String,
        caller: Option<pb::Caller>,
        state: &State,
        service: &Name,
        image: String,
    ) -> Result<Response<pb::Started>, Status> {
        Self::refuse_busy(state, service)?;
        self.change_setting(actor, caller, state, service, ("image", image.into())).await?;
        self.wait_for_update(service).await
    }

    /// Otherwise the spec would change, and the caller follow something else.
    pub(super) fn refuse_busy(state: &State, service: &Name) -> Result<(), Status> {
        let busy = |holder: &Operation| !holder.is_housekeeping() && !holder.kind.is_rollout();
        if let Some((id, holder)) = state.holder(service).filter(|(_, holder)| busy(holder)) {
            let kind = holder.kind.name().to_owned();
            let held = Rejected::Held { service: service.clone(), operation: id, kind };
            return Err(errors::change(&ChangeError::Rejected(held)));
        }
        Ok(())
    }

    /// `scale`: applies the current spec with the number of members changed.
    async fn scale(
        &self,
        actor: String,
        caller: Option<pb::Caller>,
        state: &State,
        service: &Name,
        count: u32,
    ) -> Result<Response<pb::Started>, Status> {
        let row = state.services.get(service);
        let (spec, kind) = row
            .and_then(|row| Some((&row.spec, kind_of_service(row)?)))
            .ok_or_else(|| Status::failed_precondition("this version does not support the service's kind"))?;
        let (key, value) =
            kind.scaled(spec, count).map_err(|why| errors::refused(&format!("scale {service}"), &why))?;
        let advice = format!("set `{key}: {value}` under `services.{service}`");
        self.change_setting(actor, caller, state, service, (key, value)).await?;
        Ok(Response::new(pb::Started { operation: 0, advice }))
    }

    /// Applies the current spec with one setting of a service changed. The stored YAML file is unchanged.
    async fn change_setting(
        &self,
        actor: String,
        caller: Option<pb::Caller>,
        state: &State,
        service: &Name,
        setting: (&str, serde_json::Value),
    ) -> Result<(), Status> {
        let spec = self.with_setting(state, service, setting).await?;
        let apply = pb::SpecRequest { caller, yaml: String::new(), at: state.index.0, ..Default::default() };
        self.apply_spec(actor, apply, spec, BTreeMap::new()).await.map(drop)
    }

    /// The present spec with one setting of a service changed, validated like a file.
    pub(super) async fn with_setting(
        &self,
        state: &State,
        service: &Name,
        (key, value): (&str, serde_json::Value),
    ) -> Result<Arc<PlatformSpec>, Status> {
        let platform =
            state.platform.as_ref().ok_or_else(|| Status::unavailable("the platform is not ready"))?;
        if !platform.spec.services.contains_key(service) {
            let message = format!("`{service}` is not in the spec: change its parent service instead");
            return Err(Status::failed_precondition(message));
        }
        let changed =
            |now: &State| check(with_setting(&platform.spec, service, key, value)?, &Options::of(now));
        Ok(self.plan_change(changed).await?.0)
    }

    /// Plans a spec that comes from no file, so its errors and refusals have no lines.
    pub(super) async fn plan_change(
        &self,
        changed: impl FnOnce(&State) -> Result<Parsed, Vec<Diagnostic>>,
    ) -> Result<(Arc<PlatformSpec>, PlanView), Status> {
        let (spec, plan) = self.plan_of(changed).await.map_err(|found| {
            let lines: Vec<String> =
                found.iter().map(|d| format!("{}: {}; {}", d.path, d.message, d.help)).collect();
            errors::error_list(lines)
        })?;
        if let Some(refusal) = plan.refusals.first() {
            return Err(Status::failed_precondition(format!("{}; {}", refusal.message, refusal.help)));
        }
        Ok((spec, plan))
    }

    /// Waits for the reconcilers to start the update, and returns its operation ID.
    pub(super) async fn wait_for_update(&self, service: &Name) -> Result<Response<pb::Started>, Status> {
        for _ in 0..30 {
            let state = self.read().await?;
            if let Some((id, _)) = state.holder(service).filter(|(_, holder)| holder.kind.is_rollout()) {
                return Ok(Response::new(pb::Started { operation: id.0, advice: String::new() }));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        // No update started, as when the image is unchanged.
        Ok(Response::new(pb::Started { operation: 0, advice: String::new() }))
    }

    pub(super) async fn steer(
        &self,
        actor: String,
        client: Client,
        request: pb::SteerOperationRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        let verb = match request.verb.as_str() {
            "continue" => Verb::Continue,
            "cancel" => Verb::Cancel,
            "fault-done" => Verb::FaultDone,
            other => {
                return Err(Status::invalid_argument(format!(
                    "verb: `{other}` is not `continue`, `cancel` or `fault-done`"
                )));
            }
        };
        let operation = OperationId(request.operation);
        let what = match verb {
            // Older clients do not send the question that they confirm.
            Verb::Continue if !request.question.is_empty() => {
                let question = self.stored_question(client, operation, request.question).await?;
                CommandKind::AnswerOperation { operation, question }
            }
            _ => CommandKind::SteerOperation { operation, verb },
        };
        let reply = self.propose(actor, request.caller, what).await?;
        Ok(Response::new(pb::Changed { index: reply.index.0 }))
    }

    /// Undoes the rewording of a question for a client of 0.1. The question is still checked when the entry is applied.
    async fn stored_question(
        &self,
        client: Client,
        id: OperationId,
        echoed: String,
    ) -> Result<String, Status> {
        if client.reads_typed_reasons() {
            return Ok(echoed);
        }
        Ok(match self.read().await?.operations.get(&id) {
            Some(row) => client.stored_question(operation_view(id, row), echoed),
            None => echoed,
        })
    }

    pub(super) async fn remove(
        &self,
        actor: String,
        request: pb::RemoveServiceRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        let service = name("service", &request.service)?;
        if let Some(why) = muster_core::review::app_review::removal_refusal(&*self.read().await?, &service) {
            return Err(errors::refused_as("service-in-use", format!("cannot remove {service}: {why}")));
        }
        let what = CommandKind::RemoveService { service, destroy: request.destroy_data };
        let reply = self.propose(actor, request.caller, what).await?;
        Ok(Response::new(pb::Changed { index: reply.index.0 }))
    }

    pub(super) async fn token(
        &self,
        actor: String,
        request: pb::CreateTokenRequest,
    ) -> Result<Response<pb::Token>, Status> {
        let (kind, role) = match request.role.as_str() {
            "host" => (TokenKind::Host, TokenRole::Host),
            "coordinator" => (TokenKind::Coordinator, TokenRole::Coordinator),
            other => {
                return Err(Status::invalid_argument(format!(
                    "role: `{other}` is not `host` or `coordinator`"
                )));
            }
        };
        let life = Duration::from_secs(u64::from(request.life_seconds));
        let life = if life.is_zero() { TOKEN_LIFE } else { life };
        if life > TOKEN_LIFE_MAX {
            return Err(Status::invalid_argument("life: a join token can be valid for at most 24 hours"));
        }
        let authority = &self.parts.authority;
        let ca = authority.ca_digest().map_err(|error| errors::internal(&error))?;
        let token = match caller(request.caller.clone())? {
            // A repeated call must name the token that the first one made.
            Some(from) => {
                let secret = authority.derived(&["token", &actor, &from.client, &from.serial.to_string()]);
                JoinToken::with_secret(kind, ca, secret)
            }
            None => JoinToken::generate(kind, ca).map_err(|error| Status::internal(error.to_string()))?,
        };
        let (hash, expires) = (token.hash().to_string(), self.parts.time.now().after(life.into()));
        self.propose(actor, request.caller, CommandKind::CreateToken { hash: hash.clone(), role, expires })
            .await?;
        let state = self.read().await?;
        let row = state.tokens.get(&hash).ok_or_else(|| {
            Status::failed_precondition(
                "the token created by this retried request has expired: create a new one",
            )
        })?;
        Ok(Response::new(pb::Token {
            token: token.reveal().expose().clone(),
            expires_at_ms: row.expires.0,
            coordinators: group::endpoints(&self.parts.consensus),
        }))
    }
}

pub(super) fn started(reply: &Reply) -> Response<pb::Started> {
    Response::new(pb::Started { operation: reply.operation.unwrap_or_default().0, advice: String::new() })
}
