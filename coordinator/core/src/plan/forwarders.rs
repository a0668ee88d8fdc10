//! Collects the addresses that may name the client of a request.

use std::collections::BTreeSet;

use muster_model::ids::Name;

use crate::facts::kind_of;
use crate::kind::forwarders::Forwarders;
use crate::kinds::gateway::{Settings, routes};
use crate::state::State;
use crate::state::format::FORMAT_6;

/// `None` unless the service or its owner decides by a client's address. Members that are leaving still forward requests, so
/// they are included.
pub fn of(state: &State, service: &Name) -> Option<Forwarders> {
    let root = state.root(service);
    let routable = kind_of(state.services.get(root)?)?.routable()?;
    if state.format < FORMAT_6 || !routable.checks_client_addresses() {
        return None;
    }
    let addresses = |name| state.members.of(name).flat_map(|(_, member)| member.held_addresses());
    let own: Vec<_> = state.family(root).flat_map(|(name, _)| addresses(name)).collect();
    let networks: BTreeSet<&Name> = own.iter().map(|it| &it.network).collect();
    let mut found = Forwarders { own: own.iter().map(|it| it.address).collect(), ..Forwarders::default() };
    for (name, row) in state.services.iter().filter(|(_, row)| routes::is_gateway(&row.spec)) {
        let ranges: Vec<_> = Settings::of(&row.spec).header_proxies().iter().map(|range| range.0).collect();
        let reachable = addresses(name).filter(|it| networks.contains(&it.network));
        found.gateways.extend(reachable.map(|it| (it.address, ranges.clone())));
    }
    Some(found)
}
