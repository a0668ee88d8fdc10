//! Requests the leader's findings about images, and merges them into a plan.

use muster_model::image::pin::{ImageProblem, ProblemCode};
use muster_model::image::query::ImagePlan;
use muster_model::spec::{FIRST_TAG, deployed_app, deployed_image};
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
    request(client, PlanImagesRequest { yaml, catalog, ..Default::default() }).await
}

/// Some of Muster's own images, and the platform's image settings.
pub async fn of_own(client: &Client, images: Vec<String>) -> ImagePlan {
    request(client, PlanImagesRequest { yaml: String::new(), images, ..Default::default() }).await
}

/// A lookup that fails is a warning: services keep their pins, and new ones are pinned by the leader.
async fn request(client: &Client, request: PlanImagesRequest) -> ImagePlan {
    let reply = client.call(PATIENCE, async |mut control| control.plan_images(request.clone()).await).await;
    let why = match reply.map(|view| decode(&view)) {
        Ok(Ok(plan)) => return plan,
        Err(status) if is_unknown_call(&status) => return ImagePlan::default(),
        Err(status) => status.message().to_owned(),
        Ok(Err(error)) => error.to_string(),
    };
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
            None if let Some(app) = deployed_app(image) => match *image == deployed_image(&app, FIRST_TAG) {
                true => plan
                    .placement
                    .push(format!("{app}: `muster apply` builds its first image with this machine's Docker")),
                false => {
                    plan.warnings.push(format!("{app}: no host has its image; run `muster deploy {app}`"))
                }
            },
            None => plan.warnings.push(format!("image {image}: {problem}")),
        }
    }
    plan.warnings.extend(images.warnings.iter().cloned());
    plan.refusals.extend(images.refusals.iter().cloned());
}
