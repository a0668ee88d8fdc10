//! Reclaims address blocks from hosts without members in a network, once that network is removed, changes its subnet or runs
//! out of blocks. Until then a host keeps its block for members that return. A block with the address of a kept member
//! stays, unless the spec gives that address or its network another use.
//!
//! Also gives every agent a block in the monitoring network, while the platform has a service that agents use there.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use muster_model::ids::{HostId, Name};

use crate::model::addresses;
use crate::plan::telemetry::bridge;
use crate::state::command::{Command, CommandKind, NewBlock};
use crate::state::{Blocks, State};

/// One command per network and host.
pub fn blocks(state: &State) -> Vec<Command> {
    let freed = state.blocks.iter().flat_map(|(network, blocks)| idle(state, network, blocks));
    freed.chain(for_agents(state)).collect()
}

fn for_agents(state: &State) -> Vec<Command> {
    // After a recovery, members that are not adopted yet may be in blocks that look free.
    if !bridge::is_needed(state) || state.hosts.values().any(|host| host.inventory.is_some()) {
        return Vec::new();
    }
    let network = bridge::network();
    let lacking = state
        .hosts
        .iter()
        .filter(|(id, host)| bridge::is_able(host) && state.blocks_of(&network, id).is_empty());
    let give = |((host, _), net): ((&HostId, _), Ipv4Net)| {
        Command::internal(CommandKind::GiveBlock {
            host: host.clone(),
            block: NewBlock { network: network.clone(), net },
        })
    };
    lacking.zip(bridge::free_blocks(state)).map(give).collect()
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
    let keeps_for_agent = |host: &HostId| {
        *network == bridge::network()
            && bridge::address(state, host).is_some()
            && !blocks.of(host).iter().any(strays)
    };
    // Kept members can only return to their addresses, also in a network that is added again.
    let is_reserved = |address: &Ipv4Addr| match subnet {
        Some(subnet) => subnet.contains(address),
        None => {
            state.spec().is_some_and(|spec| spec.networks.values().all(|it| !it.subnet.contains(address)))
        }
    };
    let keeps_for_set = |host: &HostId| {
        state.kept_addresses(host).any(|it| it.network == *network && is_reserved(&it.address))
    };
    hosts
        .retain(|host| !state.is_in_network(network, host) && !keeps_for_agent(host) && !keeps_for_set(host));
    let free = |host: &HostId| CommandKind::FreeBlocks { network: network.clone(), host: host.clone() };
    hosts.into_iter().map(|host| Command::internal(free(host))).collect()
}
