//! Decisions about images: what a name is pinned to, where it is pulled from, and which hosts need a copy.
//!
//! The leader collects a [`Survey`] from the agents and queries registries through them; everything here is pure.

pub mod backups;
mod copies;
pub mod holders;
pub(crate) mod pinning;
mod protected;
mod pulled;
mod retained;
mod survey;
#[cfg(test)]
mod tests;

use muster_model::ids::{HostId, MemberId, Name, Revision};
use muster_model::image::pin::{Content, MemberImages, PINS_FEATURE, PlannedImage, PullSource};
use muster_model::image::reference::{Reference, canonical_registry};
use muster_model::spec::ImageSettings;

pub use copies::{CopyOrder, copies};
pub use pinning::{Adoption, adopt, is_lost};
pub use protected::protected;
pub use pulled::unrecorded_pulls;
pub use retained::retained;
pub use survey::{Origin, Survey};

use crate::facts::copies::users;
use crate::state::{Member, Rendering, State, login_secret};

/// Where a repository is pulled from, in order: its registry's mirrors, then the registry. Each gets only its own login.
#[must_use]
pub fn sources(state: &State, settings: &ImageSettings, repository: &str) -> Vec<PullSource> {
    let name = Reference::parse(repository);
    if name.is_deployed() {
        return Vec::new();
    }
    let of_registry = settings.mirrors.iter().filter(|(host, _)| canonical_registry(host) == name.host());
    let mirrors =
        of_registry.flat_map(|(_, mirrors)| mirrors).map(|mirror| format!("{mirror}/{}", name.path));
    let source = |repository: String| {
        let secret = login_secret(Reference::parse(&repository).host());
        PullSource { repository, secret: state.secrets.contains_key(&secret).then_some(secret) }
    };
    mirrors.chain([repository.to_owned()]).map(source).collect()
}

/// Whether a host's agent honours pins.
#[must_use]
pub fn honours_pins(state: &State, host: &HostId) -> bool {
    state.hosts.get(host).is_some_and(|host| host.facts.supports(PINS_FEATURE))
}

/// The images in a member's part of its host plan.
#[must_use]
pub fn of_member(state: &State, member: &Member) -> MemberImages {
    if !state.pins_images() || !honours_pins(state, &member.host) {
        return MemberImages::default();
    }
    let planned = |rendering: &Option<Rendering>| planned(state, member, &member.host, rendering.as_ref()?);
    let (current, next) = (planned(&member.rendering), planned(&member.pending));
    MemberImages { next: next.filter(|next| current.as_ref() != Some(next)), current }
}

/// The images that the host of a member's volume copy needs in order to take over.
#[must_use]
pub fn of_copy(state: &State, id: MemberId, member: &Member) -> Vec<PlannedImage> {
    let Some(copy) = member.copy.as_ref().filter(|copy| honours_pins(state, &copy.host)) else {
        return Vec::new();
    };
    let apps = users(state, id, member)
        .filter(|row| row.is_planned() && *state.root(&row.slot.service) == row.slot.service);
    apps.filter_map(|row| planned(state, row, &copy.host, row.rendering.as_ref()?)).collect()
}

fn planned(state: &State, member: &Member, host: &HostId, rendering: &Rendering) -> Option<PlannedImage> {
    let image = rendering.rendered.image.clone();
    let pinned = state.services.get(&member.slot.service)?.pins.get(&image, rendering.revision);
    let content = pinned.cloned().unwrap_or(Content::Unresolved { problem: None });
    let sources = match &content {
        Content::Registry { repository, .. } => sources(state, &state.spec()?.images, repository),
        // A fingerprint covers one architecture; hosts of another one run their own image of a pushed name.
        Content::Local { architecture, .. }
            if *architecture != state.hosts.get(host)?.facts.architecture
                && !Reference::parse(&image).is_deployed() =>
        {
            return None;
        }
        Content::Local { .. } | Content::Unresolved { .. } => Vec::new(),
    };
    Some(PlannedImage { image, content, sources })
}

/// An image that members of a service run, or are about to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Need {
    pub service: Name,
    /// The image name.
    pub image: String,
    /// A revision that uses it.
    pub revision: Revision,
    /// Its pin in that revision.
    pub pinned: Option<Content>,
}

impl Need {
    /// Whether its content is known.
    #[must_use]
    pub fn is_resolved(&self) -> bool {
        self.pinned.as_ref().and_then(Content::id).is_some()
    }
}

/// The images of all members, each pin once.
#[must_use]
pub fn needs(state: &State) -> Vec<Need> {
    let mut all = Vec::new();
    for (name, service) in state.services.iter().filter(|(_, service)| service.removing.is_none()) {
        let first = all.len();
        let members = state.members.of(name).filter(|(_, member)| member.is_planned());
        for rendering in members.flat_map(|(_, member)| member.rendering.iter().chain(&member.pending)) {
            let (image, revision) = (&rendering.rendered.image, rendering.revision);
            let pinned = service.pins.get(image, revision);
            if !all[first..].iter().any(|need: &Need| need.image == *image && need.pinned.as_ref() == pinned)
            {
                all.push(Need {
                    service: name.clone(),
                    image: image.clone(),
                    revision,
                    pinned: pinned.cloned(),
                });
            }
        }
    }
    all
}
