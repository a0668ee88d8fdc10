//! The fake PostgreSQL: a model of Patroni's lock in etcd, and of its synchronous standby.

mod calls;
mod keys;
mod mode;

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::MemberId;

use self::keys::{Copies, Copy, Keys};
use self::mode::Mode;
use super::etcd::{Locks, is_etcd};
use super::{file, reach, serves};
use crate::host::{Container, FakeHost};
use crate::plant::Plant;
use crate::world::TICK;

/// The lock's time to live, and how long a leader acts without having reached it.
const TTL: u64 = 20_000;
const ACTS_ALONE: u64 = 10_000;
/// Time that a replica needs to copy its leader.
const COPY: u64 = 2_000;
/// A standby that does not stream is given up after this.
const STANDBY_PATIENCE: u64 = 2_000;
/// Patroni's look at everything: slots are made then, and how far the leader is becomes known.
const LOOP: u64 = 5_000;
/// Rows in 1 MiB of log: a replica that is further behind does not lead by itself.
const LAG_MAX: u64 = 16;
/// Rows of the time that a lock lives: all that may be lost beyond that without a synchronous standby.
const LATEST: u64 = TTL / TICK;

/// What one database process knows.
#[derive(Debug, Clone, Default)]
struct Process {
    acting: bool,
    streaming: bool,
    reached_lock: u64,
    copies_since: Option<u64>,
    /// How far the leader was then.
    copies_from: u64,
    /// It gets log from this time on: its slot is there.
    slot_at: u64,
    /// It got log since it started.
    received: bool,
}

/// The database cluster, as it is in etcd and in the processes.
#[derive(Debug, Default)]
pub struct Database {
    plant: Option<Plant>,
    mode: Mode,
    pub(super) locks: Locks,
    keys: Keys,
    copies: Copies,
    expires: u64,
    /// Etcd was begun anew: the lock lives for its full time from when somebody can reach it again.
    anew: bool,
    standby_lost: Option<u64>,
    timeline: u64,
    acknowledged: u64,
    /// Writes get through.
    commits: bool,
    /// How far the leader was when it last said so in etcd.
    told: (u64, u64),
    /// Members that had every row once.
    streamed: BTreeSet<MemberId>,
    /// A leader that stops politely sends all that it has first.
    parting: Option<u64>,
    processes: BTreeMap<MemberId, Process>,
    /// What must never happen, and did while a task was done.
    broken: Option<String>,
}

/// Where a container belongs, by the name of its service.
fn is_postgres(container: &Container) -> bool {
    container.seen.slot.service.as_str() == super::POSTGRES
}

impl Database {
    /// With a planted bug, or without.
    pub fn new(plant: Option<Plant>) -> Self {
        Self { plant, ..Self::default() }
    }

    /// One moment. Returns what must never happen, if it did.
    pub fn tick(&mut self, hosts: &mut [FakeHost], now: u64) -> Result<(), String> {
        self.start_etcd(hosts, now)?;
        let quorum: Vec<bool> = hosts.iter().map(|host| self.locks.quorum(hosts, host, now)).collect();
        self.locks.tick(hosts, &quorum, now)?;
        let writes: Vec<bool> = quorum.iter().map(|quorum| *quorum && !self.locks.full).collect();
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
        if self.anew && quorum.contains(&true) {
            (self.anew, self.expires) = (false, now + TTL);
        }
        if self.keys.holder.is_some() && now >= self.expires {
            self.keys.holder = None;
        }
        for (member, at) in &running {
            self.step(hosts, *member, *at, quorum[*at], now)?;
        }
        // A lock that is held is kept without writing; nobody gets it, and no standby is named, while nothing can be written.
        self.elect(hosts, &running, &writes, now)?;
        self.replicate(hosts, &running, &writes, now);
        for id in self.locks.in_step(hosts, &quorum, now) {
            let copy = Copy { keys: self.keys, timeline: self.timeline, acknowledged: self.acknowledged };
            self.copies.insert(id, copy);
        }
        if let Some(broken) = self.broken.take() {
            return Err(broken);
        }
        let acting = self.processes.values().filter(|p| p.acting).count();
        if acting > 1 {
            return Err(format!("{acting} members acknowledge writes"));
        }
        Ok(())
    }

