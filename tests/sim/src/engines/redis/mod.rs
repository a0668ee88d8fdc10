//! A model of a Redis cluster, or of a single server: node tables, gossip, failure detection, elections and asynchronous
//! replication. It checks that only a failover loses acknowledged writes, and no more than the replica's lag explains.

mod calls;
mod cluster;
mod node;
mod tool;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use muster_model::ids::MemberId;

use self::node::{ALL, Id, KEYS, Node, Process, has, slot_of};
use super::{Moment, REDIS, file, runs};
use crate::host::FakeHost;
use crate::plant::Plant;

/// The duration of a full resynchronization.
const COPY: u64 = 1_500;
/// The ticks for which two masters may acknowledge one key while a new claim propagates.
const BOTH_MAX: u32 = 2;

/// One cluster, or one server.
#[derive(Debug, Default)]
pub struct Redis {
    plant: Option<Plant>,
    nodes: BTreeMap<MemberId, Node>,
    processes: BTreeMap<MemberId, Process>,
    made: u32,
    timeout: u64,
    alone: bool,
    /// The newest acknowledged value of each key, and its time.
    acknowledged: [(u64, u64); ALL],
    /// When each key was migrated to another master, whose replicas get it one tick later.
    arrived: [u64; ALL],
    both: [u32; KEYS],
    lost: Option<String>,
}

/// The value of a directive in `redis.conf`.
fn setting<'a>(config: &'a str, word: &str) -> Option<&'a str> {
    config.lines().find_map(|line| line.strip_prefix(word)).map(str::trim)
}

fn address(host: &FakeHost, member: MemberId) -> Option<Ipv4Addr> {
    host.containers.get(&member)?.seen.addresses.values().next().copied()
}

/// Whether some host refuses this member's address.
pub(super) fn is_fenced(hosts: &[FakeHost], member: MemberId) -> bool {
    let Some(at) = hosts.iter().find_map(|host| address(host, member)) else { return false };
    hosts.iter().filter_map(|host| host.agent.plan()).any(|plan| plan.network.shut_out.contains(&at))
}

impl Redis {
    pub fn new(plant: Option<Plant>) -> Self {
        Self { plant, ..Self::default() }
    }

    /// Advances the model by one tick, and returns any broken invariant.
    pub fn tick(&mut self, moment: &mut Moment<'_>) -> Result<(), String> {
        let running = runs(moment.hosts, REDIS, moment.now);
        if running.is_empty() && self.nodes.is_empty() {
            return Ok(());
        }
        let has_data = |id: &MemberId| {
            moment.hosts.iter().any(|host| host.volumes.get(id).is_some_and(|volume| volume.data))
        };
        self.nodes.retain(|id, _| has_data(id));
        self.processes.retain(|id, process| {
            running.iter().any(|(member, at)| member == id && *at == process.host && !process.stopping)
        });
        for (member, at) in &running {
            if !self.processes.contains_key(member) {
                self.start(moment, *member, *at);
            }
        }
        self.release_held(moment);
        let seen = self.seen(moment);
        self.detect_failures(&seen, moment.now);
        self.gossip(&seen, moment.now);
        self.copy(&seen, moment);
        self.elect(&seen, moment);
        self.update_state(moment.now);
        self.write(moment)?;
        self.lost.take().map_or(Ok(()), Err)
    }

    /// Starts a process from its data, or as a new node.
    fn start(&mut self, moment: &mut Moment<'_>, member: MemberId, at: usize) {
        let Some(address) = address(&moment.hosts[at], member) else { return };
        let config = file(&moment.hosts[at], member, "/muster/redis.conf");
        self.alone = setting(config, "cluster-enabled").is_none();
        self.timeout =
            setting(config, "cluster-node-timeout").and_then(|ms| ms.parse().ok()).unwrap_or(5_000);
        moment.hosts[at].volumes.entry(member).or_default().data = true;
        let made = &mut self.made;
        let node = self.nodes.entry(member).or_insert_with(|| {
            *made += 1;
            Node::new(Id(*made), address)
        });
        node.own_mut().at = address;
        let emptied = node.leads() && !node.has_log;
        let held = emptied || self.is_forgotten(moment, member, at);
        let node = self.nodes.get_mut(&member).expect("it was just made");
        if !held {
            node.has_log = true;
        }
        let process = Process {
            host: at,
            at: address,
            held,
            silent: BTreeMap::new(),
            failed: BTreeMap::new(),
            banned: BTreeMap::new(),
            link: None,
            in_transit: node.data,
            // A link that was never up counts as down since time zero, which bars the replica from elections.
            heard: 0,
            since: moment.now,
            quiet_until: 0,
            ok_since: None,
            superseded: None,
            stopping: false,
        };
        self.processes.insert(member, process);
    }

