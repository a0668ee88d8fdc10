//! Lists kept data, and finds what an operator's id stands for.

use muster_model::ids::{HostId, MemberId};
use muster_model::plan::{Purge, Quarantined};
use muster_model::view::{KeptReason, KeptView};

use super::engine_review::version;
use crate::model::program::kind_name;
use crate::state::command::CommandKind;
use crate::state::{Host, KeptSet, Member, State};

/// The sets, oldest first, then the directories that belong to none.
#[must_use]
pub fn list(state: &State) -> Vec<KeptView> {
    let sets = state.kept.iter().map(|(id, set)| of_set(state, *id, set));
    sets.chain(leftovers(state).map(|(_, host, found)| of_leftover(host, found))).collect()
}

/// The command that deletes what has this id in [`list`].
#[must_use]
pub fn discard(state: &State, id: &str) -> Option<CommandKind> {
    if let Some(set) = id.parse().ok().filter(|set| state.kept.contains_key(set)) {
        return Some(CommandKind::DiscardKept { set });
    }
    let (host, _, found) = leftovers(state).find(|(_, host, found)| leftover_id(host, found) == id)?;
    let purge = Purge { member: found.member, since: Some(found.since) };
    Some(CommandKind::DiscardDirectory { host: host.clone(), purge })
}

/// The directory of a kept member, as its host last reported it.
pub(super) fn directory<'a>(state: &'a State, id: MemberId, member: &Member) -> Option<&'a Quarantined> {
    let mut all = state.hosts.get(&member.host)?.facts.quarantine.iter();
    all.find(|found| !found.foreign && (found.member == id || Some(found.member) == member.inherits))
}

fn of_set(state: &State, id: u64, set: &KeptSet) -> KeptView {
    let spec = set.services.get(&set.service).map(|row| &*row.spec);
    let hosts = set.members.values().filter_map(|member| state.hosts.get(&member.host));
    let mut hosts: Vec<_> = hosts.map(|host| host.name.clone()).collect();
    hosts.sort();
    hosts.dedup();
    let directories = set.members.iter().filter_map(|(id, member)| directory(state, *id, member));
    KeptView {
        id: id.to_string(),
        service: Some(set.service.clone()),
        kind: spec.map(|spec| kind_name(spec).to_string()).unwrap_or_default(),
        version: spec.and_then(version),
        reason: set.reason,
        at: set.at,
        restorable: !hosts.is_empty(),
        hosts,
        bytes: directories.fold(0, |sum, found| sum.saturating_add(found.bytes)),
    }
}

fn leftovers(state: &State) -> impl Iterator<Item = (&HostId, &Host, &Quarantined)> {
    let all =
        state.hosts.iter().flat_map(|(id, host)| host.facts.quarantine.iter().map(move |it| (id, host, it)));
    all.filter(|(id, _, found)| {
        let is_purged = state.purges.get(*id).is_some_and(|all| all.iter().any(|purge| purge.selects(found)));
        !is_purged && !state.needs_directory(id, found)
    })
}

fn leftover_id(host: &Host, found: &Quarantined) -> String {
    format!("{}/{}", host.name, found.directory())
}

fn of_leftover(host: &Host, found: &Quarantined) -> KeptView {
    KeptView {
        id: leftover_id(host, found),
        service: found.slot.as_ref().map(|slot| slot.service.clone()),
        kind: String::new(),
        version: None,
        reason: KeptReason::Leftover,
        at: found.since,
        hosts: vec![host.name.clone()],
        bytes: found.bytes,
        restorable: false,
    }
}
