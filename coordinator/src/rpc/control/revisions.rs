//! Deploys, rollbacks and the history of revisions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_core::images::Survey;
use muster_core::model::rollback::Scope;
use muster_core::reconcile::rollback_refusal;
use muster_core::review::{job_fit, revisions};
use muster_core::state::command::CommandKind;
use muster_core::state::format::{FORMAT_4, FORMAT_5};
use muster_core::state::{OperationKind, Service, State};
use muster_model::ids::{Name, Revision};
use muster_model::image::pin::Content;
use muster_model::image::query::Pin;
use muster_model::spec::deployed_app;
use muster_model::time::Timestamp;
use muster_model::view::{DEPLOY_QUEUED, RollbackView};
use muster_proto::control as pb;
use muster_runtime::identity::Role;
use tonic::{Request, Response, Status};

use super::changes::started;
use super::permit::Permit;
use super::{Controls, name, view};
use crate::leader::image_queries::survey;
use crate::rpc::errors;

const APPS_MAX: usize = 32;
const COMMIT_LEN_MAX: usize = 80;
pub(super) const SURVEY: Duration = Duration::from_secs(3);

impl Controls {
    pub(super) async fn deploy_images(
        &self,
        request: Request<pb::DeployRequest>,
    ) -> Result<Response<pb::Changed>, Status> {
        let (permit, request) = (self.permit(&request).await?, request.into_inner());
        self.must_lead()?;
        let state = self.read().await?;
        if let Some(reply) = Self::stored_reply(&state, request.caller.as_ref()) {
            return Ok(Response::new(pb::Changed { index: reply.index.0 }));
        }
        require_format(&state)?;
        if !(1..=APPS_MAX).contains(&request.images.len()) {
            return Err(Status::invalid_argument(format!("images: a deploy has 1 to {APPS_MAX} apps")));
        }
        let apps = request
            .images
            .iter()
            .map(|image| app_of(&state, &permit, image))
            .collect::<Result<Vec<_>, _>>()?;
        apps.iter().try_for_each(|app| require_turn(&state, app, request.queue))?;
        let began = (request.began != 0 && state.format >= FORMAT_5).then_some(Timestamp(request.began));
        let found =
            survey(&self.parts, &state, request.images.iter().map(|it| it.name.clone()).collect(), SURVEY)
                .await;
        let (mut pins, mut commits) = (BTreeMap::new(), BTreeMap::new());
        for (app, image) in apps.into_iter().zip(request.images) {
            pins.insert(app.clone(), Pin { content: pushed(&found, &image)?, image: image.name });
            commits.extend((!image.commit.is_empty()).then_some((app, image.commit)));
        }
        let deploy = CommandKind::Deploy { pins, commits, began };
        if let Some(why) = job_fit::deploy_refusal(&state, &deploy, self.now(&state)) {
            return Err(errors::refused_as("job-does-not-fit", why));
        }
        let reply = self.propose(permit.identity.to_string(), request.caller, deploy).await?;
        self.wake_updates(&state).await;
        Ok(Response::new(pb::Changed { index: reply.index.0 }))
    }

    pub(super) async fn revisions(
        &self,
        request: Request<pb::HistoryRequest>,
    ) -> Result<Response<pb::View>, Status> {
        let (permit, state) = (self.permit(&request).await?, self.read().await?);
        let (service, row) = service_of(&state, &permit, &request.get_ref().service)?;
        Ok(view(&revisions::history(&state, &service, row, self.now(&state))))
    }

    pub(super) async fn preview_rollback(
        &self,
        request: Request<pb::RollbackRequest>,
    ) -> Result<Response<pb::View>, Status> {
        let (permit, state) = (self.permit(&request).await?, self.read().await?);
        self.must_lead()?;
        let (service, plan, _) = plan(&state, &permit, request.get_ref())?;
        let content = plan.to.and_then(|to| state.services.get(&service)?.content_at(to));
        if let Some(Content::Local { fingerprint, .. }) = content {
            let found = survey(&self.parts, &state, BTreeSet::new(), SURVEY).await;
            if found.0.len() == state.hosts.len() && found.content(fingerprint).is_none() {
                return Err(refused(
                    &service,
                    "no host has that revision's image any more: deploy or push it again",
                ));
            }
        }
        Ok(view(&plan))
    }

    pub(super) async fn roll_back(
        &self,
        request: Request<pb::RollbackRequest>,
    ) -> Result<Response<pb::Started>, Status> {
        let (permit, state, request) =
            (self.permit(&request).await?, self.read().await?, request.into_inner());
        if let Some(reply) = Self::stored_reply(&state, request.caller.as_ref()) {
            return Ok(started(&reply));
        }
        let (service, _, Some(kind)) = plan(&state, &permit, &request)? else {
            return Ok(Response::new(pb::Started::default()));
        };
        self.start_checked(&permit.identity, request.caller, &state, service, kind).await
    }
}

