//! A model of Redis with `mode: replicated`: asynchronous replication streams with offsets, the start script's choice of a
//! role, and the `FAILOVER` handover. It checks that there is at most one master, and that only a failover or a power cut
//! loses acknowledged rows, and no more than it explains.
//!
//! Before a growth, the only server has `mode: single` and starts as the master.

mod calls;
mod fence;
mod process;
mod rows;
mod script;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use muster_model::ids::MemberId;

use self::process::{Disk, HandOver, Process, Role};
use self::rows::{Content, Row, Rows};
use super::{Moment, REPLICATED, file, runs};
use crate::plant::Plant;
use crate::world::TICK;

/// The duration of a full resynchronization.
const COPY: u64 = 1_500;
/// A replica that has been silent for longer does not count for `min-replicas-to-write`.
const LAG_MAX: u64 = 5_000;
/// The milliseconds of writes that a power cut may take from the append-only file.
const UNSYNCED: u64 = 1_000;
/// The interval of the heartbeats that the agent writes to a master.
const BEAT: u64 = 2_000;
/// How long an operator's confirmation about a host is valid.
const CONFIRMATION_TTL: u64 = 60_000;

#[derive(Debug, Default)]
pub struct Replicated {
    plant: Option<Plant>,
    rows: Rows,
    disks: BTreeMap<MemberId, Disk>,
    processes: BTreeMap<MemberId, Process>,
    streams: u64,
    min_replicas: usize,
    /// The newest acknowledged row that must survive, and the master that acknowledged it.
    newest: Option<Row>,
    last: Option<MemberId>,
    /// The first master that was written for each term.
    terms: BTreeMap<u64, MemberId>,
    /// When an operator last confirmed that a host is off, or that its data may be lost.
    confirmations: BTreeMap<usize, u64>,
    /// The last master, if it has been fenced since it last served other hosts.
    fenced: Option<MemberId>,
    violation: Option<String>,
}

impl Replicated {
    pub fn new(plant: Option<Plant>) -> Self {
        Self { plant, ..Self::default() }
    }

    /// Advances the model by one tick, and returns any broken invariant.
    pub fn tick(&mut self, moment: &mut Moment<'_>) -> Result<(), String> {
        let running = runs(moment.hosts, REPLICATED, moment.now);
        if running.is_empty() && self.disks.is_empty() {
            return Ok(());
        }
        let has_data = |id: &MemberId| {
            moment.hosts.iter().any(|host| host.volumes.get(id).is_some_and(|volume| volume.data))
        };
        self.disks.retain(|id, _| has_data(id));
        self.end(moment, &running);
        for (member, at) in &running {
            if !self.processes.contains_key(member) {
                self.start(moment, *member, *at);
            }
        }
        self.processes.values_mut().for_each(|process| process.run_scripts(moment.now));
        self.settle(moment);
        self.copy(moment);
        self.hand_over(moment);
        self.watch_fences(moment)?;
        self.write(moment)?;
        self.violation.take().map_or(Ok(()), Err)
    }

    /// Removes the processes that have ended. A power cut discards their unsynced rows.
    fn end(&mut self, moment: &mut Moment<'_>, running: &[(MemberId, usize)]) {
        let has_ended = |id: &MemberId, process: &Process| {
            let runs = running.iter().any(|(member, at)| member == id && *at == process.host);
            !runs || process.stopping || moment.hosts[process.host].cuts != process.cuts
        };
        let stopping: Vec<MemberId> =
            self.processes.iter().filter(|(id, p)| has_ended(id, p)).map(|(id, _)| *id).collect();
        for member in stopping {
            let Some(process) = self.processes.remove(&member) else { continue };
            let Some(disk) = self.disks.get_mut(&member) else { continue };
            if moment.hosts[process.host].cuts == process.cuts {
                continue;
            }
            disk.cuts.push(moment.now);
            for _ in 0..moment.rng.below(3) {
                let unsynced =
                    |row: &Row| self.rows.at(*row) + UNSYNCED > moment.now && disk.synced != Some(*row);
                let Some(row) = disk.head.filter(unsynced) else { break };
                disk.head = self.rows.before(row);
            }
        }
    }

