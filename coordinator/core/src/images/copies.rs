//! Which hosts get a copy of an image from another host.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::HostId;
use muster_model::image::pin::Content;
use muster_model::image::reference::Reference;

use super::holders::HostImage;
use super::pulled::substitute;
use super::{Survey, needs, of_copy, of_member};
use crate::kinds::WRITER_IMAGE;
use crate::state::State;

/// One image on its way from host to host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopyOrder {
    /// The content.
    pub fingerprint: String,
    /// The tags that it gets, where they are not taken.
    pub tags: BTreeSet<String>,
    /// Hosts that have it.
    pub from: Vec<HostId>,
    /// Hosts that need it.
    pub to: BTreeSet<HostId>,
}

/// Pinned content goes to the hosts of the members that need it; a registry's only if their pull fails. Muster's own images go to
/// every host, so that a replacement member starts without waiting. Deployed and pushed ones get
/// spare copies. Those that members wait for come first.
#[must_use]
pub fn copies(state: &State, survey: &Survey) -> Vec<CopyOrder> {
    orders(state, survey).into_iter().filter(|order| !order.from.is_empty()).collect()
}

/// The same, including the images that no host has.
pub(super) fn orders(state: &State, survey: &Survey) -> Vec<CopyOrder> {
    // The name, its pin, the host, and the fingerprint that stands in for a digest.
    let mut wanted: Vec<(String, Content, &HostId, Option<&str>)> = Vec::new();
    for (id, member) in state.members.iter().filter(|(_, member)| member.is_planned()) {
        let (own, standby) = (of_member(state, member), of_copy(state, *id, member));
        let standby = standby.iter().filter_map(|one| Some((one, &member.copy.as_ref()?.host)));
        for (one, host) in standby.chain(own.iter().map(|one| (one, &member.host))) {
            let pulled = substitute(state, survey, &member.slot.service, one, host);
            wanted.push((one.image.clone(), one.content.clone(), host, pulled));
        }
    }
    for image in state.services.values().flat_map(HostImage::of) {
        let hosts = image.wanted_on(state, survey).into_iter();
        wanted.extend(hosts.map(|host| (image.name.to_owned(), image.content.clone(), host, None)));
    }
    let own = needs(state).into_iter().filter(|need| Reference::parse(&need.image).own_name().is_some());
    let writer = survey.named(WRITER_IMAGE).map(|content| (WRITER_IMAGE.to_owned(), content));
    for (image, content) in own.filter_map(|need| Some((need.image, need.pinned?))).chain(writer) {
        wanted.extend(survey.0.keys().map(|host| (image.clone(), content.clone(), host, None)));
    }
    let (mut orders, mut positions) = (Vec::new(), BTreeMap::new());
    for (image, content, host, pulled) in wanted {
        let lacking = match &content {
            Content::Local { fingerprint, architecture } => {
                let fits = state.hosts.get(host).is_some_and(|host| host.facts.architecture == *architecture);
                (fits && survey.0.contains_key(host) && !survey.holds(host, fingerprint))
                    .then_some(fingerprint.as_str())
            }
            Content::Registry { .. } | Content::Unresolved { .. } => pulled,
        };
        let Some(fingerprint) = lacking else { continue };
        let at = *positions.entry(fingerprint.to_owned()).or_insert_with(|| {
            let from = survey.0.keys().filter(|host| survey.holds(host, fingerprint)).cloned().collect();
            orders.push(CopyOrder {
                fingerprint: fingerprint.to_owned(),
                tags: BTreeSet::new(),
                from,
                to: BTreeSet::new(),
            });
            orders.len() - 1
        });
        let order = &mut orders[at];
        order.to.insert(host.clone());
        order.tags.extend(content.local_tag(&image));
        let name = Reference::parse(&image);
        // Under its own name, a pulled image would take precedence over its registry.
        if (name.own_name().is_some() || name.is_deployed()) && name.suffix.is_none() && pulled.is_none() {
            order.tags.insert(image);
        }
    }
    orders
}
