//! Links a registry's digest to a fingerprint. An exported image loses its digest, so a copy is verified by the fingerprint.

use std::collections::BTreeSet;

use muster_model::ids::{HostId, Name};
use muster_model::image::pin::{Content, PlannedImage};

use super::pinning::running;
use super::{Survey, needs};
use crate::state::format::FORMAT_4;
use crate::state::{PulledImage, State};

/// The fingerprints to record: a member of the service runs the image under the pinned digest, and no host disagrees.
#[must_use]
pub fn unrecorded_pulls(state: &State, survey: &Survey) -> BTreeSet<PulledImage> {
    let mut found = BTreeSet::new();
    if state.format < FORMAT_4 {
        return found;
    }
    for need in needs(state) {
        let Some(Content::Registry { digest, .. }) = &need.pinned else { continue };
        found.extend(running(state, survey, &need).filter_map(|(member, fingerprint)| {
            let mut images = survey.0.get(&member.host)?.images.iter();
            let image =
                images.find(|image| image.fingerprint == fingerprint && image.digests.contains(digest))?;
            let is_new =
                state.services.get(&need.service)?.pins.fingerprint(digest, &image.architecture).is_none();
            (is_new && is_undisputed(survey, digest, &image.architecture, fingerprint)).then(|| PulledImage {
                service: need.service.clone(),
                digest: digest.clone(),
                architecture: image.architecture.clone(),
                fingerprint: fingerprint.to_owned(),
            })
        }));
    }
    found
}

/// The fingerprint of the copy that a host needs because it cannot pull an image of this service.
pub(super) fn substitute<'a>(
    state: &'a State,
    survey: &Survey,
    service: &Name,
    image: &PlannedImage,
    host: &HostId,
) -> Option<&'a str> {
    if !survey.0.get(host)?.stalled.contains(&image.local_tag()?) {
        return None;
    }
    let (digest, architecture) = (image.content.id()?, &state.hosts.get(host)?.facts.architecture);
    let recorded = |name: &Name| state.services.get(name)?.pins.fingerprint(digest, architecture);
    // A job runs its owner's image.
    let fingerprint = recorded(service).or_else(|| recorded(state.root(service)))?;
    is_undisputed(survey, digest, architecture, fingerprint).then_some(fingerprint)
}

fn is_undisputed(survey: &Survey, digest: &str, architecture: &str, fingerprint: &str) -> bool {
    let mut pulled = survey.images().filter(|image| image.digests.iter().any(|one| one == digest));
    pulled.all(|image| image.architecture != architecture || image.fingerprint == fingerprint)
}
