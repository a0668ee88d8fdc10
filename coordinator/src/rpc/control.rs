//! The `Control` service for operators. Reads are linearizable on every coordinator; changes are forwarded to the leader.

mod activity;
mod adopt;
mod backups;
mod ca;
mod changes;
mod client;
mod conn;
mod coordinators;
mod doctor;
mod exec;
mod fields;
mod host_access;
mod images;
mod import;
mod jobs;
mod kept_files;
mod keys;
mod major_upgrade;
mod net;
mod notify;
mod permit;
mod pins;
mod registries;
mod rehearsal;
mod requested;
mod restore;
mod revisions;
mod run;
mod script;
mod secrets;
mod stored_logs;
mod streams;
mod top;
mod traces;
mod tunnel;
mod updates;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use muster_core::plan::secrets::{list as list_passwords, list_declared};
use muster_core::review::{dry_run, what_if};
use muster_core::spec::spec_file::Options;
use muster_core::spec::validate::validate_spec_with;
use muster_core::state::key_holders;
use muster_core::state::{Host, State};
use muster_core::status::{explain, view as views};
use muster_model::ids::{HostId, OperationId, Slot};
use muster_model::spec::PlatformSpec;
use muster_model::time::Timestamp;
use muster_model::view::{CoordinatorView, Diagnostic, PlanView, Staleness};
use muster_proto::control as pb;
use muster_proto::control::control_server::Control;
use muster_runtime::access;
use muster_runtime::audit::Audit;
use muster_runtime::simulated;
use muster_spec::Parsed;
use serde::Serialize;
use tokio::sync::Mutex;
use tokio_stream::Stream;
use tonic::{Request, Response, Status, Streaming};

use crate::cluster::group;
use crate::rpc::errors;
use crate::shared::Parts;
use crate::shared::quorum;
use crate::shared::sessions::json;
use client::Client;
use fields::{actor, audited, caller, limited, name};

/// Timeout of a linearizable read.
const READ: Duration = Duration::from_secs(5);
/// The same before the last known state is returned instead.
const READ_OR_STALE: Duration = Duration::from_millis(400);

type Views = Pin<Box<dyn Stream<Item = Result<pb::View, Status>> + Send>>;
type Snapshot = Pin<Box<dyn Stream<Item = Result<pb::SnapshotData, Status>> + Send>>;
type Lines = Pin<Box<dyn Stream<Item = Result<pb::LogData, Status>> + Send>>;

type Outputs = Pin<Box<dyn Stream<Item = Result<pb::ExecOutput, Status>> + Send>>;

/// Serves operators.
pub struct Controls {
    parts: Parts,
    /// Serializes the validation and planning of specs, because a large one takes much CPU time and memory.
    planning: Mutex<()>,
    audit: Arc<dyn Audit>,
}

impl Controls {
    #[must_use]
    pub const fn new(parts: Parts, audit: Arc<dyn Audit>) -> Self {
        Self { parts, audit, planning: Mutex::const_new(()) }
    }

    /// A linearizable read: the state includes every change acknowledged before the call.
    async fn read(&self) -> Result<Arc<State>, Status> {
        self.parts.consensus.linearizable(READ).await.map_err(|error| errors::read(&error))?;
        Ok(self.parts.replica.state())
    }

    fn now(&self, state: &State) -> Timestamp {
        state.at.max(self.parts.time.now())
    }

    /// Like [`Self::read`], for a request that may accept the last known state. Any request gets that of a leader that
    /// cannot commit, because commands such as `muster logs` are needed then.
    async fn read_or_stale(&self, allow_stale: bool) -> Result<(Arc<State>, Option<Staleness>), Status> {
        Ok(if allow_stale {
            quorum::read(&self.parts, READ_OR_STALE).await
        } else {
            self.read().await?;
            quorum::after_read(&self.parts, None, Duration::ZERO)
        })
    }

    /// Like [`Self::read`], for a response that judges health and cannot be marked as stale.
    async fn read_current(&self) -> Result<Arc<State>, Status> {
        let (state, stale) = self.read_or_stale(false).await?;
        stale.map_or(Ok(state), |stale| Err(errors::stale(&stale, &group::views(&self.parts.consensus))))
    }

