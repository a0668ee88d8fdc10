//! Requests the leader's findings about images, and merges them into a plan.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::image::pin::{ImageProblem, ProblemCode};
use muster_model::image::query::ImagePlan;
use muster_model::image::reference::Reference;
use muster_model::view::PlanView;
use muster_proto::control::PlanImagesRequest;
use tonic::{Code, Status};

use super::recipes::{self, Recipe};
use crate::client::{Client, PATIENCE, decode};
use crate::spec_file::SpecFile;

/// Whether the coordinator predates a call. Its access table denies what it does not know.
#[must_use]
pub fn is_unknown_call(status: &Status) -> bool {
    matches!(status.code(), Code::Unimplemented | Code::PermissionDenied)
}

/// The images of a spec.
pub async fn of_spec(client: &Client, file: &SpecFile) -> ImagePlan {
    let (yaml, catalog) = (file.filled.clone(), file.catalog.clone().into());
    let found = request(client, PlanImagesRequest { yaml, catalog, ..Default::default() }).await;
    found.unwrap_or_else(|why| ImagePlan { unchecked: following_tags(file), ..not_checked(&why) })
}

/// The apps of a spec whose tag may have new content.
fn following_tags(file: &SpecFile) -> BTreeSet<Name> {
    let services = muster_spec::parse(&file.filled).into_iter().flat_map(|parsed| parsed.spec.services);
    let following = services.filter(|(_, service)| {
        let image = service.settings.get("image").and_then(serde_json::Value::as_str);
        service.kind.as_str() == "app" && image.is_some_and(|image| Reference::parse(image).is_movable())
    });
    following.map(|(name, _)| name).collect()
}

/// Some of Muster's own images, and the platform's image settings.
pub async fn of_own(client: &Client, images: Vec<String>) -> ImagePlan {
    request(client, PlanImagesRequest { yaml: String::new(), images, ..Default::default() })
        .await
        .unwrap_or_else(|why| not_checked(&why))
}

async fn request(client: &Client, request: PlanImagesRequest) -> Result<ImagePlan, String> {
    match client.call(PATIENCE, async |mut control| control.plan_images(request.clone()).await).await {
        Ok(view) => decode(&view).map_err(|error| error.to_string()),
        Err(status) if is_unknown_call(&status) => Ok(ImagePlan::default()),
        Err(status) => Err(status.message().to_owned()),
    }
}

/// Services keep their pins, and new ones are pinned by the leader.
fn not_checked(why: &str) -> ImagePlan {
    ImagePlan { warnings: vec![format!("images were not checked: {why}")], ..ImagePlan::default() }
}

/// The recipe that supplies a missing image. A registry that merely fails now may well have it.
#[must_use]
pub fn recipe_for(image: &str, problem: &ImageProblem) -> Option<&'static Recipe> {
    recipes::of_image(image).filter(|_| matches!(problem.code, ProblemCode::NotBuilt | ProblemCode::NotFound))
}

/// Adds content changes, builds, warnings and refusals to a plan.
pub fn merge(plan: &mut PlanView, images: &ImagePlan) {
    plan.changes.extend(images.changes.iter().cloned());
    for (image, problem) in &images.missing {
        match recipe_for(image, problem) {
            Some(_) => {
                plan.placement.push(format!("image {image}: no host has it yet; `muster apply` builds it"));
            }
            None => plan.warnings.push(format!("image {image}: {problem}")),
        }
    }
    plan.warnings.extend(images.warnings.iter().cloned());
    plan.refusals.extend(images.refusals.iter().cloned());
}
