//! Recovery of a lost primary component: from memory by servers that kept running, or from the saved view by restarted ones.

use muster_model::ids::MemberId;

use super::Galera;
use super::process::Stage;
use super::rows::Row;
use super::views::Group;
use crate::plant::Plant;

impl Galera {
    /// Restores the last view in each group that has none, once all members of that view are present.
    pub(super) fn recover(&mut self, groups: &[Group], now: u64) {
        for group in groups {
            let apart = |id: &MemberId| self.processes.get(id).is_some_and(|p| p.stage == Stage::NonPrimary);
            if group.iter().all(apart)
                && let Some((members, at)) = self.recover_running(group).or_else(|| self.restarted(group))
            {
                self.install(members, at, now);
            }
        }
    }

    /// Recovers from memory. Running servers recognize each other, but not a restarted member. The position comes from those
    /// that were synced in the newest view, even if others have more.
    fn recover_running(&self, group: &Group) -> Option<(Group, Row)> {
        let last = |id: &MemberId| self.processes.get(id)?.last.as_ref();
        let (view, members) = group.iter().filter_map(last).max_by_key(|(view, _)| *view)?;
        if self.plant == Some(Plant::VoteRevives)
            && let Some(found) = self.revived(group, members)
        {
            return Some(found);
        }
        // A sole data member keeps its identity across a restart, so a running arbitrator recognizes it.
        let only = self.only_one(*view, members);
        let known = |id: &MemberId| match last(id) {
            Some((own, _)) => own == view,
            None => only == Some(*id) || self.plant == Some(Plant::KnownAgain),
        };
        if !members.iter().all(|id| group.contains(id) && known(id)) {
            return None;
        }
        if let Some(only) = only.filter(|id| last(id).is_none()) {
            return Some((members.clone(), self.disks.get(&only)?.at?));
        }
        let stood = |id: &MemberId| {
            let process =
                self.processes.get(id).filter(|p| p.fell.is_some_and(|(_, was_synced)| was_synced))?;
            Some((process.last.as_ref()?.0, self.rows.seqno(process.at?), process.at?))
        };
        let (_, _, at) = group.iter().filter_map(stood).max()?;
        let stands =
            |id: &MemberId| self.arbiters.contains(id) || stood(id).is_some_and(|(_, _, own)| own == at);
        Some((group.iter().copied().filter(stands).collect(), at))
    }

    /// The injected bug: an arbitrator and one returned member form a view, even if that member lacks rows.
    fn revived(&self, group: &Group, members: &Group) -> Option<(Group, Row)> {
        let there: Group = members.intersection(group).copied().collect();
        let at = there.iter().find_map(|id| self.disks.get(id)?.at)?;
        let votes = there.iter().any(|id| self.arbiters.contains(id)) && there.len() * 2 > members.len();
        votes.then_some((there, at))
    }

    /// The only data member of a view, if all others are arbitrators and it still has that view saved.
    fn only_one(&self, view: u64, members: &Group) -> Option<MemberId> {
        let mut with_rows = members.iter().filter(|id| !self.arbiters.contains(id));
        let only = with_rows.next().filter(|_| with_rows.next().is_none())?;
        let noted = self.disks.get(only)?.view.as_ref();
        noted.is_some_and(|(own, _)| *own == view).then_some(*only)
    }

    /// Recovers from disk, if the group is exactly one saved view and all have restarted. The highest position wins.
    fn restarted(&self, group: &Group) -> Option<(Group, Row)> {
        let found = |id: &MemberId| {
            let is_restarted = self.processes.get(id).is_some_and(|process| process.last.is_none());
            self.disks.get(id).filter(|_| is_restarted)?.view.as_ref()
        };
        let view = found(group.first()?)?;
        if view.1 != *group || !group.iter().all(|id| found(id) == Some(view)) {
            return None;
        }
        let at = |id: &MemberId| self.disks.get(id)?.at;
        let most = group.iter().filter_map(at).max_by_key(|row| self.rows.seqno(*row))?;
        Some((group.iter().copied().filter(|id| at(id) == Some(most)).collect(), most))
    }
}