    /// Validates a spec file and applies it with the pins in `pins`, which is JSON.
    async fn apply_file(
        &self,
        actor: String,
        request: pb::SpecRequest,
        pins: &[u8],
        mut times: traces::ApplyTimes,
    ) -> Result<Response<pb::PlanReply>, Status> {
        limited(&request.yaml)?;
        let pins = pins::read_pins(&*self.read().await?, pins)?;
        let (spec, plan) = match self.plan_request(&request, false).await? {
            Ok(judged) => judged,
            Err(found) => return Ok(wrong(&found)),
        };
        if !plan.refusals.is_empty() {
            return Ok(planned(&plan, 0));
        }
        times.validated = self.parts.time.now();
        let index = self.apply_spec(actor, request, spec, pins).await?;
        Ok(self.trace_apply(&times, planned(&plan, index)))
    }

    /// Validates and plans a request's file. A caller that cannot apply is `read_only`.
    async fn plan_request(&self, request: &pb::SpecRequest, read_only: bool) -> Result<Planned, Status> {
        let supplied = fields::supplied(&request.catalog)?;
        let read = |state: &State| {
            let options = Options { supplied: Some(&supplied), read_only, ..Options::of(state) };
            validate_spec_with(&request.yaml, &options)
        };
        Ok(self.plan_of(read).await)
    }

    /// Plans the spec that `read` returns, against this coordinator's state; the caller has made sure that the state is
    /// current. One spec is planned at a time, and the coordinator's other work continues meanwhile.
    async fn plan_of(&self, read: impl FnOnce(&State) -> Result<Parsed, Vec<Diagnostic>>) -> Planned {
        let _turn = self.planning.lock().await;
        let state = self.parts.replica.state();
        simulated::in_place(|| {
            let Parsed { spec, places } = read(&state)?;
            let spec = Arc::new(spec);
            let coordinators = group::views(&self.parts.consensus);
            let plan = dry_run::plan(&state, &spec, &places, self.now(&state), &coordinators);
            Ok((spec, plan))
        })
    }
}

/// A spec with its plan, or its errors.
type Planned = Result<(Arc<PlatformSpec>, PlanView), Vec<Diagnostic>>;

fn view<T: Serialize>(value: &T) -> Response<pb::View> {
    Response::new(pb::View { json: json(value) })
}

fn wrong(found: &[Diagnostic]) -> Response<pb::PlanReply> {
    Response::new(pb::PlanReply { diagnostics: json(&found), plan: Bytes::new(), index: 0 })
}

fn planned(plan: &PlanView, index: u64) -> Response<pb::PlanReply> {
    Response::new(pb::PlanReply { diagnostics: Bytes::new(), plan: json(plan), index })
}

/// The host that this field of a request names.
fn host_of<'a>(state: &'a State, field: &str, text: &str) -> Result<(&'a HostId, &'a Host), Status> {
    let host = name(field, text)?;
    state.host_named(&host).ok_or_else(|| Status::not_found(format!("there is no host `{host}`")))
}

#[tonic::async_trait]
impl Control for Controls {
    type EventsStream = Views;
    type LogsStream = Lines;
    type ExecStream = Outputs;
    type RunStream = Outputs;
    type ReadDataStream = Outputs;
    type TunnelStream = tunnel::Frames;
    type RehearseStream = Views;
    type AuditStream = Views;
    type SaveSnapshotStream = Snapshot;

    async fn status(&self, request: Request<pb::StatusRequest>) -> Result<Response<pb::View>, Status> {
        let permit = self.permit(&request).await?;
        let (state, stale) = self.read_or_stale(request.get_ref().allow_stale).await?;
        let state = if stale.is_some() { state } else { crate::status::after_reports(&self.parts).await };
        let (client, only) = (Client::of(&request), request.into_inner().service);
        let mut platform = crate::status::platform(&self.parts, &state, stale)
            .ok_or_else(|| Status::unavailable("the platform is not ready"))?;
        permit.narrow(&mut platform);
        if !only.is_empty() {
            let only = name("service", &only)?;
            platform.services.retain(|s| s.name == only || s.owner.as_ref() == Some(&only));
            if platform.services.is_empty() {
                return Err(Status::not_found(format!("there is no service `{only}`")));
            }
        }
        client.adapt_platform(&mut platform);
        Ok(view(&platform))
    }