    fn start_etcd(&mut self, hosts: &mut [FakeHost], now: u64) -> Result<(), String> {
        for host in hosts.iter_mut().filter(|host| host.on(now)) {
            let starting: Vec<MemberId> = host
                .containers
                .iter()
                .filter(|(_, c)| is_etcd(c) && serves(c, now))
                .map(|(id, _)| *id)
                .collect();
            for id in starting {
                let volume = host.volumes.entry(id).or_default();
                if !volume.data && host.ruined.contains(&id) {
                    return Err(format!(
                        "etcd member {id} was initialised a second time after its data was lost"
                    ));
                }
                if !volume.data {
                    let container = &host.containers[&id];
                    volume.data = self.locks.start(container)?;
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
        let linked = leader.is_some_and(|(_, on)| reach(&hosts[on], &hosts[at], now));
        let position = leader.and_then(|(id, on)| hosts[on].volumes.get(&id)).map(|volume| volume.position);
        let host = &mut hosts[at];
        let volume = host.volumes.entry(member).or_default();
        let process = self.processes.entry(member).or_default();
        if !volume.data {
            if host.ruined.contains(&member) {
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
        if self.keys.holder == Some(member) {
            if quorum {
                if !process.acting {
                    may_lead(member, volume.position, self.acknowledged)?;
                }
                self.expires = now + TTL;
                process.reached_lock = now;
                process.acting = true;
            } else if now - process.reached_lock >= ACTS_ALONE && self.plant != Some(Plant::ActsOn) {
                process.acting = false;
            }
            process.streaming = false;
        } else {
            process.acting &= self.plant == Some(Plant::ActsOn);
            process.streaming =
                linked && process.slot_at <= now && leader.is_some_and(|(id, _)| id != member);
            if process.streaming {
                process.received = true;
                self.streamed.insert(member);
                volume.position = position.unwrap_or_default();
            }
        }
        Ok(())
    }

    /// The member that takes writes.
    pub(super) fn primary(&self) -> Option<MemberId> {
        self.processes.iter().find(|(_, process)| process.acting).map(|(id, _)| *id)
    }

    /// The member that acts as leader, and the host that it is on.
    fn leader(&self, hosts: &[FakeHost]) -> Option<(MemberId, usize)> {
        let (id, _) = self.processes.iter().find(|(_, process)| process.acting)?;
        let at = hosts.iter().position(|host| host.containers.contains_key(id))?;
        Some((*id, at))
    }

    fn elect(
        &mut self,
        hosts: &[FakeHost],
        running: &[(MemberId, usize)],
        quorum: &[bool],
        now: u64,
    ) -> Result<(), String> {
        if self.keys.holder.is_some() || self.keys.initialised.is_none() {
            return Ok(());
        }
        let may = |id: &MemberId| {
            self.keys.sync_leader.is_none()
                || self.keys.sync_leader == Some(*id)
                || self.keys.standby == Some(*id)
        };
        let newcomer = |id: &MemberId, at: &usize| {
            file(&hosts[*at], *id, "/muster/patroni.yml").contains("nofailover: true")
        };
        let data = |id: &MemberId, at: &usize| {
            let volume = hosts[*at].volumes.get(id).filter(|volume| volume.data);
            let late = |position| self.mode == Mode::Asynchronous && position + LAG_MAX < self.told.1;
            volume.is_some_and(|volume| !late(volume.position)) && !newcomer(id, at)
        };
        let position = |id: &MemberId, at: &usize| hosts[*at].volumes.get(id).map_or(0, |v| v.position);
        let able = running.iter().filter(|(id, at)| quorum[*at] && data(id, at) && may(id));
        // Each asks the others how far they are, and lets the one that has more go first.
        let winner = able.rev().max_by_key(|(id, at)| position(id, at));
        let Some((member, at)) = winner else { return Ok(()) };
        self.lead(*member, position(member, at), now)
    }

    /// A member gets the lock that nobody has.
    fn lead(&mut self, member: MemberId, position: u64, now: u64) -> Result<(), String> {
        if self.mode == Mode::Asynchronous {
            if !self.streamed.contains(&member) {
                return Err(format!("member {member} leads and never had every row"));
            }
            may_lead(member, position + LAG_MAX + LATEST, self.acknowledged)?;
            (self.acknowledged, self.told) = (self.acknowledged.min(position), (now, position));
        }
        may_lead(member, position, self.acknowledged)?;
        (self.keys.holder, self.expires) = (Some(member), now + TTL);
        self.protect(member);
        self.timeline += 1;
        if let Some(process) = self.processes.get_mut(&member) {
            process.reached_lock = now;
        }
        Ok(())
    }

    /// Who leads is written beside the lock; a standby follows when one streams.
    fn protect(&mut self, leader: MemberId) {
        let synchronous = self.mode != Mode::Asynchronous;
        (self.keys.sync_leader, self.keys.standby) = (synchronous.then_some(leader), None);
    }

    /// What a leader sent before it stopped.
    fn part(&mut self, hosts: &mut [FakeHost], running: &[(MemberId, usize)]) {
        let Some(last) = self.parting.take() else { return };
        for (id, at) in running {
            let streams = self.processes.get(id).is_some_and(|process| process.streaming);
            if let Some(volume) = hosts[*at].volumes.get_mut(id).filter(|_| streams) {
                volume.position = volume.position.max(last);
            }
        }
    }

    /// Without a synchronous standby copies are a step behind.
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
        if quorum && now - self.told.0 >= LOOP {
            self.told = (now, volume.position);
        }
    }

    fn replicate(
        &mut self,
        hosts: &mut [FakeHost],
        running: &[(MemberId, usize)],
        quorum: &[bool],
        now: u64,
    ) {
        let Some((leader, at)) = self.leader(hosts) else { return };
        if self.mode == Mode::Asynchronous {
            return self.write_alone(hosts, (leader, at), quorum[at], now);
        }
        let streams =
            |id: &MemberId, all: &BTreeMap<MemberId, Process>| all.get(id).is_some_and(|p| p.streaming);
        if quorum[at] {
            match self.keys.standby {
                Some(standby) if !streams(&standby, &self.processes) => {
                    let since = *self.standby_lost.get_or_insert(now);
                    if now - since >= STANDBY_PATIENCE {
                        self.keys.standby = None;
                    }
                }
                Some(_) => self.standby_lost = None,
                None => {
                    self.standby_lost = None;
                    self.keys.standby =
                        running.iter().map(|(id, _)| *id).find(|id| streams(id, &self.processes));
                }
            }
            self.keys.sync_leader = Some(leader);
        }
        let alone = self.plant == Some(Plant::AcksAlone);
        let strict = self.mode == Mode::Strict && self.plant != Some(Plant::AcksUnprotected);
        let in_step = |standby: MemberId| streams(&standby, &self.processes);
        let commits = alone || self.keys.standby.map_or(!strict, in_step);
        let held = self.plant == Some(Plant::HoldsOn) && !self.commits && self.acknowledged > 0;
        let commits = commits && !(strict && held);
        self.commits = commits;
        if strict && !commits {
            // Clients wait, and write nothing more.
            return;
        }
        let Some(volume) = hosts[at].volumes.get_mut(&leader) else { return };
        volume.position += 1;
        let position = volume.position;
        for (id, on) in running {
            if streams(id, &self.processes)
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
                self.broken = Some(format!("row {position} is acknowledged and on one disk only"));
            }
        }
    }
}

/// A leader has every acknowledged row.
fn may_lead(member: MemberId, position: u64, acknowledged: u64) -> Result<(), String> {
    match position < acknowledged {
        true => Err(format!("member {member} leads with {position} of {acknowledged} acknowledged writes")),
        false => Ok(()),
    }
}

fn joins(container: &Container) -> bool {
    container.made_of.rendered.files.iter().any(|file| file.content.contains("method: never"))
}
