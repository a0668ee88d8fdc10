//! The invariants on the volumes that moves and failovers leave on their old hosts.

use std::collections::BTreeSet;

use muster_model::ids::MemberId;

use super::Run;
use crate::uses::APP;
use crate::world::name;

impl Run {
    /// A directory may be deleted or overwritten only after a planned move whose successor has served.
    pub(super) fn check_kept_data(&mut self) -> Result<(), String> {
        let hosts = self.world.hosts.iter().enumerate();
        let kept: BTreeSet<(usize, MemberId)> = hosts
            .flat_map(|(at, host)| host.quarantine.iter().flatten().map(move |(id, _)| (at, *id)))
            .collect();
        for &(at, id) in self.kept.difference(&kept) {
            let host = &self.world.hosts[at];
            let mut planned = host.agent.plan().into_iter().flat_map(|plan| &plan.members);
            let why = match self.serving {
                _ if planned.any(|member| member.inherits == Some(id)) => continue,
                _ if !self.moved.contains(&id) => "it was not replaced by a planned move",
                _ if !self.records_seals(at) => "its agent has not confirmed the move",
                Some(serving) if serving > id => continue,
                _ => "no successor has served",
            };
            return Err(format!("the kept volume of member {id} is gone, although {why}"));
        }
        self.kept = kept;
        Ok(())
    }

    /// After a move without faults, the old volume is the standby. Without a standby, it is the only one that is left.
    pub(super) fn check_leftovers(&self, moved: (usize, MemberId), has_standby: bool) -> Result<(), String> {
        if !self.records_seals(moved.0) {
            return Ok(());
        }
        // What a failover has left stays, and so does everything before it.
        let is_needless = |(at, id): (usize, MemberId)| {
            self.records_seals(at)
                && (id.0..=moved.1.0).all(|it| self.moved.contains(&MemberId(it)))
                && (has_standby || (at, id) != moved)
        };
        if let Some((_, id)) = self.kept.iter().find(|it| is_needless(**it)) {
            return Err(format!("a move has left the volume of member {id} behind"));
        }
        let members = self.world.state.members_of(&name(APP));
        let standby = members.values().find_map(|(_, row)| Some(&row.copy.as_ref()?.host));
        match has_standby {
            true if standby != Some(&self.world.hosts[moved.0].id) => {
                Err("the old volume is not the standby".to_owned())
            }
            false if !self.kept.contains(&moved) => Err("the only other copy was deleted at once".to_owned()),
            _ => Ok(()),
        }
    }

    fn records_seals(&self, at: usize) -> bool {
        self.world.hosts[at].copies.as_ref().is_some_and(|copies| copies.seals.is_some())
    }
}