    async fn plan(&self, request: Request<pb::SpecRequest>) -> Result<Response<pb::PlanReply>, Status> {
        let read_only = access::identity(&request)?.role != muster_runtime::identity::Role::Admin;
        let request = request.into_inner();
        limited(&request.yaml)?;
        self.read().await?;
        match self.plan_request(&request, read_only).await? {
            Ok((_, plan)) => Ok(planned(&plan, 0)),
            Err(found) => Ok(wrong(&found)),
        }
    }

    async fn apply(&self, request: Request<pb::SpecRequest>) -> Result<Response<pb::PlanReply>, Status> {
        let actor = actor(&request)?;
        let times = self.time_apply(&request);
        self.apply_file(actor, request.into_inner(), b"{}", times).await
    }

    async fn apply_pinned(
        &self,
        request: Request<pb::ApplyPinnedRequest>,
    ) -> Result<Response<pb::PlanReply>, Status> {
        let actor = actor(&request)?;
        let times = self.time_apply(&request);
        let pb::ApplyPinnedRequest { spec, pins } = request.into_inner();
        self.apply_file(actor, spec.unwrap_or_default(), &pins, times).await
    }

    async fn report_apply(&self, request: Request<pb::ApplyReport>) -> Result<Response<pb::Changed>, Status> {
        self.take_report(&request.into_inner())
    }

    async fn plan_images(
        &self,
        request: Request<pb::PlanImagesRequest>,
    ) -> Result<Response<pb::View>, Status> {
        let role = access::identity(&request)?.role;
        self.review_images(role, request.into_inner()).await
    }

    async fn update_image(
        &self,
        request: Request<pb::UpdateImageRequest>,
    ) -> Result<Response<pb::Started>, Status> {
        let actor = actor(&request)?;
        self.update_to_image(actor, request.into_inner()).await
    }

    async fn take_updates(
        &self,
        request: Request<pb::TakeUpdatesRequest>,
    ) -> Result<Response<pb::View>, Status> {
        Ok(view(&Box::pin(self.update_services(actor(&request)?, request.into_inner())).await?))
    }

    async fn own_images(&self, request: Request<pb::OwnImagesRequest>) -> Result<Response<pb::View>, Status> {
        Ok(view(&self.list_own_images(&request.get_ref().service).await?))
    }

    async fn doctor(&self, _: Request<pb::DoctorRequest>) -> Result<Response<pb::View>, Status> {
        Ok(view(&self.findings().await?))
    }

    async fn bundle(&self, _: Request<pb::DoctorRequest>) -> Result<Response<pb::View>, Status> {
        Ok(view(&self.bundle_documents().await?))
    }

    async fn deploy(&self, request: Request<pb::DeployRequest>) -> Result<Response<pb::Changed>, Status> {
        self.deploy_images(request).await
    }

    async fn rehearse(&self, request: Request<pb::DeployedImage>) -> Result<Response<Views>, Status> {
        Box::pin(self.start_rehearsal(request)).await
    }

    async fn activity(&self, request: Request<pb::ActivityRequest>) -> Result<Response<pb::View>, Status> {
        Ok(view(&self.read_activity(request.into_inner()).await?))
    }

    async fn cancel_statement(
        &self,
        request: Request<pb::CancelStatementRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        self.cancel_session(actor(&request)?, request.into_inner()).await.map(Response::new)
    }

    async fn history(&self, request: Request<pb::HistoryRequest>) -> Result<Response<pb::View>, Status> {
        self.revisions(request).await
    }

    async fn plan_rollback(
        &self,
        request: Request<pb::RollbackRequest>,
    ) -> Result<Response<pb::View>, Status> {
        self.preview_rollback(request).await
    }

    async fn rollback(&self, request: Request<pb::RollbackRequest>) -> Result<Response<pb::Started>, Status> {
        self.roll_back(request).await
    }

    async fn live_spec(&self, _: Request<pb::LiveSpecRequest>) -> Result<Response<pb::View>, Status> {
        let (state, _turn) = (self.read().await?, self.planning.lock().await);
        let spec = simulated::in_place(|| muster_core::describe::live_spec::view(&state));
        Ok(view(&spec.ok_or_else(|| Status::unavailable("the platform is not ready"))?))
    }

    async fn plan_upgrade(
        &self,
        request: Request<pb::UpgradeServiceRequest>,
    ) -> Result<Response<pb::View>, Status> {
        self.preview_upgrade(request.into_inner()).await
    }

