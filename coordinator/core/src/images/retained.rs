//! The images that every host keeps, because a member that needs them can be placed anywhere.

use std::collections::BTreeSet;

use muster_model::ids::{Name, Revision};

use crate::facts::revisions::last_good;
use crate::kinds::WRITER_IMAGE;
use crate::model::rollback::Scope;
use crate::state::{Service, State};

/// The names and local tags of what members run or are about to, of what a rollback returns to, and of the drill writer.
#[must_use]
pub fn retained(state: &State) -> BTreeSet<String> {
    let mut all = BTreeSet::from([WRITER_IMAGE.to_owned()]);
    for (name, service) in &state.services {
        let (images, revisions) = of_service(state, name, service);
        for image in images {
            all.extend(
                revisions
                    .iter()
                    .filter_map(|revision| service.pins.get(&image, *revision)?.local_tag(&image)),
            );
            all.insert(image);
        }
    }
    all
}

/// The image names that a service needs, and the revisions in which it does.
pub(super) fn of_service(
    state: &State,
    name: &Name,
    service: &Service,
) -> (BTreeSet<String>, BTreeSet<Revision>) {
    let served = service.served();
    let renderings =
        state.members.of(name).flat_map(|(_, member)| member.rendering.iter().chain(&member.pending));
    let (mut images, mut revisions): (BTreeSet<&str>, BTreeSet<Revision>) =
        renderings.map(|one| (one.rendered.image.as_str(), one.revision)).unzip();
    images.extend(served.as_ref().map(|served| served.image.as_str()));
    for revision in served.iter().map(|served| served.revision).chain([service.revision]) {
        revisions.extend(predecessor(service, revision).into_iter().chain([revision]));
    }
    revisions.extend(last_good(state, name, service.revision, Scope::Image));
    for spec in revisions.iter().filter_map(|revision| service.spec_at(*revision)) {
        let written = spec.settings.iter().filter(|(key, _)| key.ends_with("image"));
        images.extend(written.filter_map(|(_, value)| value.as_str()));
    }
    (images.into_iter().map(str::to_owned).collect(), revisions)
}

fn predecessor(service: &Service, from: Revision) -> Option<Revision> {
    service.previous.keys().copied().rfind(|revision| *revision < from)
}
