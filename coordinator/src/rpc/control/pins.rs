//! Images in plans and updates: looks up what their names stand for, and passes the result on as pins.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use muster_core::images::Need;
use muster_core::kinds::WRITER_IMAGE;
use muster_core::review::image_review;
use muster_core::review::image_review::Reviewed;
use muster_core::spec::spec_file::Options;
use muster_core::spec::validate::validate_spec_with;
use muster_core::state::State;
use muster_model::ids::Name;
use muster_model::image::pin::{Content, PINS_FEATURE};
use muster_model::image::query::{ImagePlan, Pin};
use muster_model::image::reference::Reference;
use muster_model::image::{IMAGE_NAMES_MAX, is_digest, is_image_name};
use muster_model::spec::PlatformSpec;
use muster_proto::control as pb;
use muster_runtime::identity::Role;
use muster_runtime::simulated;
use muster_spec::Parsed;
use tonic::{Response, Status};

use super::fields::supplied;
use super::{Controls, limited, name, view};
use crate::leader::image_queries::{resolve, survey};

const SURVEY: Duration = Duration::from_secs(3);
/// For a review with its lookups; below a client's deadline for one call.
const REVIEW: Duration = Duration::from_secs(8);
/// Registries get at least this, and no more in `UpdateImage`, which also waits for the operation to start.
const REGISTRY: Duration = Duration::from_secs(4);

impl Controls {
    pub(super) async fn review_images(
        &self,
        role: Role,
        mut request: pb::PlanImagesRequest,
    ) -> Result<Response<pb::View>, Status> {
        let begin = self.parts.clock.monotonic();
        limited(&request.yaml)?;
        let is_own = |image: &String| is_image_name(image) && Reference::parse(image).own_name().is_some();
        if request.images.len() > IMAGE_NAMES_MAX || !request.images.iter().all(is_own) {
            return Err(Status::invalid_argument(format!(
                "images: at most {IMAGE_NAMES_MAX} built-in images"
            )));
        }
        let state = self.read().await?;
        let current = state.spec().filter(|_| state.pins_images());
        let Some(current) = current else {
            let upgrading = state.hosts.values().any(|host| host.facts.supports(PINS_FEATURE));
            let warning = "images are not pulled, built or pinned until every coordinator runs 0.2.0 or later: `muster upgrade`";
            let warnings = upgrading.then(|| warning.to_owned()).into_iter().collect();
            return Ok(view(&ImagePlan { warnings, ..ImagePlan::default() }));
        };
        self.must_lead()?;
        let (parsed, needs) = if request.yaml.is_empty() {
            (None, Vec::new())
        } else {
            let supplied = supplied(&request.catalog)?;
            let read_only = role != Role::Admin;
            let options = Options { supplied: Some(&supplied), read_only, ..Options::of(&state) };
            let _turn = self.planning.lock().await;
            let judged = simulated::in_place(|| {
                let Parsed { spec, places } = validate_spec_with(&request.yaml, &options).ok()?;
                let spec = Arc::new(spec);
                let needs = image_review::needs_after(&state, &spec, self.now(&state));
                Some((Some((spec, places)), needs))
            });
            judged
                .ok_or_else(|| Status::invalid_argument("the spec is not valid: `muster plan` shows why"))?
        };
        // No CLI is present to build the writer's image when a scheduled drill starts.
        if parsed.as_ref().is_some_and(|(spec, _)| !spec.drills.is_empty()) {
            request.images.push(WRITER_IMAGE.to_owned());
        }
        let spec = parsed.as_ref().map_or(current, |(spec, _)| spec);
        // Only an admin makes hosts contact a registry that the platform does not use yet.
        let trusted = role == Role::Admin;
        let settings = if trusted { &spec.images } else { &current.images };
        let needs: Vec<Need> = needs.into_iter().filter(|need| trusted || need.pinned.is_some()).collect();
        let names = needs.iter().map(|need| &need.image).chain(&request.images).cloned().collect();
        let survey = survey(&self.parts, &state, names, SURVEY).await;
        if survey.0.is_empty() {
            let warnings = vec!["images were not checked: no host responded".to_owned()];
            let unchecked = needs.into_iter().filter(|need| image_review::needs_lookup(spec, need));
            let unchecked = unchecked.map(|need| need.service).collect();
            return Ok(view(&ImagePlan {
                unchecked,
                warnings,
                settings: settings.clone(),
                ..ImagePlan::default()
            }));
        }
        let now = self.parts.clock.monotonic();
        let patience = (begin + REVIEW).saturating_sub(now).max(REGISTRY);
        let origins = needs.iter().map(|need| {
            let origin = survey.origin(settings, &need.image, need.pinned.as_ref());
            let only_warns = need.is_resolved() && !image_review::follows_tag(spec, &need.service);
            if only_warns { self.parts.tags.recall(origin, now) } else { origin }
        });
        let extra = request.images.iter().map(|image| survey.origin(settings, image, None));
        let mut found =
            resolve(&self.parts, &state, settings, origins.chain(extra).collect(), patience).await;
        let extra = found.split_off(needs.len());
        let reviewed: Vec<Reviewed> =
            needs.into_iter().zip(found).map(|(need, found)| Reviewed { need, found }).collect();
        let mut plan = match &parsed {
            Some((spec, places)) => image_review::review(&state, &survey, (spec, places), &reviewed),
            None => ImagePlan { settings: settings.clone(), ..ImagePlan::default() },
        };
        plan.missing.extend(
            request.images.into_iter().zip(extra).filter_map(|(image, found)| Some((image, found.err()?))),
        );
        Ok(view(&plan))
    }

