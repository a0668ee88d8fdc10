//! Determines which members of a routed service receive requests.

use muster_model::ids::Name;

use super::peers_of;
use crate::kind::Peer;
use crate::state::State;

/// The members that gateways send new requests to.
#[must_use]
pub fn backends(state: &State, service: &Name) -> Vec<Peer> {
    peers_of(state, service)
}
