//! A model of PostgreSQL under Patroni: the leader lock in etcd, and the synchronous standby.

mod calls;
mod cycle;
mod keys;
mod mode;
mod quorum;
mod release;

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::MemberId;

use self::cycle::Cycle;
pub use self::cycle::{Delays, Point};
use self::keys::{Copies, Copy, Keys, Standbys};
use self::mode::Mode;
use self::release::Release;
use super::etcd::{EtcdCluster, is_etcd};
use super::{POSTGRES, file, links, serves};
use crate::host::{Container, FakeHost};
use crate::plant::Plant;
use crate::world::TICK;

/// The lock's time to live, and how long a primary continues without renewing it.
const TTL: u64 = 20_000;
const ACTS_ALONE: u64 = 10_000;
/// The time that a replica needs to clone the primary.
const COPY: u64 = 2_000;
/// The time after which a standby that does not stream stops being synchronous.
const STANDBY_PATIENCE: u64 = 2_000;
/// Patroni's loop interval, at which it creates replication slots and publishes the primary's position.
const LOOP: u64 = 5_000;
/// Rows in 1 MiB of WAL.
const LAG_MAX: u64 = 16;
/// WAL of an uncommitted bulk load, in rows, that a synchronous primary has written and its standbys have not received.
const UNSENT: u64 = 100 * LAG_MAX;
/// The rows written in one `TTL`. An asynchronous failover may lose these in addition to `LAG_MAX`.
const LATEST: u64 = TTL / TICK;

/// The volatile state of one member.
#[derive(Debug, Clone, Default)]
struct Process {
    acting: bool,
    streaming: bool,
    reached_lock: u64,
    copies_since: Option<u64>,
    /// The primary's position when the clone started.
    copies_from: u64,
    /// When its replication slot exists, so that it can stream.
    slot_at: u64,
    /// It has received WAL since it started.
    received: bool,
    /// A primary's copy of the keys, which its watch and its own writes update.
    cache: Keys,
    lease: Option<u64>,
    cycle: Option<Cycle>,
    has_quorum_commit: bool,
    /// `synchronous_standby_names`: commits wait for any one of these.
    awaits: Standbys,
    /// The newest acknowledged row when that last changed.
    changed_at: u64,
    /// It missed the response to its last write of `/sync`.
    is_unsure: bool,
    /// A standby with quorum commit: the last holder of the leader key that it has seen.
    follows: Option<MemberId>,
    /// Since when one of the awaited standbys has not streamed.
    standby_lost: Option<u64>,
    delays: Delays,
}

/// The database cluster, as it is in etcd and in the processes.
#[derive(Debug, Default)]
pub struct Database {
    plant: Option<Plant>,
    mode: Mode,
    pub(super) etcd_cluster: EtcdCluster,
    keys: Keys,
    copies: Copies,
    expires: u64,
    /// etcd was forced into a new cluster. The lock gets a full `TTL` once there is a quorum again.
    etcd_was_reset: bool,
    /// etcd's revision, and those of the primaries' member keys.
    revision: u64,
    member_revisions: BTreeMap<MemberId, u64>,
    releases: Vec<Release>,
    /// The member whose lock a fence last released, and when.
    pub(super) released: Option<(MemberId, u64)>,
    /// The member with the newest timeline. Any other primary has been replaced.
    promoted: Option<MemberId>,
    timeline: u64,
    acknowledged: u64,
    /// Whether the primary's commits return.
    commits: bool,
    /// When the primary last published its position in etcd, and that position.
    published: (u64, u64),
    /// The members that have caught up at least once.
    streamed: BTreeSet<MemberId>,
    /// The position up to which an asynchronous primary sends WAL before it stops cleanly.
    final_wal: Option<u64>,
    processes: BTreeMap<MemberId, Process>,
    /// A broken invariant, which the tick returns.
    violation: Option<String>,
}

fn is_postgres(container: &Container) -> bool {
    container.seen.slot.service.as_str() == POSTGRES
}

/// Whether the member has the `nofailover` tag.
fn is_newcomer(host: &FakeHost, member: MemberId) -> bool {
    file(host, member, "/muster/patroni.yml").contains("nofailover: true")
}

