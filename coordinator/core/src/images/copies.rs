//! Which hosts get a copy of an image from another host.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::HostId;
use muster_model::image::pin::Content;
use muster_model::image::reference::Reference;

use super::{Survey, needs, of_copy, of_member};
use crate::kinds::WRITER_IMAGE;
use crate::state::State;

/// One image on its way from host to host.
#[derive(Debug, Clone, PartialEq, Eq)]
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

/// Pinned content goes to the hosts of the members that need it. Muster's own images go to every host, so that a replacement
/// member starts without waiting. Those that members wait for come first.
#[must_use]
pub fn copies(state: &State, survey: &Survey) -> Vec<CopyOrder> {
    let mut wanted: Vec<(String, Content, &HostId)> = Vec::new();
    for (id, member) in state.members.iter().filter(|(_, member)| member.is_planned()) {
        if let Some(copy) = &member.copy {
            wanted.extend(
                of_copy(state, *id, member).into_iter().map(|one| (one.image, one.content, &copy.host)),
            );
        }
        let images = of_member(state, member);
        wanted.extend(images.iter().map(|one| (one.image.clone(), one.content.clone(), &member.host)));
    }
    let own = needs(state).into_iter().filter(|need| Reference::parse(&need.image).own_name().is_some());
    let writer = survey.named(WRITER_IMAGE).map(|content| (WRITER_IMAGE.to_owned(), content));
    for (image, content) in own.filter_map(|need| Some((need.image, need.pinned?))).chain(writer) {
        wanted.extend(survey.0.keys().map(|host| (image.clone(), content.clone(), host)));
    }
    let (mut orders, mut positions) = (Vec::new(), BTreeMap::new());
    for (image, content, host) in wanted {
        let Content::Local { fingerprint, architecture } = &content else { continue };
        let fits = state.hosts.get(host).is_some_and(|host| host.facts.architecture == *architecture);
        if !fits || !survey.0.contains_key(host) || survey.holds(host, fingerprint) {
            continue;
        }
        let at = *positions.entry(fingerprint.clone()).or_insert_with(|| {
            let from = survey.0.keys().filter(|host| survey.holds(host, fingerprint)).cloned().collect();
            orders.push(CopyOrder {
                fingerprint: fingerprint.clone(),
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
        if (name.own_name().is_some() || name.is_deployed()) && name.suffix.is_none() {
            order.tags.insert(image);
        }
    }
    orders.retain(|order| !order.from.is_empty());
    orders
}
