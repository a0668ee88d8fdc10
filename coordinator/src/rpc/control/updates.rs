//! `muster update`, and the images of `muster patch`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use muster_core::images::Survey;
use muster_core::reconcile::held_updates;
use muster_core::review::image_review;
use muster_core::spec::spec_file::Options;
use muster_core::spec::validate::check;
use muster_core::state::command::CommandKind;
use muster_core::state::format::FORMAT_5;
use muster_core::state::{OperationKind, State};
use muster_core::updates;
use muster_core::updates::patching;
use muster_model::ids::{LogIndex, Name};
use muster_model::image::query::{ImageQuery, Pin};
use muster_model::image::reference::Reference;
use muster_model::view::{BuildView, OwnImageView, TakenView};
use muster_proto::control as pb;
use muster_runtime::simulated;
use tonic::Status;

use super::Controls;
use super::pins::read_pins;
use crate::leader::image_queries::{ask, survey};
use crate::rpc::errors;

/// For one request to an agent. Three fit into a client's deadline.
const AGENT: Duration = Duration::from_secs(3);

impl Controls {
    pub(super) async fn read_in_format_5(&self) -> Result<Arc<State>, Status> {
        let state = self.read().await?;
        self.must_lead()?;
        let message = "this requires that all coordinators run this version; run `muster upgrade` first";
        if state.format < FORMAT_5 {
            Err(errors::refused_as("upgrade-required", message.to_owned()))
        } else {
            Ok(state)
        }
    }

    pub(super) async fn update_services(
        &self,
        actor: String,
        request: pb::TakeUpdatesRequest,
    ) -> Result<TakenView, Status> {
        let state = self.read_in_format_5().await?;
        let present = state.spec().ok_or_else(|| Status::unavailable("the platform is not ready"))?;
        let pins = read_pins(&state, if request.pins.is_empty() { b"{}" } else { &request.pins })?;
        if let Some(name) = request.updates.iter().find(|name| !updates::exists(&state, name)) {
            return Err(Status::not_found(format!(
                "no service or update `{name}` exists; `muster update --check` lists the pending updates"
            )));
        }
        let own = patching::own_images(&state);
        if pins.iter().any(|(name, pin)| own.iter().all(|it| (&it.service, &it.image) != (name, &pin.image)))
        {
            return Err(Status::invalid_argument(
                "pins: name services and images as `OwnImages` returned them",
            ));
        }
        // A return to the previous build must not depend on a plan for a service that has just failed.
        let (spec, affected) = if request.updates.is_empty() {
            (Arc::clone(present), None)
        } else {
            let taken =
                |now: &State| check(updates::take(&state, present, &request.updates)?, &Options::of(now));
            self.plan_change(taken).await.map(|(spec, plan)| (spec, plan.affected))?
        };
        let named = updates::pending(&state).into_iter().filter(|it| request.updates.contains(&it.name()));
        let named: BTreeSet<Name> =
            named.filter_map(|it| Some(state.root(it.service.as_ref()?).clone())).collect();
        let pinned = pins.keys().map(|name| state.root(name));
        let affected: BTreeSet<&Name> = affected.iter().flatten().chain(&named).chain(pinned).collect();
        let needs = simulated::in_place(|| image_review::needs_after(&state, &spec, self.now(&state)));
        let images =
            needs.into_iter().filter(|it| !it.is_resolved() && affected.contains(state.root(&it.service)));
        let images = images.map(|it| it.image).filter(|image| Reference::parse(image).own_name().is_some());
        let mut view = TakenView {
            index: LogIndex(0),
            images: BTreeSet::from_iter(images).into_iter().collect(),
            affected: affected.into_iter().cloned().collect(),
        };
        if !request.dry_run {
            join_all(pins.values().map(|pin| self.move_name(&state, pin))).await;
            let apply = pb::SpecRequest { caller: request.caller, at: state.index.0, ..Default::default() };
            view.index = LogIndex(self.apply_spec(actor.clone(), apply, spec, pins).await?);
            self.resume_cancelled(&actor, &named).await?;
        }
        Ok(view)
    }

    async fn move_name(&self, state: &State, Pin { image, content }: &Pin) {
        let query = ImageQuery::Tag { id: content.id().unwrap_or_default().to_owned(), name: image.clone() };
        // It fails on a host that has yet to get its copy. There, the name is older than on the host of the build.
        join_all(state.hosts.keys().map(|host| ask::<()>(&self.parts, host, &query, AGENT))).await;
    }

    async fn resume_cancelled(&self, actor: &str, roots: &BTreeSet<Name>) -> Result<(), Status> {
        let state = self.read().await?;
        for root in roots.iter().filter(|root| state.holder(root).is_none()) {
            let Some(service) = held_updates(&state).find(|name| state.root(name) == root).cloned() else {
                continue;
            };
            let what = CommandKind::StartOperation { service, kind: OperationKind::Update, seen: None };
            self.propose(actor.to_owned(), None, what).await?;
        }
        Ok(())
    }

    pub(super) async fn list_own_images(&self, only: &str) -> Result<Vec<OwnImageView>, Status> {
        let state = self.read_in_format_5().await?;
        let mut needs = patching::own_images(&state);
        needs.retain(|need| only.is_empty() || need.service.as_str() == only);
        let survey =
            survey(&self.parts, &state, needs.iter().map(|need| need.image.clone()).collect(), AGENT).await;
        // That host can have the latest build.
        if let Some((_, host)) =
            state.hosts.iter().find(|(id, host)| host.works() && !survey.0.contains_key(*id))
        {
            return Err(Status::unavailable(format!("host {} has not listed its images", host.name)));
        }
        let mut views = Vec::from_iter(needs.iter().filter_map(|need| patching::view(&state, &survey, need)));
        for view in views.iter_mut().filter(|_| !only.is_empty()) {
            for build in view.latest.iter_mut().chain([&mut view.pinned]) {
                self.add_packages(&survey, build).await?;
            }
        }
        Ok(views)
    }

    async fn add_packages(&self, survey: &Survey, build: &mut BuildView) -> Result<(), Status> {
        let failed = |why: &str| {
            Status::unavailable(format!("cannot list the packages of {}: {why}", build.content.short()))
        };
        // Another host for a retry.
        let holders = Vec::from_iter(survey.holders(&build.content));
        let turn = self.parts.clock.monotonic().subsec_millis() as usize;
        let (host, image) = holders.iter().cycle().nth(turn).ok_or_else(|| failed("no host has it"))?;
        let query = ImageQuery::Packages { id: image.fingerprint.clone() };
        build.packages = ask(&self.parts, host, &query, AGENT).await.map_err(|why| failed(&why))?;
        Ok(())
    }
}
