//! Builds the response to an agent's heartbeat, which is also sent at once when a host goes down or comes back.

use std::collections::BTreeSet;

use muster_consensus::Consensus;
use muster_core::facts::impaired;
use muster_core::kinds::WRITER_IMAGE;
use muster_core::state::State;
use muster_model::ca::mark;
use muster_model::ids::HostId;
use muster_proto::agents::{Ack, DownHost, to_agent};

use crate::cluster::group;

/// Beats between two lists of images: a minute.
const IMAGES_EVERY: u64 = 120;
/// Longest list.
const IMAGES_MAX: usize = 1_000;

/// The answer to beat `sequence` of this host; 0 = to none.
#[must_use]
pub fn ack(consensus: &Consensus, state: &State, host: &HostId, sequence: u64) -> to_agent::Message {
    to_agent::Message::Ack(Ack {
        sequence,
        coordinators: group::endpoints(consensus),
        down: down_hosts(state, host),
        fenced: impaired::fenced_addresses(state).iter().map(ToString::to_string).collect(),
        ca: state.ca.as_ref().map(|ca| mark(&ca.bundle())).unwrap_or_default(),
        quiet: state.operations.values().all(|operation| operation.outcome.is_some()),
        images: if sequence % IMAGES_EVERY == 1 { images(state) } else { Vec::new() },
    })
}

/// The other hosts that are down. Whether they are dark too each agent finds out for itself.
fn down_hosts(state: &State, asking: &HostId) -> Vec<DownHost> {
    let down = state.hosts.iter().filter(|(id, host)| *id != asking && !host.is_up());
    let said = down.map(|(id, host)| {
        let addresses = state.members_on(id).flat_map(|(_, member)| &member.addresses);
        DownHost {
            host: id.to_string(),
            name: host.name.to_string(),
            impaired: host.impaired.is_some(),
            addresses: addresses.map(|attachment| attachment.address.to_string()).collect(),
        }
    });
    said.collect()
}

/// What runs anywhere or served last, what the newest spec or the one before names, and what the next drill needs.
fn images(state: &State) -> Vec<String> {
    let run =
        state.members.values().filter_map(|member| Some(member.rendering.as_ref()?.rendered.image.clone()));
    let specs = state.services.values().flat_map(|row| {
        let before = row.previous.last_key_value().map(|(_, spec)| spec);
        std::iter::once(&row.spec).chain(before)
    });
    let written = specs.flat_map(|spec| {
        let images = spec.settings.iter().filter(|(name, _)| name.ends_with("image"));
        images.filter_map(|(_, value)| Some(value.as_str()?.to_owned()))
    });
    let pinned = state.services.values().flat_map(|row| {
        let revisions = row.previous.keys().next_back().into_iter().chain([&row.revision]).copied();
        revisions.chain(row.served().map(|served| served.revision)).flat_map(|revision| row.pins.at(revision))
    });
    let served = state.services.values().filter_map(|row| Some(row.served()?.image));
    let names: BTreeSet<String> = run.chain(served).chain(written).collect();
    let pinned = pinned.filter(|(image, _)| names.contains(*image));
    let tags: Vec<String> = pinned.filter_map(|(image, row)| row.content.local_tag(image)).collect();
    let all: BTreeSet<String> = names.into_iter().chain(tags).chain([WRITER_IMAGE.to_owned()]).collect();
    whole(all)
}

/// Agents take away what is not on it: of a list that is too long they get nothing, and take nothing away.
fn whole(list: BTreeSet<String>) -> Vec<String> {
    if list.len() > IMAGES_MAX { Vec::new() } else { list.into_iter().collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_of_drills_is_kept_while_none_runs() {
        assert_eq!(images(&State::default()), [WRITER_IMAGE]);
    }

    #[test]
    fn a_list_of_images_is_whole_or_not_said() {
        let list = |count: usize| (0..count).map(|number| format!("app:{number}")).collect();
        assert_eq!(whole(list(IMAGES_MAX)).len(), IMAGES_MAX);
        assert!(whole(list(IMAGES_MAX + 1)).is_empty());
    }
}
