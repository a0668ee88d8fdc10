//! The directories that planned moves have left on their old hosts (ADR 60).

use muster_model::ids::HostId;
use muster_model::plan::{Quarantined, SealedDirectory};

use super::policy_of;
use crate::state::{Member, State, Superseded};

/// The directory, if its host confirms that the move has copied all of it, and it is neither being restored nor deleted.
#[must_use]
pub fn directory<'a>(state: &'a State, old: &Superseded) -> Option<&'a Quarantined> {
    let found = state.hosts.get(&old.host)?.facts.quarantine.iter().find(|found| is_of(old, found))?;
    let is_purged = state.purges.get(&old.host).is_some_and(|all| all.iter().any(|it| it.selects(found)));
    (!is_purged && !state.needs_directory(&old.host, found)).then_some(found)
}

fn is_of(old: &Superseded, found: &Quarantined) -> bool {
    found.member == old.member && !found.foreign && found.seal == Some(old.seal)
}

/// The member that has every write in a directory. Such a directory is reused or deleted automatically.
#[must_use]
pub fn successor<'a>(state: &'a State, host: &HostId, found: &Quarantined) -> Option<&'a Member> {
    let members = state.members.of(&found.slot.as_ref()?.service).map(|(_, row)| row);
    members
        .filter(|row| row.is_planned())
        .find(|row| row.superseded.iter().any(|old| old.host == *host && is_of(old, found)))
}

/// The directory that the host of a member's standby turns into its first copy.
#[must_use]
pub fn reused(state: &State, member: &Member) -> Option<SealedDirectory> {
    let (copy, old) = (member.copy.as_ref()?, member.superseded.last()?);
    let is_wanted = copy.as_of.is_none()
        && copy.host == old.host
        && policy_of(state.services.get(&member.slot.service)?).standby.is_some()
        && member.seen()?.ready;
    let found = directory(state, old).filter(|_| is_wanted)?;
    Some(SealedDirectory { member: found.member, since: found.since, seal: old.seal })
}
