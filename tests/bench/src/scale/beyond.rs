//! Writes hosts and members directly into a state. The log would reject 1,000 hosts or 30,000 members, but such sizes show
//! how reconciliation scales.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result};
use muster_core::facts::layout_of;
use muster_core::model::addresses;
use muster_core::state::{Host, Member, State};
use muster_model::ids::{HostId, Name, Slot};
use muster_model::plan::Attachment;

/// The ID of a host, numbered from 1.
///
/// # Errors
/// Never, for numbers of up to 16 hexadecimal digits.
pub fn host_id(number: usize) -> Result<HostId> {
    HostId::new(format!("{number:016x}")).context("an id")
}

/// Copies the first host, with new names and addresses, until there are `count` hosts.
///
/// # Errors
/// The state has no first host.
pub fn add_hosts(state: &mut State, count: usize) -> Result<()> {
    let first = state.hosts.get(&host_id(1)?).context("a first host")?.clone();
    for number in 2..=count {
        let step = u32::try_from(number)?;
        let host = Host {
            name: Name::new(format!("vps-{number}"))?,
            address: Ipv4Addr::from(0x0a40_0000 + step).into(),
            zone: format!("zone-{}", number % 3),
            mesh_address: Ipv4Addr::from(u32::from(first.mesh_address) + step - 1),
            ..first.clone()
        };
        state.hosts.insert(host_id(number)?, host);
    }
    Ok(())
}

/// Fills every slot, taking hosts round-robin.
///
/// # Errors
/// A network is too small.
pub fn place_all(state: &mut State) -> Result<()> {
    let hosts: Vec<HostId> = state.hosts.keys().cloned().collect();
    let layouts = state.services.iter().filter_map(|(name, row)| Some((name.clone(), layout_of(name, row)?)));
    let mut turns = hosts.iter().cycle();
    for (service, layout) in layouts.collect::<Vec<_>>() {
        for (index, host) in layout.indexes().into_iter().zip(&mut turns) {
            let slot = Slot { service: service.clone(), index };
            let mut member = Member::placed(slot, host.clone(), false, state.at);
            for network in &layout.networks {
                let address = address(state, network, host)?;
                member.addresses.push(Attachment { network: network.clone(), address });
            }
            state.members.insert(state.next_member, member);
            state.next_member = state.next_member.next();
        }
    }
    Ok(())
}

/// The next free address in the host's blocks. Allocates another block when they are full.
fn address(state: &mut State, network: &Name, host: &HostId) -> Result<Ipv4Addr> {
    let subnet = state.spec().and_then(|spec| spec.network(network)).context("a network")?.subnet;
    let taken = state.members_on(host).count();
    let blocks = state.blocks.entry(network.clone()).or_default();
    loop {
        let own = blocks.of(host).iter().enumerate();
        let next = own.flat_map(|(at, block)| addresses::for_members(*block, at == 0, subnet)).nth(taken);
        if let Some(address) = next {
            return Ok(address);
        }
        let free = addresses::blocks(subnet).nth(blocks.len()).context("a free block")?;
        blocks.give(free, host.clone());
    }
}
