//! The primary's Patroni cycle: renew the lease, then update the synchronous standby, both from a cached view of etcd.

use muster_model::ids::MemberId;

use super::keys::{Keys, Standbys};
use super::mode::Mode;
use super::quorum::position;
use super::{ACTS_ALONE, Database, Process, STANDBY_PATIENCE, TTL};
use crate::host::FakeHost;
use crate::plant::Plant;

/// Where Patroni can stall.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Point {
    /// A primary has renewed its lease, and has not yet checked its standby.
    Renewed,
    /// A primary's commits wait for a new standby, which `/sync` does not name yet.
    Picked,
    /// A standby has found that it may be promoted, and has not yet taken the leader key.
    Checked,
    /// With quorum commit: a standby has taken the leader key, and has no votes yet.
    Locked,
}

/// Faults injected into one Patroni process. Times are in milliseconds.
#[derive(Debug, Clone, Copy, Default)]
pub struct Delays {
    /// It stalls once, at this point and for this long.
    pub stall: Option<(Point, u64)>,
    /// Its watch delivers nothing before this time.
    pub watch_at: u64,
    /// It streams, but receives no WAL before this time.
    pub lags_until: u64,
    /// The next write that names a standby or releases the leader key takes effect, but the response is lost.
    pub loses_response: bool,
}

/// A cycle in progress.
#[derive(Debug, Clone, Copy)]
pub struct Cycle {
    pub point: Point,
    /// The cache as it was when the cycle started.
    pub view: Keys,
    pub resumes_at: u64,
}

impl Process {
    /// The cycle arrives at a point, and stalls there if that was injected.
    pub(super) fn arrive(&mut self, point: Point, view: Keys, now: u64) {
        let span = self.delays.stall.take_if(|(at, _)| *at == point).map_or(0, |(_, span)| span);
        self.cycle = Some(Cycle { point, view, resumes_at: now + span });
    }

    /// The view of a cycle that continues from this point now.
    pub(super) fn resume(&mut self, point: Point, now: u64) -> Option<Keys> {
        self.cycle.take_if(|cycle| cycle.point == point && cycle.resumes_at <= now).map(|cycle| cycle.view)
    }
}

impl Database {
    /// Starts a primary's cycle, unless one is in progress. It demotes itself if it cannot keep the leader key.
    pub(super) fn start_cycle(&mut self, member: MemberId, quorum: bool, now: u64) {
        let Some(process) = self.processes.get_mut(&member) else { return };
        if quorum && process.delays.watch_at <= now {
            process.cache = self.keys;
        }
        if process.cycle.is_some() {
            return;
        }
        let is_patient = now - process.reached_lock < ACTS_ALONE;
        let renewed = quorum && self.renew(member, now);
        let Some(process) = self.processes.get_mut(&member) else { return };
        if renewed {
            process.arrive(Point::Renewed, process.cache, now);
        } else if quorum || !is_patient {
            (process.acting, process.awaits) = (self.plant == Some(Plant::ActsOn), Standbys::default());
        }
    }

    fn renew(&mut self, member: MemberId, now: u64) -> bool {
        let Some(process) = self.processes.get_mut(&member) else { return false };
        let believes = process.cache.holder == Some(member);
        // A keepalive compares nothing, so it also succeeds after the key was deleted.
        if believes && process.lease.is_some() && now - process.reached_lock < TTL {
            process.reached_lock = now;
            if self.keys.holder == Some(member) {
                self.expires = now + TTL;
            }
            return true;
        }
        // Before it competes for a free key, Patroni checks that no later timeline exists.
        let may = self.keys.holder.is_none_or(|holder| holder == member)
            && (believes || self.promoted == Some(member));
        if may {
            self.lock(member, now);
        }
        may
    }

    /// The rest of a primary's cycle. `streaming` are its replicas, and `writes` is whether etcd accepts its writes.
    pub(super) fn finish_cycle(
        &mut self,
        hosts: &[FakeHost],
        member: MemberId,
        streaming: &[MemberId],
        writes: bool,
        now: u64,
    ) {
        let Some(process) = self.processes.get_mut(&member) else { return };
        let is_missing = process.awaits.iter().any(|standby| !streaming.contains(&standby));
        process.standby_lost = is_missing.then(|| process.standby_lost.unwrap_or(now));
        let is_patient = process.standby_lost.is_none_or(|at| now - at < STANDBY_PATIENCE);
        let kept: Standbys =
            process.awaits.iter().filter(|id| is_patient || streaming.contains(id)).collect();
        let has_quorum_commit = process.has_quorum_commit;
        if let Some(view) = process.resume(Point::Renewed, now)
            && self.mode != Mode::Asynchronous
        {
            let view = match has_quorum_commit {
                true => self.narrow(member, view, kept, streaming, writes),
                false => self.pick(member, view, kept, streaming, writes),
            };
            if let Some((view, process)) = view.zip(self.processes.get_mut(&member)) {
                process.arrive(Point::Picked, view, now);
            }
        }
        let Some(process) = self.processes.get_mut(&member) else { return };
        let awaits = process.awaits;
        match process.resume(Point::Picked, now) {
            Some(view) if has_quorum_commit => _ = self.publish(hosts, member, view, streaming, writes),
            Some(view)
                if awaits
                    .iter()
                    .any(|id| streaming.contains(&id) && position(hosts, id) >= self.acknowledged) =>
            {
                self.swap_sync(member, view, awaits, writes);
            }
            _ => {}
        }
        if writes && self.processes.get(&member).is_some_and(|process| process.cycle.is_none()) {
            self.revision += 1;
            self.member_revisions.insert(member, self.revision);
        }
    }

    /// Chooses the standby that commits wait for. One that the view names is removed from `/sync` first. Returns the view if
    /// `/sync` has yet to name the new one.
    fn pick(
        &mut self,
        member: MemberId,
        mut view: Keys,
        kept: Standbys,
        streaming: &[MemberId],
        writes: bool,
    ) -> Option<Keys> {
        if view.sync_leader != Some(member) || !view.standbys.is_empty() && view.standbys != kept {
            view = self.swap_sync(member, view, Standbys::default(), writes)?;
        }
        let process = self.processes.get_mut(&member)?;
        process.awaits =
            if process.awaits.is_empty() { streaming.iter().copied().take(1).collect() } else { kept };
        (process.awaits != view.standbys).then_some(view)
    }

    /// A compare-and-set of `/sync` that does not cover the leader key. Returns the new view if the caller learns of a success.
    pub(super) fn swap_sync(
        &mut self,
        by: MemberId,
        view: Keys,
        standbys: Standbys,
        writes: bool,
    ) -> Option<Keys> {
        if !writes || view.sync_revision != self.keys.sync_revision {
            return None;
        }
        self.put_sync(Some(by), standbys);
        let process = self.processes.get_mut(&by)?;
        process.is_unsure = !standbys.is_empty() && std::mem::take(&mut process.delays.loses_response);
        if process.is_unsure {
            return None;
        }
        let sync_revision = self.keys.sync_revision;
        let with_sync = |keys| Keys { sync_leader: Some(by), standbys, sync_revision, ..keys };
        process.cache = with_sync(process.cache);
        Some(with_sync(view))
    }
}