    async fn upgrade_service(
        &self,
        request: Request<pb::UpgradeServiceRequest>,
    ) -> Result<Response<pb::Started>, Status> {
        let actor = actor(&request)?;
        self.start_upgrade(actor, request.into_inner()).await
    }

    async fn registry_login(
        &self,
        request: Request<pb::RegistryLoginRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        let actor = actor(&request)?;
        self.log_in(actor, request.into_inner()).await
    }

    async fn registry_logout(
        &self,
        request: Request<pb::RegistryLogoutRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        let actor = actor(&request)?;
        self.log_out(actor, request.into_inner()).await
    }

    async fn registries(&self, _: Request<pb::RegistriesRequest>) -> Result<Response<pb::View>, Status> {
        self.list_registries().await
    }

    async fn events(&self, request: Request<pb::EventsRequest>) -> Result<Response<Views>, Status> {
        self.read_or_stale(request.get_ref().allow_stale).await?;
        Ok(Response::new(self.follow_events(request.into_inner())))
    }

    async fn audit(&self, request: Request<pb::EventsRequest>) -> Result<Response<Views>, Status> {
        let (state, _) = self.read_or_stale(request.get_ref().allow_stale).await?;
        Ok(Response::new(streams::audit(&state, &request.into_inner())))
    }

    async fn test_notify(
        &self,
        request: Request<pb::TestNotifyRequest>,
    ) -> Result<Response<pb::View>, Status> {
        Ok(view(&self.test_receivers(actor(&request)?, &request.get_ref().receiver).await?))
    }

    async fn logs(&self, request: Request<pb::LogsRequest>) -> Result<Response<Lines>, Status> {
        self.permit(&request).await?.require(&request.get_ref().slot)?;
        self.member_logs(request.into_inner()).await
    }

    async fn exec(&self, request: Request<Streaming<pb::ExecInput>>) -> Result<Response<Outputs>, Status> {
        let (actor, role) = (actor(&request)?, access::identity(&request)?.role);
        self.run_inside(actor, role, request.into_inner()).await
    }

    async fn run(&self, request: Request<Streaming<pb::ExecInput>>) -> Result<Response<Outputs>, Status> {
        self.run_one_off(actor(&request)?, request.into_inner()).await
    }

    async fn top(&self, request: Request<pb::StatusRequest>) -> Result<Response<pb::View>, Status> {
        Ok(view(&self.usage(&request.get_ref().service).await?))
    }

    async fn tunnel(
        &self,
        request: Request<Streaming<pb::TunnelInput>>,
    ) -> Result<Response<tunnel::Frames>, Status> {
        let actor = actor(&request)?;
        self.open_tunnel(actor, request.into_inner()).await
    }

    async fn set_scheduling(
        &self,
        request: Request<pb::SetSchedulingRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        let (actor, role) = (actor(&request)?, access::identity(&request)?.role);
        self.schedule(actor, role, request.into_inner()).await
    }

    async fn remove_host(
        &self,
        request: Request<pb::RemoveHostRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        let actor = actor(&request)?;
        self.forget_host(actor, request.into_inner()).await
    }

    async fn start_operation(
        &self,
        request: Request<pb::StartOperationRequest>,
    ) -> Result<Response<pb::Started>, Status> {
        self.start(&self.permit(&request).await?, request.into_inner()).await
    }

    async fn request_backup(
        &self,
        request: Request<pb::RequestBackupRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        self.back_up(actor(&request)?, request.into_inner()).await
    }

    async fn steer_operation(
        &self,
        request: Request<pb::SteerOperationRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        let actor = actor(&request)?;
        self.steer(actor, Client::of(&request), request.into_inner()).await
    }

    async fn operation(&self, request: Request<pb::OperationRequest>) -> Result<Response<pb::View>, Status> {
        let id = OperationId(request.get_ref().operation);
        let state = self.read().await?;
        let row = state.operations.get(&id);
        let row = row.ok_or_else(|| Status::not_found(format!("there is no operation {id}")))?;
        self.permit(&request).await?.require(row.service.as_str())?;
        let mut operation = views::operation(id, row);
        Client::of(&request).adapt_operations([&mut operation]);
        Ok(view(&operation))
    }