/// The member's `maximum_lag_on_failover`, in rows.
fn lag_limit(host: &FakeHost, member: MemberId) -> u64 {
    let wanted: serde_json::Value =
        serde_json::from_str(file(host, member, "/muster/converge.json")).unwrap_or_default();
    wanted["settings"]["maximum_lag_on_failover"].as_u64().map_or(LAG_MAX, |bytes| (bytes >> 20) * LAG_MAX)
}

impl Database {
    pub fn new(plant: Option<Plant>) -> Self {
        Self { plant, ..Self::default() }
    }

    /// Advances the model by one tick, and returns any broken invariant.
    pub fn tick(&mut self, hosts: &mut [FakeHost], now: u64) -> Result<(), String> {
        self.start_etcd(hosts, now)?;
        let quorum: Vec<bool> = hosts.iter().map(|host| self.etcd_cluster.quorum(hosts, host, now)).collect();
        self.etcd_cluster.tick(hosts, &quorum, now)?;
        let writes: Vec<bool> = quorum.iter().map(|quorum| *quorum && !self.etcd_cluster.full).collect();
        let running: Vec<(MemberId, usize)> = hosts
            .iter()
            .enumerate()
            .flat_map(|(at, host)| {
                let here = host.containers.iter().filter(|(_, c)| is_postgres(c) && serves(c, now));
                here.map(move |(id, _)| (*id, at))
            })
            .collect();
        self.processes.retain(|id, _| running.iter().any(|(member, _)| member == id));
        if let Some((id, at)) = running.first() {
            self.mode = Mode::of(file(&hosts[*at], *id, "/muster/converge.json"));
        }
        self.part(hosts, &running);
        if self.etcd_was_reset && quorum.contains(&true) {
            (self.etcd_was_reset, self.expires) = (false, now + TTL);
        }
        if self.keys.holder.is_some() && now >= self.expires {
            self.keys.holder = None;
        }
        for (member, at) in &running {
            self.step(hosts, *member, *at, quorum[*at], now)?;
        }
        // Renewing the lock needs no write to etcd, but taking it and naming a standby do.
        self.elect(hosts, &running, &writes, now)?;
        self.replicate(hosts, &running, &writes, now);
        for id in self.etcd_cluster.up_to_date(hosts, &quorum, now) {
            let copy = Copy { keys: self.keys, timeline: self.timeline, acknowledged: self.acknowledged };
            self.copies.insert(id, copy);
        }
        self.violation.take().map_or(Ok(()), Err)
    }

    fn start_etcd(&mut self, hosts: &mut [FakeHost], now: u64) -> Result<(), String> {
        if self.etcd_cluster.is_succeeded(hosts, now) {
            // The first Patroni with data writes `/initialize` again.
            self.keys = Keys { initialised: self.keys.initialised, ..Keys::default() };
            (self.etcd_cluster, self.copies) = Default::default();
        }
        for host in hosts.iter_mut().filter(|host| host.on(now)) {
            let starting: Vec<MemberId> = host
                .containers
                .iter()
                .filter(|(_, c)| is_etcd(c) && serves(c, now))
                .map(|(id, _)| *id)
                .collect();
            for id in starting {
                let volume = host.volumes.entry(id).or_default();
                if !volume.data && host.destroyed.contains(&id) {
                    return Err(format!(
                        "etcd member {id} was initialised a second time after its data was lost"
                    ));
                }
                if !volume.data {
                    let container = &host.containers[&id];
                    volume.data = self.etcd_cluster.start(container)?;
                }
            }
        }
        Ok(())
    }

