//! Takes blocks of networks back from hosts that have no member there any more, once something else needs them: the network is
//! gone, has another subnet, or has no free block left. Until then a host keeps its block, for members that return.

use ipnet::Ipv4Net;
use muster_model::ids::{HostId, Name};

use crate::model::addresses;
use crate::state::command::{Command, CommandKind};
use crate::state::{Blocks, State};

/// One command per network and host.
pub fn blocks(state: &State) -> Vec<Command> {
    state.blocks.iter().flat_map(|(network, blocks)| idle(state, network, blocks)).collect()
}

fn idle(state: &State, network: &Name, blocks: &Blocks) -> Vec<Command> {
    let subnet = state.spec().and_then(|spec| spec.network(network)).map(|network| network.subnet);
    let full = || subnet.is_some_and(|subnet| addresses::blocks(subnet).all(|one| blocks.contains_key(&one)));
    let strays = |net: &Ipv4Net| subnet.is_none_or(|subnet| !subnet.contains(net));
    if !blocks.keys().any(strays) && !full() {
        return Vec::new();
    }
    let mut hosts: Vec<&HostId> = blocks.values().map(|block| &block.host).collect();
    hosts.sort_unstable();
    hosts.dedup();
    hosts.retain(|host| !state.is_in_network(network, host));
    let free = |host: &HostId| CommandKind::FreeBlocks { network: network.clone(), host: host.clone() };
    hosts.into_iter().map(|host| Command::internal(free(host))).collect()
}
