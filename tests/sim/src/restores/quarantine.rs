//! The quarantine of a fake host: what the agent's `storage` does with directories, on fake volumes.

use std::collections::{BTreeMap, BTreeSet};

use muster_agent::decide::diff::Gates;
use muster_model::ids::MemberId;
use muster_model::observed::Refusal;
use muster_model::plan::{MemberPlan, Quarantined};
use muster_model::time::Timestamp;

use crate::host::{FakeHost, Volume};

/// The volumes of members that have left the plan.
pub type Quarantine = BTreeMap<MemberId, Volume>;

fn entry(member: MemberId) -> Quarantined {
    let (since, volumes) = (Timestamp(0), Vec::new());
    Quarantined { member, since, slot: None, foreign: false, bytes: 1, volumes, seal: None }
}

impl FakeHost {
    /// Moves a member's volumes to the quarantine, unless the plan says to delete them.
    pub(crate) fn put_aside(&mut self, member: MemberId) {
        let is_kept = self.agent.plan().is_some_and(|plan| !plan.discard.contains(&member));
        if let (Some(volume), Some(quarantine), true) =
            (self.volumes.remove(&member), &mut self.quarantine, is_kept)
        {
            quarantine.insert(member, volume);
        }
    }

    /// Hands volumes to their successors, and deletes what the plan says.
    pub(crate) fn tend_quarantine(&mut self) {
        let (Some(plan), Some(quarantine)) = (self.agent.ledger.plan.clone(), &mut self.quarantine) else {
            return;
        };
        let mut inherited = BTreeSet::new();
        for (id, from) in plan.members.iter().filter_map(|it| Some((it.member, it.inherits?))) {
            inherited.extend([id, from]);
            if self.volumes.contains_key(&id) || self.agent.busy.contains(&id) {
                continue;
            }
            if let Some(volume) = quarantine.remove(&id).or_else(|| quarantine.remove(&from)) {
                self.volumes.insert(id, volume);
                self.agent.note_volumes(id);
            }
        }
        let is_purged = |id: MemberId| plan.purge.iter().any(|purge| purge.selects(&entry(id)));
        quarantine.retain(|id, _| inherited.contains(id) || !is_purged(*id));
    }

    /// Keeps a member from being created before it has the volumes that it inherits.
    pub(crate) fn gate_inheritance(&self, member: &MemberPlan, gates: &mut Gates) {
        let is_due = member.inherits.is_some_and(|from| from != member.member || member.has_data);
        if is_due && !self.volumes.contains_key(&member.member) {
            gates
                .options
                .insert(member.member, Refusal::Setup { problem: "waiting for its volumes".to_owned() });
        }
    }

    /// What the agent reports about the quarantine.
    pub(crate) fn quarantined(&self) -> Vec<Quarantined> {
        let sealed = |(member, volume): (&MemberId, &Volume)| Quarantined {
            seal: self.copies.as_ref().and_then(|copies| copies.sealed(*member, volume)?.seal),
            ..entry(*member)
        };
        self.quarantine.iter().flatten().map(sealed).collect()
    }
}