    fn start(&mut self, moment: &mut Moment<'_>, member: MemberId, at: usize) {
        let host = &mut moment.hosts[at];
        let address = host.containers.get(&member).and_then(|c| c.seen.addresses.values().next().copied());
        let Some(address) = address else { return };
        let config = file(host, member, "/muster/redis.conf");
        let mut created_from = host.containers[&member].created_from.rendered.files.iter();
        let is_single = !created_from.any(|file| file.content.contains("\nreplicaof "));
        let has_scripts = config.contains("\ninclude /muster/parameters.conf");
        let least = config.lines().find_map(|line| line.strip_prefix("min-replicas-to-write "));
        self.min_replicas = least.filter(|_| !is_single).and_then(|count| count.parse().ok()).unwrap_or(0);
        host.volumes.entry(member).or_default().data = true;
        self.disks.entry(member).or_default();
        self.streams += 1;
        let mut process = Process { has_scripts, ..Process::new(at, address, host.cuts, self.streams) };
        if is_single || self.plant == Some(Plant::StartsFree) {
            process.lead(self.streams, false);
        }
        self.processes.insert(member, process);
    }

    /// The start script, `replica.sh`: queries the peers, and takes the chosen role one tick later.
    fn settle(&mut self, moment: &Moment<'_>) {
        let settling = |p: &Process| p.settles && p.role == Role::Follows(Ipv4Addr::LOCALHOST);
        let members: Vec<MemberId> =
            self.processes.iter().filter(|(_, p)| settling(p)).map(|(id, _)| *id).collect();
        for member in members {
            let seen = self.choose_role(moment, member);
            let Some(process) = self.processes.get_mut(&member) else { continue };
            match std::mem::replace(&mut process.resolved, seen) {
                Some(Role::Master) => {
                    self.streams += 1;
                    process.lead(self.streams, false);
                }
                Some(Role::Follows(master)) => process.follow(master),
                None => {}
            }
        }
    }

    fn choose_role(&self, moment: &Moment<'_>, member: MemberId) -> Option<Role> {
        let (epoch, leads) = self.rows.term(self.disks.get(&member)?.head)?;
        let own = self.processes.get(&member)?;
        let peers = file(&moment.hosts[own.host], member, "/muster/peers");
        let (mut silent, mut other, mut lead) = (peers.is_empty(), false, None);
        for line in peers.lines() {
            let address: Ipv4Addr = line.parse().ok()?;
            let Some((peer, process)) = self.at(moment, own.host, address).filter(|(_, p)| !p.busy) else {
                silent = true;
                continue;
            };
            let response = self.rows.term(self.disks[&peer].head).map_or(0, |(epoch, _)| epoch);
            other |= response > epoch;
            silent |= process.hand_over.is_some();
            match process.role {
                Role::Master if response < epoch => other = true,
                Role::Master => lead = Some(address),
                Role::Follows(whom) => other |= whom != Ipv4Addr::LOCALHOST && whom != own.at,
            }
        }
        match lead {
            Some(address) => Some(Role::Follows(address)),
            None => (leads == member && !silent && !other).then_some(Role::Master),
        }
    }

    /// The server that a host reaches at an address.
    fn at(&self, moment: &Moment<'_>, from: usize, address: Ipv4Addr) -> Option<(MemberId, &Process)> {
        let near = |p: &Process| p.at == address && moment.links(from, p.host, REPLICATED);
        self.processes.iter().find(|(_, process)| near(process)).map(|(id, process)| (*id, process))
    }