pub(super) fn require_format(state: &State) -> Result<(), Status> {
    match state.format >= FORMAT_4 {
        true => Ok(()),
        false => Err(Status::failed_precondition(
            "this needs Muster 0.3.0 or later on every coordinator: run `muster upgrade`",
        )),
    }
}

fn service_of<'a>(state: &'a State, permit: &Permit, text: &str) -> Result<(Name, &'a Service), Status> {
    permit.require(text)?;
    let service = name("service", text)?;
    let row = state
        .services
        .get(&service)
        .ok_or_else(|| Status::not_found(format!("there is no service `{service}`")))?;
    match &row.parent {
        Some(parent) => Err(Status::failed_precondition(format!(
            "`{service}` is a child service of `{0}`: name `{0}` instead",
            parent.owner
        ))),
        None => Ok((service, row)),
    }
}

pub(super) fn app_of(state: &State, permit: &Permit, image: &pb::DeployedImage) -> Result<Name, Status> {
    let app = deployed_app(&image.name)
        .ok_or_else(|| permit.refuse(&format!("deploy the image {}", image.name)))?;
    service_of(state, permit, app.as_str())?;
    if image.commit.len() > COMMIT_LEN_MAX || !image.commit.chars().all(|c| c.is_ascii_graphic()) {
        return Err(Status::invalid_argument(format!(
            "commit: at most {COMMIT_LEN_MAX} ASCII characters, without spaces"
        )));
    }
    Ok(app)
}

/// A paused operation, or the rollout of an `apply`, may be waiting for this very deploy, which therefore does not wait for them.
fn require_turn(state: &State, app: &Name, queue: bool) -> Result<(), Status> {
    let is_deploying = state.services.get(app).is_some_and(|row| row.history.deploy(row.revision).is_some());
    let running = state.holder(app).filter(|(_, it)| it.needs_operator.is_none() && !it.is_housekeeping());
    match running.filter(|(_, it)| queue && (is_deploying || !it.kind.is_rollout())) {
        Some((id, operation)) => {
            let text = format!(
                "waiting for operation {id} ({} of {app}): {}",
                operation.kind.title(),
                operation.status
            );
            Err(errors::refused_as(DEPLOY_QUEUED, text))
        }
        None => Controls::refuse_busy(state, app),
    }
}

/// The name must stand for the fingerprint on some host, or a deployer could run another service's image.
pub(super) fn pushed(found: &Survey, image: &pb::DeployedImage) -> Result<Content, Status> {
    let mut named = found.0.values().filter_map(|inventory| inventory.names.get(&image.name));
    let content =
        found.content(&image.fingerprint).filter(|_| named.any(|it| it.fingerprint == image.fingerprint));
    content.ok_or_else(|| {
        Status::failed_precondition(format!("no reachable host has {}: deploy again", image.name))
    })
}

fn refused(service: &Name, why: &str) -> Status {
    errors::refused_as("rollback-refused", format!("cannot roll back {service}: {why}"))
}

/// The plan of a rollback, and its operation unless there is nothing to do.
fn plan(
    state: &State,
    permit: &Permit,
    request: &pb::RollbackRequest,
) -> Result<(Name, RollbackView, Option<OperationKind>), Status> {
    let (service, row) = service_of(state, permit, &request.service)?;
    if request.from != 0 && request.from != row.revision.0 {
        return Err(Status::aborted(format!("{service} has a newer revision now: run the command again")));
    }
    let scope = match (request.image_only || permit.is_limited(), request.remove_restrictions) {
        (true, true) => return Err(permit.refuse("remove access restrictions in a rollback of the image")),
        (true, false) if row.spec.kind.as_str() != "app" => {
            return Err(refused(&service, "only an app's image can be rolled back alone"));
        }
        (true, false) => require_format(state).map(|()| Scope::Image)?,
        (false, true) if permit.identity.role != Role::Admin => {
            return Err(
                permit.refuse("remove access restrictions: only an admin may pass `--remove-restrictions`")
            );
        }
        (false, true) => Scope::All,
        (false, false) => Scope::Restricted,
    };
    if row.previous.is_empty() {
        return Err(errors::refused_as(
            "no-such-earlier-revision",
            format!("`{service}` has no earlier revision"),
        ));
    }
    let to = (request.to != 0).then_some(Revision(request.to));
    let plan = revisions::rollback(state, &service, row, to, scope).map_err(|why| refused(&service, &why))?;
    let kind = plan
        .to
        .map(|revision| OperationKind::RollbackTo { revision, scope })
        .or_else(|| plan.resumes.then_some(OperationKind::Rollback));
    if let Some(why) = kind.as_ref().and_then(|kind| rollback_refusal(state, &service, kind)) {
        return Err(refused(&service, &why));
    }
    Ok((service, plan, kind))
}
