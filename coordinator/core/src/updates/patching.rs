//! The builds of Muster's own images, which `muster patch` renews.

use muster_model::ids::Name;
use muster_model::image::pin::{Content, tag_digits};
use muster_model::image::query::Build;
use muster_model::image::reference::Reference;
use muster_model::packages::Packages;
use muster_model::view::{BuildView, OwnImageView};

use crate::facts::jobs;
use crate::images::{Need, Survey, needs};
use crate::reconcile::turn_of;
use crate::state::{Member, Rendering, State};
use crate::updates::image_cost;

/// The build that a member runs, if it is one of Muster's own images and its host has reported it.
pub(crate) fn build_of<'a>(state: &'a State, member: &Member, rendering: &Rendering) -> Option<&'a Build> {
    let image = &rendering.rendered.image;
    Reference::parse(image).own_name()?;
    let content = state.services.get(&member.slot.service)?.pins.get(image, rendering.revision)?;
    state.hosts.get(&member.host)?.facts.builds.get(&tag_digits(content.id()?))
}

/// A job follows the image of its app, and a drill's writer the latest build.
pub(crate) fn is_permanent(state: &State, service: &Name) -> bool {
    state.services.get(service).is_some_and(|row| row.internal.is_none() && jobs::policy(row).is_none())
}

/// The own image of each service at its newest revision, in the order of an update.
#[must_use]
pub fn own_images(state: &State) -> Vec<Need> {
    let mut found = needs(state);
    found.retain(|need| {
        let newest =
            state.services.get(&need.service).and_then(|row| row.pins.get(&need.image, row.revision));
        let is_own = Reference::parse(&need.image).own_name().is_some();
        is_own && need.is_resolved() && need.pinned.as_ref() == newest && is_permanent(state, &need.service)
    });
    found.sort_by_cached_key(|need| {
        (state.root(&need.service).clone(), state.services.get(&need.service).map(turn_of))
    });
    found
}

/// One of those, without packages. Absent if no host in the survey has its build.
#[must_use]
pub fn view(state: &State, survey: &Survey, need: &Need) -> Option<OwnImageView> {
    let describe = |content: Content| {
        let build = survey.holders(&content).next()?.1.build();
        Some(BuildView { content, build, packages: Packages::new() })
    };
    Some(OwnImageView {
        service: need.service.clone(),
        kind: state.services.get(&need.service)?.spec.kind.clone(),
        image: need.image.clone(),
        cost: image_cost(state, &need.service),
        pinned: describe(need.pinned.clone()?)?,
        latest: survey.named(&need.image).and_then(describe),
    })
}
