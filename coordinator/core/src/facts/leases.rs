//! The leases of database members (ADR 64). Those of apps belong to their copies.

use std::collections::BTreeSet;

use muster_model::ids::{HostId, MemberId};
use muster_model::time::Millis;

use super::copies::is_usable;
use crate::state::{CopyLease, Member, State};

/// With two, a member keeps its lease when any one other host fails.
pub const GRANTORS: usize = 2;
/// A lease this much shorter than the detection timeout has expired when its host counts as lost.
const MARGIN: Millis = Millis(1_500);
/// The time in which a grantor's agent restarts.
const TERM_MIN: Millis = Millis(2_500);

/// How long a renewal of a database member's lease lasts.
#[must_use]
pub fn term(state: &State) -> Option<Millis> {
    Some(Millis(state.spec()?.detection.down_after().0.saturating_sub(MARGIN.0)).max(TERM_MIN))
}

/// The lease that a member on this host should have. Absent if no other host can renew one.
#[must_use]
pub fn choose(
    state: &State,
    own: &HostId,
    present: Option<CopyLease>,
    term: Millis,
    is_preferred: impl Fn(&HostId) -> bool,
) -> Option<CopyLease> {
    let is_present = |id: &HostId| present.as_ref().is_some_and(|lease| lease.grantors.contains(id));
    let mut hosts: Vec<&HostId> =
        state.hosts.keys().filter(|id| *id != own && (is_usable(state, id) || is_present(id))).collect();
    hosts.sort_by_key(|id| (!is_usable(state, id), !is_present(id), !is_preferred(id)));
    hosts.first().filter(|id| is_usable(state, id))?;
    let grantors = hosts.into_iter().take(GRANTORS).cloned().collect();
    let kept = present.filter(|lease| lease.grantors == grantors && lease.term == term);
    let epoch = state.index.0;
    Some(kept.unwrap_or(CopyLease { epoch, term, grantors, enforced: false, expired: BTreeSet::new() }))
}

/// See [`crate::kind::MemberFacts::leased`].
#[must_use]
pub fn is_leased(state: &State, member: &Member) -> bool {
    member
        .lease
        .as_ref()
        .is_some_and(|it| it.enforced && it.grantors.iter().all(|host| is_usable(state, host)))
}

/// Whether the member is an old primary behind a fence, whose lease is therefore not renewed.
#[must_use]
pub fn is_revoked(state: &State, id: MemberId, member: &Member) -> bool {
    let fence = state.services.get(&member.slot.service).and_then(|service| service.fences.get(&member.host));
    fence.is_some_and(|fence| fence.primaries.contains_key(&id))
}

/// A host whose last renewal of the member's lease may still be valid.
#[must_use]
pub fn unexpired_grantor<'a>(state: &State, member: &'a Member) -> Option<&'a HostId> {
    let lease = member.lease.as_ref().filter(|_| is_leased(state, member))?;
    lease.grantors.difference(&lease.expired).next()
}