    /// Replicates with a lag of one tick. A stream that cannot be continued needs a full resynchronization.
    fn copy(&mut self, moment: &Moment<'_>) {
        let now = moment.now;
        let members: Vec<MemberId> = self.processes.keys().copied().collect();
        for member in members {
            let Role::Follows(address) = self.processes[&member].role else { continue };
            let own = &self.processes[&member];
            let master = self.at(moment, own.host, address).filter(|(id, _)| *id != member);
            // A connected replica can itself be a source.
            let source = master.map(|(id, p)| {
                let continues = p.can_continue(own.stream, own.offset) && own.offset > 1;
                (self.disks[&id].head, p.offset, p.stream, p.leads() || p.linked(now), continues)
            });
            let Some(process) = self.processes.get_mut(&member) else { continue };
            let Some((head, offset, stream, _, continues)) = source.filter(|source| source.3) else {
                (process.link, process.in_transit) = (None, None);
                continue;
            };
            let until = *process.link.get_or_insert(if continues { now } else { now + COPY });
            if until > now {
                continue;
            }
            let disk = self.disks.entry(member).or_default();
            let first = process.in_transit.is_none();
            // A partial resynchronization delivers nothing in its first tick.
            let came =
                process.in_transit.replace((head, offset)).or_else(|| (!continues).then_some((head, offset)));
            if let Some((row, offset)) = came {
                (disk.head, process.offset, disk.in_sync_at) = (row, offset, now);
            }
            if first {
                (process.stream, process.earlier) = (stream, None);
            }
            process.heard = now;
        }
    }

    /// `FAILOVER`: the master blocks writes until the target has caught up, and then follows it.
    fn hand_over(&mut self, moment: &mut Moment<'_>) {
        let now = moment.now;
        let members: Vec<MemberId> = self.processes.keys().copied().collect();
        for member in members {
            let (host, own) = (self.processes[&member].host, self.processes[&member].at);
            let (offset, stream) = (self.processes[&member].offset, self.processes[&member].stream);
            match self.processes[&member].hand_over {
                None => {}
                Some(HandOver::Waits { to, until }) => {
                    let early = self.plant == Some(Plant::HandsOverEarly);
                    let has_all = self.processes.get(&to).filter(|p| {
                        let complete = p.offset == offset || early;
                        complete
                            && p.role == Role::Follows(own)
                            && p.linked(now)
                            && moment.links(host, p.host, REPLICATED)
                    });
                    let address = has_all.map(|p| p.at);
                    let Some(process) = self.processes.get_mut(&member) else { continue };
                    if let Some(address) = address {
                        process.follow(address);
                        process.hand_over = Some(HandOver::Asks { to });
                    } else if until <= now {
                        process.hand_over = None;
                        self.reclaim_term(member, now);
                    }
                }
                Some(HandOver::Asks { to }) => {
                    let Some(successor) =
                        self.processes.get(&to).filter(|p| moment.links(host, p.host, REPLICATED))
                    else {
                        continue;
                    };
                    // Only a replica of the same stream takes over. Otherwise the old master resumes.
                    let takes = successor.stream == stream && successor.role == Role::Follows(own);
                    self.streams += 1;
                    let next = self.streams;
                    if takes && let Some(successor) = self.processes.get_mut(&to) {
                        successor.lead(next, true);
                    }
                    let Some(process) = self.processes.get_mut(&member) else { continue };
                    process.hand_over = None;
                    if !takes {
                        process.lead(next, true);
                        self.reclaim_term(member, now);
                    }
                }
            }
        }
    }

    /// Whether it acknowledges a write now.
    fn takes_writes(&self, member: MemberId, now: u64) -> bool {
        let Some(process) = self.processes.get(&member).filter(|p| p.leads() && !p.holds()) else {
            return false;
        };
        let good =
            |p: &&Process| p.role == Role::Follows(process.at) && p.linked(now) && now - p.heard <= LAG_MAX;
        self.processes.values().filter(good).count() >= self.min_replicas
    }

