//! A model of NATS with JetStream. One Raft group stands for both the meta group and a stream with a copy on every server.
//! It checks that a leader has every acknowledged message, and that no planned stop breaks the quorum. Writes are not
//! synced, so a power cut loses a server's last messages.

mod calls;
mod log;

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::MemberId;

use self::log::{Entry, Log};
use super::{Moment, NATS, file, runs};
use crate::host::FakeHost;
use crate::plant::Plant;

/// The range of the election timeout.
const ELECTION: (u64, u64) = (4_000, 9_000);
/// The range of the time that a follower needs to catch up.
const CATCH_UP: (u64, u64) = (500, 3_000);
/// The longest time that a write stays in the page cache.
const UNSYNCED: u64 = 30_000;

/// One running server.
#[derive(Debug, Clone)]
struct Process {
    host: usize,
    cuts: u32,
    /// The number of servers in its configuration, including itself.
    routes: usize,
    /// When it has caught up with the leader. `None` without a leader.
    current_at: Option<u64>,
    /// A clean shutdown was requested.
    stopping: bool,
}

#[derive(Debug, Default)]
pub struct Nats {
    plant: Option<Plant>,
    log: Log,
    /// Each server's last message. Every server in this map counts toward the quorum's size.
    disks: BTreeMap<MemberId, Option<Entry>>,
    processes: BTreeMap<MemberId, Process>,
    leader: Option<MemberId>,
    elects_at: Option<u64>,
    term: u64,
    acknowledged: Option<Entry>,
}

impl Nats {
    pub fn new(plant: Option<Plant>) -> Self {
        Self { plant, ..Self::default() }
    }

    /// Advances the model by one tick, and returns any broken invariant.
    pub fn tick(&mut self, moment: &mut Moment<'_>) -> Result<(), String> {
        let running = runs(moment.hosts, NATS, moment.now);
        if running.is_empty() && self.disks.is_empty() {
            return Ok(());
        }
        self.check_stops(moment)?;
        self.end(moment, &running);
        for (member, at) in &running {
            if !self.processes.contains_key(member) {
                self.start(moment, *member, *at);
            }
        }
        self.elect(moment)?;
        self.follow(moment);
        self.write(moment);
        Ok(())
    }

    /// Removes the processes that have ended. A power cut discards their unsynced messages.
    fn end(&mut self, moment: &mut Moment<'_>, running: &[(MemberId, usize)]) {
        let has_ended = |id: &MemberId, process: &Process| {
            !running.contains(&(*id, process.host))
                || process.stopping
                || moment.hosts[process.host].cuts != process.cuts
        };
        let stopping: Vec<MemberId> =
            self.processes.iter().filter(|(id, p)| has_ended(id, p)).map(|(id, _)| *id).collect();
        for member in stopping {
            let Some(process) = self.processes.remove(&member) else { continue };
            if process.stopping && self.leader == Some(member) {
                // A leader steps down before a clean shutdown.
                (self.leader, self.elects_at) = (None, Some(moment.now));
            }
            if moment.hosts[process.host].cuts != process.cuts {
                let since = moment.now.saturating_sub(moment.rng.below(UNSYNCED));
                self.forget(member, since);
            }
        }
    }

    /// Discards a server's messages from `since` on. Acknowledged messages that thereby lose their majority may be lost.
    fn forget(&mut self, member: MemberId, since: u64) {
        let held = |nats: &Self| nats.acknowledged.is_some_and(|entry| nats.is_held(entry));
        let before = held(self);
        let mut head = self.disks.get(&member).copied().flatten();
        while let Some(entry) = head.filter(|entry| self.log.at(*entry) >= since) {
            head = self.log.before(entry);
        }
        if let Some(disk) = self.disks.get_mut(&member) {
            *disk = head;
        }
        while before && self.acknowledged.is_some() && !held(self) {
            self.acknowledged = self.acknowledged.and_then(|entry| self.log.before(entry));
        }
    }

    /// Whether a majority has a message on its disks.
    fn is_held(&self, entry: Entry) -> bool {
        self.disks.values().filter(|head| self.log.contains(**head, entry)).count() >= self.majority()
    }

    fn start(&mut self, moment: &mut Moment<'_>, member: MemberId, at: usize) {
        let host = &mut moment.hosts[at];
        let config = file(host, member, "/muster/nats.conf");
        let routes = config.matches("nats://route:").count().max(1);
        host.volumes.entry(member).or_default().data = true;
        self.disks.entry(member).or_default();
        let process = Process { host: at, cuts: host.cuts, routes, current_at: None, stopping: false };
        self.processes.insert(member, process);
    }

    /// More than half of the servers that ever ran, or of the configured ones if those are more.
    fn majority(&self) -> usize {
        let named = self.processes.values().map(|process| process.routes).max().unwrap_or(1);
        named.max(self.disks.len()) / 2 + 1
    }

    /// The servers that a member reaches, including itself.
    fn near(&self, moment: &Moment<'_>, member: MemberId) -> BTreeSet<MemberId> {
        let Some(me) = self.processes.get(&member) else { return BTreeSet::new() };
        let reached = self.processes.iter().filter(|(_, other)| moment.reach(me.host, other.host));
        reached.map(|(id, _)| *id).collect()
    }