    /// `service update --image`: the name goes into the spec, and what it stands for now is rolled out.
    pub(super) async fn update_to_image(
        &self,
        actor: String,
        request: pb::UpdateImageRequest,
    ) -> Result<Response<pb::Started>, Status> {
        let state = self.read().await?;
        let service = name("service", &request.service)?;
        let row = state.services.get(&service);
        let row = row.ok_or_else(|| Status::not_found(format!("there is no service `{service}`")))?;
        let platform = state.spec().ok_or_else(|| Status::unavailable("the platform is not ready"))?;
        let in_use = image_review::needs_after(&state, platform, self.now(&state))
            .into_iter()
            .find(|need| need.service == service);
        let in_use = in_use.map(|need| need.image);
        let image = if request.image.is_empty() { in_use.clone().unwrap_or_default() } else { request.image };
        Self::refuse_busy(&state, &service)?;
        let spec = if in_use.as_ref() == Some(&image) {
            Arc::clone(platform)
        } else {
            self.with_setting(&state, &service, ("image", image.clone().into())).await?
        };
        let mut pins = BTreeMap::new();
        if state.pins_images() {
            self.must_lead()?;
            let pinned = row.pins.get(&image, row.revision).filter(|content| content.id().is_some());
            let content = self.new_content(&state, &spec, &image, pinned).await?;
            pins.extend(content.map(|content| (service.clone(), Pin { image, content })));
        }
        let apply = pb::SpecRequest {
            caller: request.caller,
            yaml: String::new(),
            at: state.index.0,
            ..Default::default()
        };
        self.apply_spec(actor, apply, spec, pins).await?;
        self.wait_for_update(&service).await
    }

    /// Other content than `pinned`, if the name has any. A first pin is left to the leader, which prefers what members run.
    async fn new_content(
        &self,
        state: &State,
        spec: &PlatformSpec,
        image: &str,
        pinned: Option<&Content>,
    ) -> Result<Option<Content>, Status> {
        let Some(pinned) = pinned else { return Ok(None) };
        let survey = survey(&self.parts, state, BTreeSet::from([image.to_owned()]), SURVEY).await;
        let unchecked = |why: &str| {
            Status::failed_precondition(format!("{image} cannot be checked for new content: {why}"))
        };
        if survey.0.is_empty() {
            return Err(unchecked("no host responded; see `muster status`"));
        }
        let origin = survey.origin(&spec.images, image, Some(pinned));
        let content = match resolve(&self.parts, state, &spec.images, vec![origin], REGISTRY).await.pop() {
            Some(Ok(content)) if !survey.is_same(pinned, &content) => content,
            Some(Err(problem)) if !problem.registry.is_empty() => {
                return Err(unchecked(&problem.to_string()));
            }
            _ => return Ok(None),
        };
        match image_review::upgrade_refusal(state, image) {
            Some((message, help)) => Err(Status::failed_precondition(format!("{message}; {help}"))),
            None => Ok(Some(content)),
        }
    }
}

/// The pins of an `ApplyPinned` call.
pub(super) fn read_pins(state: &State, json: &[u8]) -> Result<BTreeMap<Name, Pin>, Status> {
    let pins: BTreeMap<Name, Pin> = serde_json::from_slice(json).map_err(|error| {
        Status::invalid_argument(format!("pins: {}", muster_spec::plain(&error.to_string())))
    })?;
    let is_valid = |Pin { image, content }: &Pin| {
        let text = match content {
            Content::Registry { repository, .. } => repository,
            Content::Local { architecture, .. } => architecture,
            Content::Unresolved { .. } => return false,
        };
        let id = content.id().and_then(|id| id.strip_prefix("sha256:"));
        is_image_name(image) && is_image_name(text) && id.is_some_and(is_digest)
    };
    if !pins.values().all(is_valid) {
        return Err(Status::invalid_argument("pins: pass them as `PlanImages` returned them"));
    }
    if !pins.is_empty() && !state.pins_images() {
        return Err(Status::failed_precondition(
            "image pins need Muster 0.2.0 or later on every coordinator",
        ));
    }
    Ok(pins)
}