    async fn operations(
        &self,
        request: Request<pb::OperationsRequest>,
    ) -> Result<Response<pb::View>, Status> {
        let state = self.read().await?;
        let mut operations = views::operations(&state, request.get_ref().ended_too);
        let permit = self.permit(&request).await?;
        operations.retain(|operation| permit.covers(&operation.service));
        Client::of(&request).adapt_operations(&mut operations);
        Ok(view(&operations))
    }

    async fn restore(&self, request: Request<pb::RestoreRequest>) -> Result<Response<pb::Started>, Status> {
        Box::pin(self.start_restore(actor(&request)?, request.into_inner())).await
    }

    async fn kept_data(&self, _: Request<pb::KeptDataRequest>) -> Result<Response<pb::View>, Status> {
        Ok(view(&muster_core::describe::kept::list(&*self.read().await?)))
    }

    async fn read_data(&self, request: Request<pb::ReadDataRequest>) -> Result<Response<Outputs>, Status> {
        self.read_kept(actor(&request)?, access::identity(&request)?.role, request.into_inner()).await
    }

    async fn dismiss_data(
        &self,
        request: Request<pb::DismissDataRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        self.dismiss(actor(&request)?, request.into_inner()).await
    }

    async fn recall_data(&self, request: Request<pb::KeptRequest>) -> Result<Response<pb::Started>, Status> {
        Box::pin(self.recall(actor(&request)?, request.into_inner())).await
    }

    async fn discard_data(&self, request: Request<pb::KeptRequest>) -> Result<Response<pb::Changed>, Status> {
        self.discard(actor(&request)?, request.into_inner()).await
    }

    async fn remove_service(
        &self,
        request: Request<pb::RemoveServiceRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        let actor = actor(&request)?;
        self.remove(actor, request.into_inner()).await
    }

    async fn conn(&self, request: Request<pb::ConnRequest>) -> Result<Response<pb::View>, Status> {
        let state = self.read().await?;
        self.connections(&state, &request.into_inner())
    }

    async fn secrets(&self, request: Request<pb::SecretsRequest>) -> Result<Response<pb::View>, Status> {
        let pb::SecretsRequest { service: only, declared } = request.into_inner();
        let only = if only.is_empty() { None } else { Some(name("service", &only)?) };
        let state = self.read().await?;
        if let Some(only) = only.as_ref().filter(|only| !state.services.contains_key(*only)) {
            return Err(Status::not_found(format!("there is no service `{only}`")));
        }
        let mut found = list_passwords(&state, only.as_ref());
        if declared {
            found.extend(list_declared(&state, only.as_ref()));
        }
        Ok(view(&found))
    }

    async fn set_secret(
        &self,
        request: Request<pb::SetSecretRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        let actor = actor(&request)?;
        self.store_secret(actor, request.into_inner()).await
    }

    async fn remove_secret(
        &self,
        request: Request<pb::SecretRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        let actor = actor(&request)?;
        self.delete_secret(actor, request.into_inner()).await
    }

    async fn import_platform(
        &self,
        request: Request<pb::ImportPlatformRequest>,
    ) -> Result<Response<pb::View>, Status> {
        let actor = actor(&request)?;
        Box::pin(self.import(actor, request.into_inner())).await
    }

    async fn report_recovery_drill(
        &self,
        request: Request<pb::RecoveryDrillReport>,
    ) -> Result<Response<pb::Changed>, Status> {
        self.record_drill(actor(&request)?, request.into_inner()).await
    }

    async fn read_secret(
        &self,
        request: Request<pb::SecretRequest>,
    ) -> Result<Response<pb::SecretValue>, Status> {
        let actor = actor(&request)?;
        self.reveal_secret(actor, request.into_inner()).await
    }

    async fn explain(&self, request: Request<pb::ExplainRequest>) -> Result<Response<pb::View>, Status> {
        let (client, about) = (Client::of(&request), request.into_inner().about);
        let state = self.read_current().await?;
        let now = self.now(&state);
        if let Ok(slot) = about.parse::<Slot>() {
            let found = explain::slot(&state, &slot, now);
            let found = found.ok_or_else(|| Status::not_found(format!("there is no slot `{slot}`")))?;
            return Ok(view(&client.explanation(found)));
        }
        let about = name("about", &about)?;
        let found = explain::named(&state, &about, now)
            .ok_or_else(|| Status::not_found(format!("there is no service or host `{about}`")))?;
        Ok(view(&client.explanation(found)))
    }