    /// Starts the servers that the start script holds back. An emptied master waits until another node owns its hash slots,
    /// and a forgotten master keeps waiting.
    fn release_held(&mut self, moment: &Moment<'_>) {
        let held = self.processes.iter().filter(|(_, process)| process.held);
        let held: Vec<(MemberId, usize)> = held.map(|(id, process)| (*id, process.host)).collect();
        for (member, host) in held {
            let goes = self.nodes[&member].has_log || self.is_led_by_another(moment, member, host);
            if goes && !self.is_forgotten(moment, member, host) {
                self.processes.entry(member).and_modify(|process| process.held = false);
                self.nodes.entry(member).and_modify(|node| node.has_log = true);
            }
        }
    }

    /// The peers that reply to the start script.
    fn asked<'a>(
        &'a self,
        moment: &'a Moment<'_>,
        member: MemberId,
        host: usize,
    ) -> impl Iterator<Item = &'a Node> {
        let peers = file(&moment.hosts[host], member, "/muster/peers");
        let answers = move |process: &Process| {
            let asked = peers.lines().any(|line| line.parse() == Ok(process.at));
            asked && !process.held && moment.links(host, process.host, REDIS)
        };
        let others =
            self.processes.iter().filter(move |(other, process)| **other != member && answers(process));
        others.map(|(other, _)| &self.nodes[other])
    }

    fn is_led_by_another(&self, moment: &Moment<'_>, member: MemberId, host: usize) -> bool {
        let own = &self.nodes[&member];
        self.asked(moment, member, host).any(|other| knows_later_claim(other, own))
    }

    /// Whether the member considers itself a master, although a peer has forgotten it and knows its successor. The first
    /// peer that knows either of them decides.
    fn is_forgotten(&self, moment: &Moment<'_>, member: MemberId, host: usize) -> bool {
        let own = &self.nodes[&member];
        let mut asked = self.asked(moment, member, host);
        let told = asked.find(|other| other.table.contains_key(&own.id) || knows_later_claim(other, own));
        own.leads() && told.is_some_and(|other| !other.table.contains_key(&own.id))
    }

    /// Each node that considers itself the master of a key acknowledges one write to it.
    fn write(&mut self, moment: &mut Moment<'_>) -> Result<(), String> {
        let now = moment.now;
        for key in 0..KEYS {
            let mut owners = Vec::new();
            for (member, process) in self.processes.iter().filter(|(_, process)| process.ok_since.is_some()) {
                let node = &self.nodes[member];
                // What its own host's clients write is lost, so the documented bound applies.
                if let Some(since) = process.superseded.filter(|_| node.leads()) {
                    if now - since > self.timeout * 3 / 2 {
                        return Err(format!("fenced member {member} takes writes for {} ms", now - since));
                    }
                } else if self.alone || (node.leads() && has(&node.own().slots, slot_of(key))) {
                    owners.push((*member, process.host));
                }
            }
            self.both[key] = if owners.len() > 1 { self.both[key] + 1 } else { 0 };
            if self.both[key] > BOTH_MAX {
                return Err(format!("members {owners:?} acknowledge writes of one hash slot"));
            }
            for (member, _) in owners {
                self.write_once(member, key + KEYS, moment)?;
                let Some(node) = self.nodes.get_mut(&member) else { continue };
                let value = node.data[key] + 1;
                let (newest, _) = self.acknowledged[key];
                if value <= newest {
                    let slot = slot_of(key);
                    return Err(format!(
                        "member {member} serves hash slot {slot} with {} of {newest} acknowledged writes",
                        node.data[key]
                    ));
                }
                node.data[key] = value;
                self.acknowledged[key] = (value, now);
            }
        }
        Ok(())
    }

    /// Writes a write-once key if it is absent. After a failover during a migration, clients may not find the key, and some
    /// write it again.
    fn write_once(&mut self, member: MemberId, key: usize, moment: &mut Moment<'_>) -> Result<(), String> {
        let slot = slot_of(key);
        let newest = self.acknowledged[key].0;
        let node = &self.nodes[&member];
        if node.data[key] > 0 || node.open.contains_key(&slot) {
            return Ok(());
        }
        if newest > 0 && !self.nodes.values().any(|node| node.open.contains_key(&slot)) {
            return Err(format!(
                "member {member} serves hash slot {slot} without a key that was acknowledged"
            ));
        }
        if newest == 0 || moment.rng.chance(100) {
            self.acknowledged[key] = (newest + 1, moment.now);
            self.nodes.entry(member).and_modify(|node| node.data[key] = newest + 1);
        }
        Ok(())
    }

    /// A clean shutdown, before which connected replicas catch up.
    pub fn stop(&mut self, member: MemberId) {
        let Some(process) = self.processes.get_mut(&member) else { return };
        process.stopping = true;
        let Some(node) = self.nodes.get(&member) else { return };
        let (id, data) = (node.id, node.data);
        for (other, process) in &mut self.processes {
            let Some(node) = self.nodes.get_mut(other) else { continue };
            if node.own().master == Some(id) && process.link.is_some_and(|until| until <= process.heard) {
                node.data = data;
                process.in_transit = data;
            }
        }
    }

    /// Whether the member owns no hash slots, or has a replica in sync.
    pub fn is_redundant(&self, member: MemberId) -> bool {
        let Some(node) = self.nodes.get(&member) else { return false };
        let copies = self.processes.iter().any(|(other, process)| {
            *other != member
                && self.nodes[other].own().master == Some(node.id)
                && process.link.is_some_and(|until| until <= process.heard)
                && process.ok_since.is_some()
        });
        self.processes.contains_key(&member) && !self.alone && (!node.leads() || copies)
    }

    /// Whether the member is a replica whose master has lost its data.
    pub fn is_last_copy(&self, member: MemberId) -> bool {
        let master = self.nodes.get(&member).and_then(|node| node.own().master);
        let has_it = |id| self.nodes.values().any(|node| node.id == id && node.has_log);
        master.is_some_and(|id| !has_it(id))
    }

    /// Empties the data of a member and leaves its identity.
    pub fn empty(&mut self, member: MemberId) {
        if let Some(node) = self.nodes.get_mut(&member) {
            node.has_log = false;
            node.data = [0; ALL];
        }
        self.processes.remove(&member);
    }

    /// Whether the member is a connected replica, or a master that serves.
    pub fn ready(&self, member: MemberId) -> bool {
        let (Some(node), Some(process)) = (self.nodes.get(&member), self.processes.get(&member)) else {
            return false;
        };
        let linked = node.own().master.is_some() && process.link.is_some_and(|until| until <= process.heard);
        if node.own().master.is_some() {
            linked
        } else {
            process.ok_since.is_some() && (self.alone || node.leads())
        }
    }

    /// Why the cluster has not converged, if it has not.
    pub fn missing(&self) -> Option<String> {
        let mut ids: Vec<Id> = self.processes.keys().map(|member| self.nodes[member].id).collect();
        ids.sort_unstable();
        for member in self.processes.keys().filter(|_| !self.alone) {
            let node = &self.nodes[member];
            if !node.table.keys().eq(ids.iter()) {
                return Some(format!("redis: member {member} knows other nodes than there are"));
            }
            if node.own().master.is_none() && node.own().slots.is_empty() {
                return Some(format!("redis: member {member} has neither hash slots nor a master"));
            }
            if let Some(slot) = node.open.keys().next() {
                return Some(format!("redis: hash slot {slot} stays on its way at member {member}"));
            }
            let old = |key: &usize| {
                node.leads()
                    && has(&node.own().slots, slot_of(*key))
                    && node.data[*key] < self.acknowledged[*key].0
            };
            if let Some(key) = (KEYS..ALL).find(old) {
                return Some(format!(
                    "redis: member {member} has an old value in hash slot {}",
                    slot_of(key)
                ));
            }
        }
        None
    }
}

/// Whether `node` knows a newer claim to the hash slots of `own`.
fn knows_later_claim(node: &Node, own: &Node) -> bool {
    let claim = own.own();
    let Some((first, _)) = claim.slots.first() else { return false };
    node.table.iter().any(|(id, row)| *id != own.id && row.epoch > claim.epoch && has(&row.slots, *first))
}
