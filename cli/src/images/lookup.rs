//! Requests the leader's findings about images, and merges them into a plan.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::image::pin::{ImageProblem, ProblemCode};
use muster_model::image::query::ImagePlan;
use muster_model::image::reference::Reference;
use muster_model::spec::{FIRST_TAG, deployed_app, deployed_image};
use muster_model::view::PlanView;
use muster_proto::control::PlanImagesRequest;
use tonic::{Code, Status};

use super::recipes::{self, Recipe};
use crate::client::{CALL_RETRY, Client, decode};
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
        service.kind.as_str() == "app"
            && service.image().is_some_and(|image| Reference::parse(image).is_movable())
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
    match client.call(CALL_RETRY, async |mut control| control.plan_images(request.clone()).await).await {
        Ok(view) => decode(&view).map(with_builds_as_fallback).map_err(|error| error.to_string()),
        Err(status) if is_unknown_call(&status) => Ok(ImagePlan::default()),
        Err(status) => Err(status.message().to_owned()),
    }
}

/// Services keep their pins, and new ones are pinned by the leader.
fn not_checked(why: &str) -> ImagePlan {
    ImagePlan { warnings: vec![format!("images were not checked: {why}")], ..ImagePlan::default() }
}

/// The operator did not choose a release's registry, so an image that it fails to supply is built instead.
fn with_builds_as_fallback(mut plan: ImagePlan) -> ImagePlan {
    for (image, problem) in &mut plan.missing {
        if plan.settings.registry.is_none()
            && !problem.registry.is_empty()
            && recipes::of_image(image).is_some()
        {
            plan.warnings.push(format!("the published image of {image} is not available: {problem}"));
            *problem = ImageProblem::local(ProblemCode::NotBuilt);
        }
    }
    plan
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
                    plan.warnings.push(format!("{app}: no host has its image; run `muster deploy {app}`"));
                }
            },
            None => plan.warnings.push(format!("image {image}: {problem}")),
        }
    }
    plan.warnings.extend(images.warnings.iter().cloned());
    plan.refusals.extend(images.refusals.iter().cloned());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_registry_leads_to_a_build_unless_the_spec_names_it() {
        let image = "muster/postgres:17";
        let problem = ImageProblem {
            registry: "registry.example".to_owned(),
            ..ImageProblem::local(ProblemCode::Unreachable)
        };
        let mut plan = ImagePlan { missing: [(image.to_owned(), problem)].into(), ..ImagePlan::default() };
        let is_built = |plan| recipe_for(image, &with_builds_as_fallback(plan).missing[image]).is_some();
        assert!(is_built(plan.clone()));
        plan.settings.registry = Some("registry.example".to_owned());
        assert!(!is_built(plan));
    }
}