    async fn what_if(&self, request: Request<pb::WhatIfRequest>) -> Result<Response<pb::View>, Status> {
        let request = request.into_inner();
        let state = self.read_current().await?;
        // Only the leader knows which coordinators are already unreachable.
        self.must_lead()?;
        let coordinators = group::views(&self.parts.consensus);
        if !request.coordinators.is_empty() {
            let lost = request.coordinators.iter().map(|one| lost_coordinator(&state, one, &coordinators));
            let lost: Vec<u64> = lost.collect::<Result<_, _>>()?;
            return Ok(view(&what_if::coordinators_down(&lost, &coordinators)));
        }
        let hosts = lost_hosts(&state, &request)?;
        let state = crate::status::with_latest_stamps(&self.parts, &state).map_or(state, Arc::new);
        Ok(view(&what_if::hosts_down(&state, &hosts, self.now(&state), &coordinators)))
    }

    async fn create_token(
        &self,
        request: Request<pb::CreateTokenRequest>,
    ) -> Result<Response<pb::Token>, Status> {
        let actor = actor(&request)?;
        self.token(actor, request.into_inner()).await
    }

    async fn operators(&self, _: Request<pb::OperatorsRequest>) -> Result<Response<pb::View>, Status> {
        Ok(view(&key_holders::operators(&*self.read().await?)))
    }

    async fn revoke(&self, request: Request<pb::RevokeRequest>) -> Result<Response<pb::Revoked>, Status> {
        let (actor, caller) = (actor(&request)?, access::identity(&request)?.clone());
        self.revoke_keys(actor, &caller, request.into_inner()).await
    }

    async fn coordinators(&self, _: Request<pb::CoordinatorsRequest>) -> Result<Response<pb::View>, Status> {
        self.list_coordinators().await
    }

    async fn ca(&self, _: Request<pb::CaRequest>) -> Result<Response<pb::View>, Status> {
        self.show_ca().await
    }

    async fn rotate_ca(
        &self,
        request: Request<pb::RotateCaRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        let actor = actor(&request)?;
        self.change_ca(actor, request.into_inner()).await
    }

    async fn remove_coordinator(
        &self,
        request: Request<pb::RemoveCoordinatorRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        let actor = actor(&request)?;
        self.remove_from_group(actor, request.into_inner()).await
    }

    async fn save_snapshot(
        &self,
        request: Request<pb::SaveSnapshotRequest>,
    ) -> Result<Response<Snapshot>, Status> {
        let actor = actor(&request)?;
        self.snapshot(actor).await
    }

    async fn settle_host(
        &self,
        request: Request<pb::SettleHostRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        let actor = actor(&request)?;
        self.settle(actor, request.into_inner()).await
    }

    async fn adopt_service(
        &self,
        request: Request<pb::AdoptServiceRequest>,
    ) -> Result<Response<pb::Adopted>, Status> {
        let actor = actor(&request)?;
        self.adopt(actor, request.into_inner()).await
    }

    async fn release_brake(
        &self,
        request: Request<pb::ReleaseBrakeRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        let actor = actor(&request)?;
        self.release_hold(actor, request.into_inner()).await
    }

    async fn image_layers(
        &self,
        request: Request<pb::ImageLayersRequest>,
    ) -> Result<Response<pb::ImageLayersReply>, Status> {
        let apps = self.permit(&request).await?.apps();
        self.layers_on_hosts(apps, request.into_inner()).await
    }

    async fn begin_image(
        &self,
        request: Request<pb::BeginImageRequest>,
    ) -> Result<Response<pb::ImageUpload>, Status> {
        let permit = self.permit(&request).await?;
        request.get_ref().names.iter().try_for_each(|image| permit.require_image(image))?;
        self.begin_push(actor(&request)?, images::owner(&request)?, permit.apps(), request.into_inner()).await
    }

    async fn send_image(
        &self,
        request: Request<pb::SendImageRequest>,
    ) -> Result<Response<pb::ImageUpload>, Status> {
        self.receive_part(images::owner(&request)?, request.into_inner()).await
    }

    async fn image_push(&self, request: Request<pb::ImagePushRequest>) -> Result<Response<pb::View>, Status> {
        self.push_state(images::owner(&request)?.as_deref(), &request.into_inner().sha256)
    }

