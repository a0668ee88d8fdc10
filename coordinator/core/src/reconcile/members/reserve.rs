//! Gives up a lost member once its successor has the data, or returns it to its slot if that successor cannot get any.

use muster_model::ids::MemberId;

use crate::facts::layout_of;
use crate::reconcile::fenced;
use crate::state::command::{Act, Command};
use crate::state::{Host, Member, State};

/// One command per member whose reserve ends.
pub fn reserve(state: &State) -> Vec<Command> {
    let members = state.members.iter().filter(|(_, row)| row.in_reserve);
    members.filter_map(|(id, row)| fenced(state, &row.slot.service, next(state, *id, row)?)).collect()
}

fn next(state: &State, member: MemberId, row: &Member) -> Option<Vec<Act>> {
    let name = &row.slot.service;
    let (service, members) = (state.services.get(name)?, state.members_of(name));
    let successor = members.get(&row.slot.index);
    let is_wanted =
        service.removing.is_none() && layout_of(name, service)?.indexes().contains(&row.slot.index);
    let swaps_data = state.holder(name).is_some_and(|(_, it)| it.kind.swaps_data());
    if !is_wanted || swaps_data || successor.is_some_and(|(_, new)| new.has_data) {
        return Some(vec![Act::EndReserve { member, returns: false }]);
    }
    let is_up = |row: &Member| state.hosts.get(&row.host).is_some_and(Host::is_up);
    let has_source = members.values().any(|(_, peer)| peer.has_data && is_up(peer) && !peer.has_lost_data());
    // The host may have been given another member of the service meanwhile.
    let is_free = members.values().all(|(_, peer)| peer.host != row.host || peer.slot == row.slot);
    let is_copying = has_source && successor.is_none_or(|(_, new)| is_up(new));
    (is_up(row) && is_free && !is_copying).then(|| {
        let why = "it has no data, and the member that it replaced has returned";
        let retire = successor.map(|(id, _)| Act::Retire {
            member: *id,
            why: why.to_owned(),
            destroy: false,
            lost: false,
        });
        retire.into_iter().chain([Act::EndReserve { member, returns: true }]).collect()
    })
}
