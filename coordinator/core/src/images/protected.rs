//! The images that a host protects from `docker system prune -a`, because no registry could return them (ADR 60).
//!
//! Each costs an idle container, so only one host protects it. The others get it back as a copy.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::{HostId, Name};
use muster_model::image::pin::{Content, tag_digits};
use muster_model::image::reference::Reference;
use muster_model::plan::mark_of;
use muster_model::view::Scheduling;

use super::retained::of_service;
use crate::facts::jobs;
use crate::kinds::WRITER_IMAGE;
use crate::state::{Host, Service, State};

/// The local tags, and the names of images that have no pin.
#[must_use]
pub fn protected(state: &State, host: &HostId) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    // By fingerprint: a local tag, and the hosts of the members that may need it.
    let mut pinned: BTreeMap<&str, (String, BTreeSet<&HostId>)> = BTreeMap::new();
    let has_own_image = |row: &Service| jobs::policy(row).is_none_or(|job| job.inherited_image.is_none());
    for (name, service) in
        state.services.iter().filter(|(_, row)| row.removing.is_none() && has_own_image(row))
    {
        let (images, revisions) = of_service(state, name, service);
        for (image, revision) in images.iter().flat_map(|image| revisions.iter().map(move |it| (image, *it)))
        {
            if let Some(content @ Content::Local { fingerprint, .. }) = service.pins.get(image, revision)
                && let Some(tag) = content.local_tag(image)
                && !always_runs(state, (name, service), image, content)
            {
                let (_, hosts) = pinned.entry(fingerprint.as_str()).or_insert_with(|| (tag, BTreeSet::new()));
                hosts.extend(state.members.of(name).map(|(_, member)| &member.host));
            }
        }
        // It is pinned for its first member, and until then nothing says which hosts have it.
        let unpinned = service.spec.image().filter(|image| {
            let reference = Reference::parse(image);
            (reference.registry.is_none() || reference.is_deployed())
                && service.pins.get(image, service.revision).is_none()
                && state.members.of(name).next().is_none()
        });
        all.extend(unpinned.map(str::to_owned));
    }
    for (fingerprint, (tag, preferred)) in pinned {
        let digits = tag_digits(fingerprint);
        let holds = |host: &Host| host.facts.fingerprints.as_ref().is_some_and(|all| all.contains(&digits));
        all.extend((keeper(state, &digits, &preferred, holds) == Some(host)).then_some(tag));
    }
    let writer =
        keeper(state, WRITER_IMAGE, &BTreeSet::new(), |host| host.facts.builds.contains_key(WRITER_IMAGE));
    all.extend((writer == Some(host)).then(|| WRITER_IMAGE.to_owned()));
    all
}

/// Whether this is one of Muster's own images, in use by a service that cannot be stopped.
fn always_runs(state: &State, (name, service): (&Name, &Service), image: &str, content: &Content) -> bool {
    let started = state.members.of(name).filter(|(_, member)| member.started);
    let mut renderings = started.filter_map(|(_, member)| member.rendering.as_ref());
    Reference::parse(image).own_name().is_some()
        && !matches!(
            state.services.get(state.root(name)).map(|row| row.spec.kind.as_str()),
            Some("app" | "gateway")
        )
        && renderings
            .any(|it| it.rendered.image == image && service.pins.get(image, it.revision) == Some(content))
}

/// The host that protects an image. The hash spreads the images, and keeps each on its host when others come and go.
fn keeper<'a>(
    state: &'a State,
    image: &str,
    preferred: &BTreeSet<&HostId>,
    holds: impl Fn(&Host) -> bool,
) -> Option<&'a HostId> {
    let able = state.hosts.iter().filter(|(_, host)| host.is_up() && host.engine.0 && holds(host));
    let best = able.min_by_key(|(id, host)| {
        let is_leaving = matches!(host.scheduling, Scheduling::Draining | Scheduling::Maintenance);
        (is_leaving, !preferred.contains(id), mark_of(&(image, id)))
    });
    best.map(|(id, _)| id)
}