    fn step(
        &mut self,
        hosts: &mut [FakeHost],
        member: MemberId,
        at: usize,
        quorum: bool,
        now: u64,
    ) -> Result<(), String> {
        let leader = self.leader(hosts);
        let linked = leader.is_some_and(|(_, on)| links(&hosts[on], &hosts[at], POSTGRES, now));
        let position = leader.and_then(|(id, on)| hosts[on].volumes.get(&id)).map(|volume| volume.position);
        let host = &mut hosts[at];
        let process = self.processes.entry(member).or_default();
        process.has_quorum_commit = quorum::has_quorum_commit(host, member);
        if process.has_quorum_commit && quorum && process.delays.watch_at <= now && host.awake(now) {
            process.follows = self.keys.holder.or(process.follows);
        }
        let volume = host.volumes.entry(member).or_default();
        let is_candidate = process.has_quorum_commit && self.keys.sync_leader.is_some_and(|it| it != member);
        if !volume.data {
            if host.destroyed.contains(&member) {
                return Err(format!("member {member} was started although its data was lost"));
            }
            if self.keys.initialised.is_none() && quorum && !joins(&host.containers[&member]) {
                self.keys.initialised = Some(member);
                self.streamed.insert(member);
                volume.data = true;
                (self.keys.holder, self.expires, self.timeline) = (Some(member), now + TTL, 1);
            } else if linked && leader.is_some_and(|(id, _)| id != member) {
                if process.copies_since.is_none() {
                    process.copies_from = position.unwrap_or_default();
                }
                let since = *process.copies_since.get_or_insert(now);
                if now - since >= COPY {
                    volume.data = true;
                    volume.position = position.unwrap_or_default();
                    if self.mode == Mode::Asynchronous {
                        (volume.position, process.slot_at) = (process.copies_from, now + LOOP);
                    }
                }
            }
            return Ok(());
        }
        if process.acting {
            if host.paused_until <= now {
                self.start_cycle(member, quorum, now);
            }
        } else if self.keys.holder == Some(member) {
            process.streaming = false;
            if quorum && !is_candidate {
                may_lead(member, volume.position, self.acknowledged)?;
                (process.acting, process.cache, process.cycle) = (true, self.keys, None);
                (process.awaits, process.standby_lost) = (self.keys.standbys, None);
                self.promoted = Some(member);
                self.lock(member, now);
                self.start_cycle(member, quorum, now);
            }
        } else {
            process.cycle.take_if(|cycle| cycle.point == Point::Locked);
            let follows = |id| id != member && process.follows.is_none_or(|followed| followed == id);
            process.streaming = linked && process.slot_at <= now && leader.is_some_and(|(id, _)| follows(id));
            if process.streaming && process.delays.lags_until <= now {
                process.received = true;
                self.streamed.insert(member);
                volume.position = position.unwrap_or_default();
            }
        }
        Ok(())
    }

    /// The member that takes writes.
    pub(super) fn primary(&self) -> Option<MemberId> {
        self.promoted.filter(|id| self.processes.get(id).is_some_and(|process| process.acting))
    }

    /// The primary, and its host's index.
    fn leader(&self, hosts: &[FakeHost]) -> Option<(MemberId, usize)> {
        let id = self.primary()?;
        Some((id, hosts.iter().position(|host| host.containers.contains_key(&id))?))
    }

    fn elect(
        &mut self,
        hosts: &[FakeHost],
        running: &[(MemberId, usize)],
        quorum: &[bool],
        now: u64,
    ) -> Result<(), String> {
        let winner = self.healthiest(hosts, running, quorum, now);
        if let Some(process) = winner.and_then(|id| self.processes.get_mut(&id)) {
            process.arrive(Point::Checked, self.keys, now);
        }
        for (member, at) in running {
            // It takes a free lock without checking `/sync` again.
            let resumes = self.processes.get_mut(member).and_then(|it| it.resume(Point::Checked, now));
            let process = self.processes.get(member);
            let campaigns = process.is_some_and(|it| it.has_quorum_commit && !it.acting)
                && self.keys.sync_leader.is_some_and(|leader| leader != *member);
            if resumes.is_some() && self.keys.holder.is_none() && quorum[*at] {
                match campaigns {
                    true => self.lock(*member, now),
                    false => self.lead(*member, quorum::position(hosts, *member), now)?,
                }
            }
            if campaigns && self.keys.holder == Some(*member) && quorum[*at] && hosts[*at].awake(now) {
                self.campaign(hosts, running, (*member, *at), now)?;
            }
        }
        Ok(())
    }