    /// Each writable master acknowledges one row.
    fn write(&mut self, moment: &Moment<'_>) -> Result<(), String> {
        let now = moment.now;
        let masters: Vec<MemberId> =
            self.processes.iter().filter(|(_, p)| p.leads() && !p.superseded).map(|(id, _)| *id).collect();
        let unknown = |id: &&MemberId| !self.is_confirmed_off(self.processes[*id].host, now);
        if masters.iter().filter(unknown).count() > 1 {
            return Err(format!("members {masters:?} are masters at the same time"));
        }
        for member in masters {
            let process = &self.processes[&member];
            if !self.takes_writes(member, now)
                || process.busy
                || moment.hosts[process.host].cuts_off(REPLICATED, now)
            {
                continue;
            }
            let head = self.disks[&member].head;
            if let Some(planned) = self.processes.get_mut(&member).and_then(|p| p.promotion.take()) {
                self.check_loss(moment, member, planned)?;
            } else if let Some(newest) = self.newest.filter(|newest| !self.rows.contains(head, *newest)) {
                let (has, of) = (head.map_or(0, |row| self.rows.number(row)), self.rows.number(newest));
                return Err(format!("member {member} takes writes with {has} rows, {of} were acknowledged"));
            }
            let content = if now.is_multiple_of(BEAT) { Content::Beat } else { Content::Value };
            let row = self.rows.write(head, now, content);
            self.put(member, row);
            (self.newest, self.last) = (Some(row), Some(member));
        }
        Ok(())
    }

    fn put(&mut self, member: MemberId, row: Row) {
        self.disks.entry(member).or_default().head = Some(row);
        if let Some(process) = self.processes.get_mut(&member) {
            process.offset += 1;
        }
    }

    fn is_confirmed_off(&self, host: usize, now: u64) -> bool {
        self.confirmations.get(&host).is_some_and(|at| now - at <= CONFIRMATION_TTL)
    }

    /// Checks the rows that a new master lacks, and accepts their loss. A handover may lose nothing, and a restart only what
    /// a power cut took. A failover may lose only rows that neither this nor another reachable member had received.
    fn check_loss(&mut self, moment: &Moment<'_>, member: MemberId, planned: bool) -> Result<(), String> {
        let now = moment.now;
        let disk = &self.disks[&member];
        let lost = self.rows.lacking(disk.head, self.newest);
        let torn = |row: &Row| self.is_torn(member, self.rows.at(*row));
        if disk.head.is_none() && !lost.iter().all(torn) {
            return Err(format!("member {member} leads and is empty"));
        }
        self.check_fenced_loss(member, &lost)?;
        for row in lost {
            let (at, number) = (self.rows.at(row), self.rows.number(row));
            let torn = |id: MemberId| self.is_torn(id, at);
            if planned {
                return Err(format!("member {member} was handed the role without acknowledged row {number}"));
            }
            if self.last == Some(member) {
                if !torn(member) {
                    return Err(format!("member {member} leads again without acknowledged row {number}"));
                }
                continue;
            }
            if at + 2 * TICK < disk.in_sync_at && !torn(member) && !self.last.is_some_and(torn) {
                return Err(format!("member {member} leads without row {number}, which it had received"));
            }
            let better = self.processes.iter().find(|(other, process)| {
                let readable = moment.hosts[process.host].engine(now)
                    && moment.links(self.processes[&member].host, process.host, REPLICATED)
                    && self.fenced != Some(**other)
                    && !self.is_confirmed_off(process.host, now);
                let has = self.rows.contains(self.disks[*other].head, row);
                readable && has && (Some(**other) == self.last || !self.looks_alike(member, **other))
            });
            if let Some((other, _)) = better {
                return Err(format!("member {member} leads without row {number}, which member {other} has"));
            }
        }
        (self.newest, self.fenced) = (disk.head, None);
        Ok(())
    }

