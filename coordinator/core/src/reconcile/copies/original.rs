//! Undoes a takeover if the original volumes return before their standby has served (ADR 50).

use muster_model::ids::{MemberId, Name};
use muster_model::reason::MemberFlag;
use muster_model::time::{Millis, Timestamp};

use super::target;
use crate::facts::copies::Group;
use crate::model::observed::Observed;
use crate::state::command::Act;
use crate::state::{Host, Member, State};

/// A standby whose probe fails for longer may have clients that do not depend on its readiness.
const UNDONE_WITHIN: Millis = Millis::seconds(600);

/// The steps that return a group to its original volumes, if that loses nothing.
pub fn reversal(state: &State, group: &Group<'_>, now: Timestamp) -> Option<Vec<(Name, Vec<Act>)>> {
    let id = group.first().1.origin.as_ref()?;
    let (origin, present) = (state.hosts.get(id)?, state.hosts.get(group.host)?);
    let is_unused = |(member, row): &(MemberId, &Member)| match row.inherits {
        Some(original) if group.owners.iter().any(|(owner, _)| owner == member) => {
            // An operation means that an operator chose the copy, or is changing the member.
            let is_automatic = state.holder(&row.slot.service).is_none();
            // While its own host was down, it may have become ready unnoticed.
            let is_observed = present.is_up() && present.since <= row.placed_at;
            row.origin.as_ref() == Some(id)
                && is_automatic
                && is_observed
                && now.since(row.placed_at) < UNDONE_WITHIN
                && origin.works()
                && origin.since >= row.placed_at
                && !origin.facts.unverified
                && origin.facts.restored.as_ref().is_none_or(|it| it.noticed < row.placed_at)
                && has_volumes(state, origin, original)
        }
        _ => row.last_start.is_none(),
    };
    group.members.iter().all(is_unused).then(|| target::reversal(state, group, id).ok())?
}

/// Whether the host has reported the member's volumes since it returned.
fn has_volumes(state: &State, host: &Host, member: MemberId) -> bool {
    let is_intact = |seen: &Observed| !seen.container_hash.is_empty() && !seen.has(MemberFlag::VolumeLost);
    state.members.get(&member).and_then(|row| row.observed.as_ref()).is_some_and(is_intact)
        || host.facts.quarantine.iter().any(|kept| kept.member == member && !kept.foreign)
}
