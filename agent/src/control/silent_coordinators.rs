//! Steers the session away from coordinators whose host does not respond to ping, so that the agent reaches their
//! successor without waiting for timeouts. Ping uses the mesh and the session does not, so none is ever ruled out.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use muster_model::time::Millis;
use muster_runtime::dial::{self, Endpoints};

use crate::decide::silence::DECISIVE;
use crate::shared::Shared;
use crate::state::identity_dir::Link;

/// Longest wait for a silent host that another coordinator still names as the leader.
const PROBE: Duration = Duration::from_millis(400);

/// The silent hosts by their address outside the mesh.
pub struct SilentHosts(BTreeMap<IpAddr, Millis>);

impl SilentHosts {
    /// As measured last.
    pub fn of(shared: &Shared) -> Self {
        let silences = shared.peers.silences.borrow().clone();
        let state = shared.state();
        let mesh = state.host.plan().and_then(|plan| plan.network.mesh.as_ref());
        let peers = mesh.into_iter().flat_map(|mesh| &mesh.peers);
        Self(peers.filter_map(|peer| Some((peer.endpoint.ip(), *silences.get(&peer.host)?))).collect())
    }

    /// An endpoint with a DNS name is never taken for silent.
    fn silence(&self, endpoint: &str) -> Option<&Millis> {
        self.0.get(&endpoint.parse::<SocketAddr>().ok()?.ip())
    }

    /// Whether the host of this coordinator fell silent in the last few seconds.
    pub fn just_lost(&self, endpoint: &str) -> bool {
        self.silence(endpoint).is_some_and(|silence| DECISIVE.contains(silence))
    }

    /// Whether that is so for any coordinator, so that an election may be under way.
    pub fn just_lost_any(&self, endpoints: &Endpoints) -> bool {
        endpoints.list().iter().any(|endpoint| self.just_lost(endpoint))
    }

    /// Moves the coordinators of silent hosts to the end of the list.
    pub fn try_last(&self, endpoints: &Endpoints) {
        if self.0.is_empty() {
            return;
        }
        let mut list = Vec::clone(&endpoints.list());
        list.sort_by_key(|endpoint| self.silence(endpoint).is_some());
        endpoints.replace(list);
    }
}

/// Whether to follow a redirect. Until the election ends, the other coordinators name the lost leader.
pub async fn is_worth_trying(shared: &Shared, link: &Link, leader: &str) -> bool {
    if !SilentHosts::of(shared).just_lost(leader) {
        return true;
    }
    let Ok(tls) = link.tls.client_config() else { return true };
    let only = Endpoints::new([leader]);
    matches!(tokio::time::timeout(PROBE, dial::probe(&only, &tls)).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_coordinators_are_tried_last_and_only_a_recent_loss_suggests_an_election() {
        let silent = |seconds| SilentHosts([([192, 0, 2, 1].into(), Millis::seconds(seconds))].into());
        let endpoints = Endpoints::new(["192.0.2.1:7400", "two.example:7400", "192.0.2.3:7400"]);
        silent(60).try_last(&endpoints);
        assert_eq!(*endpoints.list(), ["two.example:7400", "192.0.2.3:7400", "192.0.2.1:7400"]);
        assert!(silent(1).just_lost_any(&endpoints) && !silent(1).just_lost("192.0.2.3:7400"));
        assert!(!silent(60).just_lost_any(&endpoints));
    }
}
