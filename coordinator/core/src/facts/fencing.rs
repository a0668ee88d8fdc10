//! Which members are fenced off from their peers before they are retired, and which hosts enforce that already.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use muster_model::ids::{HostId, MemberId};

use crate::state::{Member, State};

/// The members that are fenced off from their peers. Usually empty.
#[must_use]
pub fn members(state: &State) -> Vec<&Member> {
    state.members.values().filter(|member| member.shut_out.is_some()).collect()
}

/// The addresses that a host blocks: those of the fenced [`members`] elsewhere that have a peer on this host.
#[must_use]
pub fn refused_by(state: &State, host: &HostId, shut_out: &[&Member]) -> Vec<Ipv4Addr> {
    let has_peer = |member: &Member| state.members_on(host).any(|(_, own)| own.is_of(&member.slot.service));
    let out = shut_out.iter().filter(|member| member.host != *host && has_peer(member));
    let addresses: BTreeSet<Ipv4Addr> = out.flat_map(|member| addresses(member)).collect();
    addresses.into_iter().collect()
}

/// A peer's host that has not yet reported that it blocks this member.
#[must_use]
pub fn unconfirmed_host<'a>(state: &'a State, id: MemberId, member: &Member) -> Option<&'a HostId> {
    let refuses = |host: &HostId| {
        let facts = state.hosts.get(host).map(|row| &row.facts);
        facts.is_some_and(|facts| addresses(member).all(|address| facts.shut_out.contains(&address)))
    };
    let peers = state.members_of(&member.slot.service).into_values().filter(|(other, _)| *other != id);
    peers.map(|(_, other)| &other.host).find(|host| !refuses(host))
}

fn addresses(member: &Member) -> impl Iterator<Item = Ipv4Addr> {
    member.addresses.iter().map(|attachment| attachment.address)
}
