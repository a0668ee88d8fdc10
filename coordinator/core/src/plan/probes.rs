//! The probes that a member gets in its host plan. They are never stored, so they change no rendering.

use muster_model::plan::ProbeSpec;

use crate::facts::{fences, kind_of};
use crate::state::format::FORMAT_5;
use crate::state::{Member, State};

pub fn added(state: &State, member: &Member) -> impl Iterator<Item = ProbeSpec> + use<> {
    fences::probe(state, member).into_iter().chain(monitor(state, member))
}

fn monitor(state: &State, member: &Member) -> Option<ProbeSpec> {
    let name = &member.slot.service;
    let service = state.services.get(name).filter(|_| state.format >= FORMAT_5)?;
    kind_of(service)?.monitor()?.probe(name, &service.spec)
}