    /// Whether the core cannot tell that `other` is ahead of the new master: it has as many heartbeats, and its offset was
    /// reset by a restart or belongs to another stream.
    fn looks_alike(&self, member: MemberId, other: MemberId) -> bool {
        let beats = |member: MemberId| self.rows.beats(self.disks[&member].head);
        let place = &self.processes[&other];
        let own = self.processes[&member].earlier;
        let apart = own.is_some_and(|(stream, offset)| offset > 1 && stream != place.stream);
        beats(member) == beats(other) && (place.offset <= 1 || apart)
    }

    /// Whether a power cut of this member may have lost a row written at that time. Its replicas then lose the row too.
    fn is_torn(&self, member: MemberId, at: u64) -> bool {
        let cuts = self.disks.get(&member).map(|disk| disk.cuts.as_slice()).unwrap_or_default();
        cuts.iter().any(|cut| at <= *cut && *cut <= at + UNSYNCED + TICK)
    }

    /// Records an operator's confirmation that this host is off, or that its data may be lost.
    pub fn confirm_off(&mut self, host: usize, now: u64) {
        self.confirmations.insert(host, now);
    }

    /// A clean shutdown, before which connected replicas catch up.
    pub fn stop(&mut self, member: MemberId, now: u64) {
        let Some(process) = self.processes.get_mut(&member) else { return };
        process.stopping = true;
        let (at, offset) = (process.at, process.offset);
        let head = self.disks[&member].head;
        for (other, process) in &mut self.processes {
            if process.role == Role::Follows(at) && process.linked(now) && process.in_transit.is_some() {
                process.in_transit = Some((head, offset));
                process.offset = offset;
                if let Some(disk) = self.disks.get_mut(other) {
                    disk.head = head;
                }
            }
        }
    }

    /// Whether the member is at either end of a working replication link.
    pub fn is_redundant(&self, member: MemberId) -> bool {
        let Some(process) = self.processes.get(&member) else { return false };
        let follows =
            |of: &Process, whom: &Process| of.role == Role::Follows(whom.at) && of.in_transit.is_some();
        match process.role {
            Role::Master => self.processes.values().any(|other| follows(other, process)),
            Role::Follows(_) => self.processes.values().any(|other| other.leads() && follows(process, other)),
        }
    }

    /// Destroys a stopped member's data. Returns false before its first term, when it is indistinguishable from a new one.
    pub fn empty(&mut self, member: MemberId) -> bool {
        if self.rows.term(self.disks.get(&member).and_then(|disk| disk.head)).is_none() {
            return false;
        }
        let cuts = self.disks.remove(&member).map(|disk| disk.cuts).unwrap_or_default();
        self.disks.insert(member, Disk { cuts, ..Disk::default() });
        self.processes.remove(&member);
        true
    }

    /// Whether the member is a connected replica, or a master that is writable or handing over.
    pub fn ready(&self, member: MemberId, now: u64) -> bool {
        let Some(process) = self.processes.get(&member) else { return false };
        if process.leads() { self.takes_writes(member, now) || process.holds() } else { process.linked(now) }
    }

    /// Whether it is the primary, and refuses writes only because `min_replicas` is not met.
    pub fn awaits_replicas(&self, member: MemberId, now: u64) -> bool {
        self.processes.get(&member).is_some_and(Process::leads) && !self.ready(member, now)
    }

    /// Why the service has not converged, if it has not.
    pub fn missing(&self) -> Option<String> {
        let masters: Vec<&Process> = self.processes.values().filter(|process| process.leads()).collect();
        let [master] = masters.as_slice() else {
            return (!self.processes.is_empty())
                .then(|| format!("{REPLICATED}: {} masters instead of one", masters.len()));
        };
        let astray = |p: &&Process| !p.leads() && p.role != Role::Follows(master.at);
        let astray = self.processes.values().find(astray);
        astray.map(|process| format!("{REPLICATED}: the server at {} follows another one", process.at))
    }
}
