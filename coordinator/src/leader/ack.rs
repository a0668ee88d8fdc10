//! Builds the response to an agent's heartbeat, which is also sent at once when a host goes down or comes back.

use std::collections::BTreeSet;

use muster_consensus::Consensus;
use muster_core::facts::impaired;
use muster_core::images::{protected, retained};
use muster_core::reconcile::prepares_shutdown;
use muster_core::state::State;
use muster_model::ca::mark;
use muster_model::ids::HostId;
use muster_proto::agents::{Ack, DownHost, ProtectedImages};

use crate::cluster::group;

/// Heartbeats between two lists of images to retain: ten seconds.
const IMAGES_EVERY: u64 = 20;
/// Heartbeats between two lists of images to protect: two seconds.
const PROTECTED_EVERY: u64 = 4;
/// The most images in one list.
const IMAGES_MAX: usize = 1_000;

/// The response to a host's heartbeat. `sequence` is 0 for an unsolicited message.
#[must_use]
pub fn ack(consensus: &Consensus, state: &State, host: &HostId, sequence: u64) -> Ack {
    Ack {
        sequence,
        address: state.hosts.get(host).map(|row| row.address.to_string()).unwrap_or_default(),
        coordinators: group::endpoints(consensus),
        down: down_hosts(state, host),
        fenced: impaired::fenced_addresses(state).iter().map(ToString::to_string).collect(),
        ca: state.ca.as_ref().map(|ca| mark(&ca.bundle())).unwrap_or_default(),
        quiet: state.operations.values().all(|operation| operation.outcome.is_some()),
        images: if sequence % IMAGES_EVERY == 1 { complete_or_empty(retained(state)) } else { Vec::new() },
        preparing_shutdown: prepares_shutdown(state, host),
        protected_images: (sequence % PROTECTED_EVERY == 1)
            .then(|| ProtectedImages { references: Vec::from_iter(protected(state, host)) }),
        ..Ack::default()
    }
}

/// The other hosts that are down. Each agent checks for itself whether they are also unreachable.
fn down_hosts(state: &State, asking: &HostId) -> Vec<DownHost> {
    let down = state.hosts.iter().filter(|(id, host)| *id != asking && !host.is_up());
    let entries = down.map(|(id, host)| {
        let addresses = state.members_on(id).flat_map(|(_, member)| &member.addresses);
        DownHost {
            host: id.to_string(),
            name: host.name.to_string(),
            impaired: host.impaired.is_some(),
            addresses: addresses.map(|attachment| attachment.address.to_string()).collect(),
        }
    });
    entries.collect()
}

/// Agents prune images that are not listed, so the list must not be truncated. An empty list prunes nothing.
fn complete_or_empty(list: BTreeSet<String>) -> Vec<String> {
    if list.len() > IMAGES_MAX { Vec::new() } else { list.into_iter().collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_image_list_is_omitted_rather_than_truncated() {
        let list = |count: usize| (0..count).map(|number| format!("app:{number}")).collect();
        assert_eq!(complete_or_empty(list(IMAGES_MAX)).len(), IMAGES_MAX);
        assert!(complete_or_empty(list(IMAGES_MAX + 1)).is_empty());
    }
}