    async fn images(&self, _: Request<pb::ImagesRequest>) -> Result<Response<pb::View>, Status> {
        self.images_on_hosts().await
    }

    async fn net(&self, _: Request<pb::NetRequest>) -> Result<Response<pb::View>, Status> {
        self.net_of_hosts().await
    }

    async fn issue_operator(
        &self,
        request: Request<pb::IssueOperatorRequest>,
    ) -> Result<Response<pb::Issued>, Status> {
        let actor = actor(&request)?;
        self.issue(actor, request.into_inner()).await
    }
}

/// The hosts whose loss a what-if request assumes, without duplicates.
fn lost_hosts(state: &State, request: &pb::WhatIfRequest) -> Result<Vec<HostId>, Status> {
    if !request.zone.is_empty() {
        let inside = state.hosts.iter().filter(|(_, host)| host.zone == request.zone);
        let hosts: Vec<HostId> = inside.map(|(id, _)| id.clone()).collect();
        let none = || Status::not_found(format!("no host is in the zone `{}`", request.zone));
        return if hosts.is_empty() { Err(none()) } else { Ok(hosts) };
    }
    let one = Some(&request.host).filter(|host| !host.is_empty());
    let mut found = Vec::new();
    for host in one.into_iter().chain(&request.hosts) {
        let (id, _) = host_of(state, "host", host)?;
        if !found.contains(id) {
            found.push(id.clone());
        }
    }
    if found.is_empty() { Err(Status::invalid_argument("hosts: specify at least one")) } else { Ok(found) }
}

/// Resolves a coordinator's endpoint, number or name in a what-if request to its node ID.
fn lost_coordinator(state: &State, wanted: &str, all: &[CoordinatorView]) -> Result<u64, Status> {
    let is_it = |one: &&CoordinatorView| one.endpoint == wanted || one.id.to_string() == wanted;
    if let Some(one) = all.iter().find(is_it) {
        return Ok(one.id);
    }
    let is_called =
        |one: &&CoordinatorView| state.coordinators.get(&one.id).is_some_and(|name| name.as_str() == wanted);
    let called: Vec<u64> = all.iter().filter(is_called).map(|one| one.id).collect();
    match called.as_slice() {
        [one] => Ok(*one),
        [] => {
            let known: Vec<&str> = all.iter().map(|one| one.endpoint.as_str()).collect();
            let known = known.join(", ");
            Err(Status::not_found(format!("there is no coordinator `{wanted}`; known coordinators: {known}")))
        }
        several => Err(coordinators::ambiguous(wanted, several)),
    }
}

#[cfg(test)]
mod tests {
    use muster_core::apply::CLIENT_LEN_MAX;
    use muster_model::ids::Name;

    use super::*;

    #[test]
    fn an_oversized_client_id_is_refused() {
        let from = |length: usize| Some(pb::Caller { client: "c".repeat(length), serial: 7 });
        assert_eq!(caller(from(0)).expect("nobody").map(|one| one.serial), None);
        assert_eq!(caller(from(CLIENT_LEN_MAX)).expect("it is remembered").map(|one| one.serial), Some(7));
        let refused = caller(from(CLIENT_LEN_MAX + 1)).expect_err("a repeated call would act twice");
        assert!(refused.message().contains("129 bytes, the limit is 128"), "{refused:?}");
    }

    #[test]
    fn a_lost_coordinator_is_resolved_by_endpoint_number_or_name() {
        let one = |id: u64| CoordinatorView {
            id,
            endpoint: format!("h{id}:1"),
            leader: false,
            voter: true,
            reachable: None,
        };
        let (all, mut state) = ([1, 7, 9].map(one), State::default());
        // The last one has left the group, but its keys are not revoked yet.
        for (node, name) in [(1, "a"), (7, "b"), (9, "b"), (5, "a")] {
            state.coordinators.insert(node, Name::new(name).expect("a name"));
        }
        let lost = |wanted: &str| lost_coordinator(&state, wanted, &all);
        for wanted in ["h1:1", "1", "a"] {
            assert_eq!(lost(wanted).expect("it is there"), 1, "{wanted}");
        }
        assert!(lost("b").expect_err("two have it").message().contains("specify the number, 7 or 9"));
        assert_eq!(lost("c").expect_err("nobody has it").code(), tonic::Code::NotFound);
    }
}
