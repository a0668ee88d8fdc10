//! What becomes of the members of a host that has returned with an earlier state of its disk (ADR 63).

use muster_model::ids::MemberId;
use muster_model::observed::RestoredDisk;
use muster_model::time::Timestamp;

use super::copies::Group;
use super::{kind_of, layout_of, policy_of, service_facts};
use crate::state::{Member, State};

/// Where a member's newer data is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The other members of its service.
    Peers,
    /// The standby of its volumes.
    Standby,
}

/// The restore because of which a member's agent does not start it.
#[must_use]
pub fn holding<'a>(state: &'a State, id: MemberId, member: &Member) -> Option<&'a RestoredDisk> {
    let restored = state.hosts.get(&member.host)?.facts.restored.as_ref()?;
    (restored.held.contains(&id) && member.accepts_restore != Some(restored.mark)).then_some(restored)
}

/// The source of a held member's successor. Absent if its own data is the newest that is left.
#[must_use]
pub fn source(state: &State, id: MemberId, member: &Member, now: Timestamp) -> Option<Source> {
    let name = &member.slot.service;
    let (restored, service) = (holding(state, id, member)?, state.services.get(name)?);
    if let Some(group) = Group::of(state, id) {
        return group.as_of().filter(|copy| *copy > restored.as_of).map(|_| Source::Standby);
    }
    let layout = layout_of(name, service)?;
    (service.formed && layout.has_data && !layout.exclusive && !policy_of(service).independent_members)
        .then_some(())?;
    let mut facts = service_facts(state, name, now)?;
    for peer in &mut facts.members {
        peer.lost |=
            state.members.get(&peer.member).is_some_and(|row| holding(state, peer.member, row).is_some());
    }
    kind_of(service)?.can_rebuild(&facts, id).then_some(Source::Peers)
}