    /// After the election timeout, a majority without a leader elects the server with the most recent log.
    fn elect(&mut self, moment: &mut Moment<'_>) -> Result<(), String> {
        let majority = self.majority();
        let stands = |nats: &Self, id: MemberId| nats.near(moment, id).len() >= majority;
        if self.leader.is_some_and(|leader| stands(self, leader)) {
            return Ok(());
        }
        self.leader = None;
        self.processes.values_mut().for_each(|process| process.current_at = None);
        let able: Vec<MemberId> = self.processes.keys().copied().filter(|id| stands(self, *id)).collect();
        if able.is_empty() {
            self.elects_at = None;
            return Ok(());
        }
        let wait =
            if self.term == 0 || majority == 1 { 0 } else { moment.rng.between(ELECTION.0, ELECTION.1) };
        if *self.elects_at.get_or_insert(moment.now + wait) > moment.now {
            return Ok(());
        }
        self.elects_at = None;
        let rank = |id: &MemberId| self.log.rank(self.disks.get(id).copied().flatten());
        let Some(leader) = able.into_iter().max_by_key(rank) else { return Ok(()) };
        let head = self.disks.get(&leader).copied().flatten();
        if let Some(last) = self.acknowledged.filter(|last| !self.log.contains(head, *last)) {
            let (has, lacks) = (self.log.number(head), self.log.number(Some(last)));
            return Err(format!(
                "server {leader} of NATS leads with {has} messages, without acknowledged message {lacks}"
            ));
        }
        (self.leader, self.term) = (Some(leader), self.term + 1);
        Ok(())
    }

    /// Lets reachable followers catch up with the leader.
    fn follow(&mut self, moment: &mut Moment<'_>) {
        let Some(leader) = self.leader else { return };
        let near = self.near(moment, leader);
        let head = self.disks.get(&leader).copied().flatten();
        for (member, process) in &mut self.processes {
            if !near.contains(member) {
                process.current_at = None;
                continue;
            }
            let own = self.disks.get(member).copied().flatten();
            let few = self.log.number(head).saturating_sub(self.log.number(own)) <= 2;
            let wait = match *member == leader || few {
                true => 0,
                false => moment.rng.between(CATCH_UP.0, CATCH_UP.1),
            };
            if *process.current_at.get_or_insert(moment.now + wait) <= moment.now
                && let Some(disk) = self.disks.get_mut(member)
            {
                *disk = head;
            }
        }
    }

    /// Writes one message, which is acknowledged once a majority has it. Some followers get it one tick later.
    fn write(&mut self, moment: &mut Moment<'_>) {
        let Some(leader) = self.leader else { return };
        let head = self.disks.get(&leader).copied().flatten();
        let entry = self.log.write(head, self.term, moment.now);
        for (member, process) in &self.processes {
            let current = process.current_at.is_some_and(|at| at <= moment.now);
            if (*member == leader || current && moment.rng.chance(700))
                && let Some(disk) = self.disks.get_mut(member)
            {
                *disk = Some(entry);
            }
        }
        let early = self.plant == Some(Plant::AcksUnheard);
        let newest = [Some(entry), head].into_iter().flatten().find(|entry| early || self.is_held(*entry));
        self.acknowledged = newest.or(self.acknowledged);
    }

    /// Requests a clean shutdown.
    pub fn stop(&mut self, member: MemberId) {
        if let Some(process) = self.processes.get_mut(&member) {
            process.stopping = true;
        }
    }

    /// Checks that the shutdowns of this tick leave a majority of current servers, if there was one before.
    fn check_stops(&self, moment: &Moment<'_>) -> Result<(), String> {
        let current = self.processes.keys().filter(|id| self.is_current(**id, moment.now));
        let (stopping, left): (Vec<MemberId>, Vec<MemberId>) =
            current.copied().partition(|id| self.processes[id].stopping);
        let need = self.majority();
        match stopping.first() {
            Some(member) if need > 1 && stopping.len() + left.len() >= need && left.len() < need => Err(
                format!("server {member} of NATS was stopped: {} are current, {need} must be", left.len()),
            ),
            _ => Ok(()),
        }
    }

    /// Whether it is the leader, or a follower that has caught up.
    fn is_current(&self, member: MemberId, now: u64) -> bool {
        let process = self.processes.get(&member);
        self.leader.is_some() && process.and_then(|process| process.current_at).is_some_and(|at| at <= now)
    }

    pub fn ready(&self, member: MemberId, now: u64) -> bool {
        self.is_current(member, now)
    }

    /// Why the cluster has not converged, if it has not.
    pub fn missing(&self, hosts: &[FakeHost]) -> Option<String> {
        let last = self.acknowledged?;
        let lacks = self.disks.iter().find(|(id, head)| {
            let here = hosts.iter().any(|host| host.containers.contains_key(id));
            // The last message may still be in transit.
            here && !self.log.before(last).is_none_or(|last| self.log.contains(**head, last))
        });
        lacks.map(|(id, _)| format!("nats: server {id} lacks acknowledged messages"))
    }
}
