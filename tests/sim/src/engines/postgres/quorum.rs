//! Quorum commit as `launcher/quorum.py` runs it: the primary's changes of its standbys, and a candidate's votes (ADR 69).

use muster_model::ids::MemberId;

use super::keys::{Keys, Standbys};
use super::{Database, Point};
use crate::engines::{POSTGRES, links};
use crate::host::FakeHost;
use crate::plant::Plant;

/// How long the holder of the leader key waits for votes.
const VOTE_WITHIN: u64 = 5_000;

/// The members that run, each with its host's index.
pub type Running = [(MemberId, usize)];

/// Whether a member's container has the launcher with quorum commit.
pub fn has_quorum_commit(host: &FakeHost, member: MemberId) -> bool {
    let mut files = host.containers.get(&member).into_iter().flat_map(|it| &it.created_from.rendered.files);
    files.any(|file| file.path.ends_with("/launcher/quorum.py"))
}

pub fn position(hosts: &[FakeHost], member: MemberId) -> u64 {
    hosts.iter().find_map(|host| host.volumes.get(&member)).map_or(0, |volume| volume.position)
}

impl Database {
    /// The streaming replicas that may be standbys. A second one needs the new launcher on both.
    fn active(&self, awaited: Standbys, streaming: &[MemberId]) -> Standbys {
        let mut ranked = awaited.iter().chain(streaming.iter().copied());
        let votes = |id: &MemberId| self.processes.get(id).is_none_or(|it| it.has_quorum_commit);
        let first = ranked.next();
        first.into_iter().chain(ranked.filter(|id| first.as_ref().is_some_and(votes) && votes(id))).collect()
    }

    /// The first half of a primary's changes, in the order of Patroni's `QuorumStateResolver`. `kept` still count as streaming.
    pub(super) fn narrow(
        &mut self,
        member: MemberId,
        view: Keys,
        kept: Standbys,
        streaming: &[MemberId],
        writes: bool,
    ) -> Option<Keys> {
        let is_unsure = self.processes.get(&member)?.is_unsure && self.plant != Some(Plant::TrustsOwnView);
        let mut view = match view.sync_leader == Some(member) {
            true if is_unsure => self.swap_sync(member, view, view.standbys, writes)?,
            true => view,
            false => self.swap_sync(member, view, Standbys::default(), writes)?,
        };
        if kept.is_empty() && !view.standbys.is_empty() {
            view = self.swap_sync(member, view, Standbys::default(), writes)?;
        }
        let named = Vec::from_iter(
            streaming.iter().copied().filter(|id| view.standbys.is_empty() || view.standbys.has(*id)),
        );
        let awaits = self.active(kept, &named);
        let process = self.processes.get_mut(&member)?;
        if awaits != process.awaits {
            (process.awaits, process.changed_at) = (awaits, self.acknowledged);
        }
        Some(view)
    }

    /// The second half: `/sync` gets the new standbys, and then commits may wait for them.
    pub(super) fn publish(
        &mut self,
        hosts: &[FakeHost],
        member: MemberId,
        view: Keys,
        streaming: &[MemberId],
        writes: bool,
    ) -> Option<()> {
        let process = self.processes.get(&member).filter(|it| !it.awaits.is_empty())?;
        let wanted = self.active(process.awaits, streaming);
        let is_safe = !view.standbys.is_empty() && wanted.includes(view.standbys)
            || wanted.iter().any(|id| streaming.contains(&id) && position(hosts, id) >= process.changed_at)
            || self.plant == Some(Plant::DropsEarly);
        if wanted != view.standbys {
            self.swap_sync(member, view, wanted, writes && is_safe)?;
        }
        self.processes.get_mut(&member)?.awaits = wanted;
        Some(())
    }

    /// Whether `/sync` has one standby, or another member in it is reachable, fits, and is not ahead of the candidate.
    pub(super) fn has_vote(
        &self,
        hosts: &[FakeHost],
        running: &Running,
        (candidate, at): (MemberId, usize),
        (view, now): (Keys, u64),
        fits: impl Fn(MemberId) -> bool,
    ) -> bool {
        let votes = |(id, on): &(MemberId, usize)| {
            let is_named = *id != candidate && (view.standbys.has(*id) || view.sync_leader == Some(*id));
            let is_standby = self.processes.get(id).is_some_and(|it| !it.acting);
            let is_reachable = hosts[*on].awake(now) && links(&hosts[at], &hosts[*on], POSTGRES, now);
            is_named
                && is_standby
                && is_reachable
                && fits(*id)
                && position(hosts, *id) <= position(hosts, candidate)
        };
        view.standbys.iter().count() < 2 || view.sync_leader == Some(candidate) || running.iter().any(votes)
    }

    /// A standby that holds the leader key collects its votes, and then promotes itself or releases the key.
    pub(super) fn campaign(
        &mut self,
        hosts: &[FakeHost],
        running: &Running,
        (member, at): (MemberId, usize),
        now: u64,
    ) -> Result<(), String> {
        let keys = self.keys;
        let Some(process) = self.processes.get_mut(&member) else { return Ok(()) };
        if process.cycle.is_none() {
            process.arrive(Point::Locked, keys, now);
        }
        let Some(cycle) = process.cycle.filter(|it| it.point == Point::Locked && it.resumes_at <= now) else {
            return Ok(());
        };
        let follows = |id| self.plant == Some(Plant::NoVotes) || self.processes[&id].follows == Some(member);
        let wins = self.has_vote(hosts, running, (member, at), (cycle.view, now), follows);
        let is_named =
            cycle.view.standbys.has(member) || cycle.view.sync_leader.is_none_or(|it| it == member);
        if is_named && !wins && now < cycle.resumes_at + VOTE_WITHIN {
            return Ok(());
        }
        self.processes.entry(member).or_default().cycle = None;
        if !is_named || !wins {
            self.keys.holder = None;
        } else if cycle.view.sync_revision == self.keys.sync_revision {
            self.lead(member, position(hosts, member), now)?;
        }
        Ok(())
    }

    /// The standbys that still replicate from a primary whose successor has been promoted.
    pub(super) fn stragglers(
        &self,
        hosts: &[FakeHost],
        running: &Running,
        (old, at): (MemberId, usize),
        now: u64,
    ) -> Vec<MemberId> {
        let follows = |(id, on): &&(MemberId, usize)| {
            let is_attached = self.processes.get(id).is_some_and(|it| it.follows == Some(old) && !it.acting);
            is_attached && self.promoted != Some(*id) && links(&hosts[at], &hosts[*on], POSTGRES, now)
        };
        running.iter().filter(follows).map(|(id, _)| *id).collect()
    }
}