    /// The replica that finds that it may take a free lock.
    fn healthiest(
        &self,
        hosts: &[FakeHost],
        running: &[(MemberId, usize)],
        quorum: &[bool],
        now: u64,
    ) -> Option<MemberId> {
        if self.keys.holder.is_some() || self.keys.initialised.is_none() {
            return None;
        }
        let leader = self.leader(hosts);
        let may = |id: &MemberId, at: &usize| {
            let is_named = self.keys.sync_leader.is_none()
                || self.keys.sync_leader == Some(*id)
                || self.keys.standbys.has(*id);
            let is_idle = self.processes.get(id).is_some_and(|it| !it.acting && it.cycle.is_none());
            let sees_primary = leader.is_some_and(|(_, on)| links(&hosts[on], &hosts[*at], POSTGRES, now));
            is_named
                && is_idle
                && !sees_primary
                && self.has_vote(hosts, running, (*id, *at), (self.keys, now), |_| true)
        };
        let data = |id: &MemberId, at: &usize| {
            let volume = hosts[*at].volumes.get(id).filter(|volume| volume.data);
            let late = |position: u64| {
                let lag = match self.mode {
                    Mode::Asynchronous => self.published.1.saturating_sub(position),
                    _ if self.promoted == Some(*id) => 0,
                    _ => UNSENT,
                };
                lag > lag_limit(&hosts[*at], *id)
            };
            volume.is_some_and(|volume| !late(volume.position)) && !is_newcomer(&hosts[*at], *id)
        };
        let position = |id: &MemberId, at: &usize| hosts[*at].volumes.get(id).map_or(0, |v| v.position);
        let able = running.iter().filter(|(id, at)| quorum[*at] && data(id, at) && may(id, at));
        // Candidates compare positions, and yield to the most advanced one.
        able.rev().max_by_key(|(id, at)| position(id, at)).map(|(id, _)| *id)
    }

    /// Writes the leader key with a new lease.
    fn lock(&mut self, member: MemberId, now: u64) {
        self.revision += 1;
        (self.keys.holder, self.keys.lease, self.expires) = (Some(member), self.revision, now + TTL);
        if let Some(process) = self.processes.get_mut(&member) {
            (process.cache.holder, process.lease, process.reached_lock) =
                (Some(member), Some(self.revision), now);
        }
    }

    fn put_sync(&mut self, leader: Option<MemberId>, standbys: Standbys) {
        self.revision += 1;
        (self.keys.sync_leader, self.keys.standbys, self.keys.sync_revision) =
            (leader, standbys, self.revision);
    }

    /// Gives the free lock to a member, and checks that it loses no more than the mode allows.
    fn lead(&mut self, member: MemberId, position: u64, now: u64) -> Result<(), String> {
        if self.mode == Mode::Asynchronous {
            if !self.streamed.contains(&member) {
                return Err(format!("member {member} leads and never had every row"));
            }
            may_lead(member, position + LAG_MAX + LATEST, self.acknowledged)?;
            (self.acknowledged, self.published) = (self.acknowledged.min(position), (now, position));
        }
        may_lead(member, position, self.acknowledged)?;
        self.promote(member, now);
        Ok(())
    }

    /// The member takes the lock, overwrites `/sync` and starts a timeline. A standby is named when one streams.
    fn promote(&mut self, member: MemberId, now: u64) {
        self.lock(member, now);
        self.put_sync((self.mode != Mode::Asynchronous).then_some(member), Standbys::default());
        self.promoted = Some(member);
        self.timeline += 1;
    }

    /// Delivers the last WAL of a cleanly stopped primary to its streaming replicas.
    fn part(&mut self, hosts: &mut [FakeHost], running: &[(MemberId, usize)]) {
        let Some(last) = self.final_wal.take() else { return };
        for (id, at) in running {
            let streams = self.processes.get(id).is_some_and(|process| process.streaming);
            if let Some(volume) = hosts[*at].volumes.get_mut(id).filter(|_| streams) {
                volume.position = volume.position.max(last);
            }
        }
    }

    /// A client writes one row in asynchronous mode. Replicas get it one tick later.
    fn write_alone(
        &mut self,
        hosts: &mut [FakeHost],
        (leader, at): (MemberId, usize),
        quorum: bool,
        now: u64,
    ) {
        let Some(volume) = hosts[at].volumes.get_mut(&leader) else { return };
        volume.position += 1;
        (self.acknowledged, self.commits) = (volume.position, true);
        if quorum && now - self.published.0 >= LOOP {
            self.published = (now, volume.position);
        }
    }

    fn replicate(
        &mut self,
        hosts: &mut [FakeHost],
        running: &[(MemberId, usize)],
        quorum: &[bool],
        now: u64,
    ) {
        for (member, at) in running {
            if !self.processes.get(member).is_some_and(|it| it.acting) || !hosts[*at].awake(now) {
                continue;
            }
            let is_current = self.promoted == Some(*member);
            let streams = |id: &MemberId| self.processes.get(id).is_some_and(|it| it.streaming);
            let streaming: Vec<MemberId> = match is_current {
                true => running.iter().map(|(id, _)| *id).filter(streams).collect(),
                false => self.stragglers(hosts, running, (*member, *at), now),
            };
            let is_stalled = hosts[*at].disk_stall.contains(&now);
            // The launcher's test write precedes the removal of a standby.
            if !is_stalled || self.keys.standbys.iter().all(|standby| streaming.contains(&standby)) {
                self.finish_cycle(hosts, *member, &streaming, quorum[*at], now);
            }
            let keeps_up = |id: &MemberId| self.processes[id].delays.lags_until <= now;
            let streaming = Vec::from_iter(streaming.into_iter().filter(keeps_up));
            match (is_current, self.mode) {
                // Patroni keeps the leader key of a server that cannot write.
                (true, _) if is_stalled => self.commits = false,
                (true, Mode::Asynchronous) => self.write_alone(hosts, (*member, *at), quorum[*at], now),
                (true, _) => self.write(hosts, running, (*member, *at), &streaming),
                (false, _) if self.can_commit(*member, &streaming) => {
                    self.violation =
                        Some(format!("member {member} acknowledges writes after it was replaced"));
                }
                (false, _) => {}
            }
        }
    }

    fn is_strict(&self) -> bool {
        self.mode == Mode::Strict && self.plant != Some(Plant::AcksUnprotected)
    }

    /// Whether a primary's commits return.
    fn can_commit(&self, member: MemberId, streaming: &[MemberId]) -> bool {
        let awaits = self.processes.get(&member).map(|process| process.awaits).unwrap_or_default();
        self.plant == Some(Plant::AcksAlone)
            || awaits.is_empty() && !self.is_strict()
            || awaits.iter().any(|standby| streaming.contains(&standby))
    }

    /// A client writes one row in synchronous mode.
    fn write(
        &mut self,
        hosts: &mut [FakeHost],
        running: &[(MemberId, usize)],
        (leader, at): (MemberId, usize),
        streaming: &[MemberId],
    ) {
        let (strict, commits) = (self.is_strict(), self.can_commit(leader, streaming));
        let held = self.plant == Some(Plant::HoldsOn) && !self.commits && self.acknowledged > 0;
        let commits = commits && !(strict && held);
        self.commits = commits;
        if strict && !commits {
            // Clients block, and send no further rows.
            return;
        }
        let Some(volume) = hosts[at].volumes.get_mut(&leader) else { return };
        volume.position += 1;
        let position = volume.position;
        for (id, on) in running {
            if streaming.contains(id)
                && let Some(volume) = hosts[*on].volumes.get_mut(id)
            {
                volume.position = position;
            }
        }
        if commits && self.keys.sync_leader == Some(leader) {
            self.acknowledged = position;
            let copies =
                hosts.iter().flat_map(|host| host.volumes.values()).filter(|v| v.position >= position);
            if self.mode == Mode::Strict && copies.count() < 2 {
                self.violation = Some(format!("row {position} is acknowledged and on one disk only"));
            }
        }
    }
}

/// Checks that a new primary has every acknowledged row.
fn may_lead(member: MemberId, position: u64, acknowledged: u64) -> Result<(), String> {
    match position < acknowledged {
        true => Err(format!("member {member} leads with {position} of {acknowledged} acknowledged writes")),
        false => Ok(()),
    }
}

fn joins(container: &Container) -> bool {
    container.created_from.rendered.files.iter().any(|file| file.content.contains("method: never"))
}
