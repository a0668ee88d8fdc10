//! The Redis cluster bus: failure detection, gossip, replication and elections.

use std::collections::BTreeSet;

use muster_model::ids::MemberId;

use super::node::{ALL, HASH_SLOTS, Id, KEYS, Ranges, Row, count, has, slot_of};
use super::{COPY, Redis};
use crate::engines::{Moment, REDIS};
use crate::world::TICK;

/// A replica that has been disconnected for this many node timeouts cannot be elected.
const VALID: u64 = 10;
/// The delay between marking a master as failed and its replica's election.
const DELAY: u64 = 500;
/// The ping period, which is added to the replica's validity.
const PING: u64 = 2_000;

/// Pairs of members in which the first gets replies from the second.
pub type Connectivity = BTreeSet<(MemberId, MemberId)>;

impl Redis {
    pub(super) fn member_of(&self, id: Id) -> Option<MemberId> {
        self.processes.keys().copied().find(|member| self.nodes[member].id == id)
    }

    pub(super) fn seen(&self, moment: &Moment<'_>) -> Connectivity {
        let mut seen = Connectivity::new();
        let alive = || self.processes.iter().filter(|(_, process)| !process.held);
        for (one, process) in alive() {
            for (other, theirs) in alive().filter(|(other, _)| *other != one) {
                let row = self.nodes[one].table.get(&self.nodes[other].id);
                if row.is_some_and(|row| row.at == theirs.at)
                    && moment.links(process.host, theirs.host, REDIS)
                {
                    seen.insert((*one, *other));
                }
            }
        }
        seen
    }

    /// Records which nodes are silent, and marks as failed those that a majority of masters suspects.
    pub(super) fn detect_failures(&mut self, seen: &Connectivity, now: u64) {
        let members: Vec<MemberId> = self.processes.keys().copied().collect();
        for member in &members {
            let heard: BTreeSet<Id> =
                seen.iter().filter(|(one, _)| one == member).map(|(_, other)| self.nodes[other].id).collect();
            let Some(process) = self.processes.get_mut(member) else { continue };
            let node = &self.nodes[member];
            process.silent.retain(|id, _| node.table.contains_key(id) && !heard.contains(id));
            for id in node.table.keys().filter(|id| **id != node.id && !heard.contains(id)) {
                process.silent.entry(*id).or_insert(now);
            }
            process.banned.retain(|_, until| *until > now);
        }
        for member in &members {
            let suspects: Vec<Id> = self.processes[member].silent.keys().copied().collect();
            let node = &self.nodes[member];
            let masters: Vec<Id> = node.masters().map(|(id, _)| id).collect();
            let failed_nodes: BTreeSet<Id> = suspects
                .into_iter()
                .filter(|id| self.suspects(*member, *id, now))
                .filter(|id| {
                    let agree = masters.iter().filter(|master| match self.member_of(**master) {
                        Some(other) if other == *member => true,
                        Some(other) => seen.contains(&(*member, other)) && self.suspects(other, *id, now),
                        None => false,
                    });
                    agree.count() > masters.len() / 2
                })
                .collect();
            let Some(process) = self.processes.get_mut(member) else { continue };
            process.failed.retain(|id, _| failed_nodes.contains(id));
            for id in failed_nodes {
                process.failed.entry(id).or_insert(now);
            }
        }
    }

    pub(super) fn suspects(&self, member: MemberId, id: Id, now: u64) -> bool {
        let since = self.processes.get(&member).and_then(|process| process.silent.get(&id));
        since.is_some_and(|since| now - since >= self.timeout)
    }

    /// Exchanges node tables between connected nodes, which meet the nodes that are new to them.
    pub(super) fn gossip(&mut self, seen: &Connectivity, now: u64) {
        for (hears, says) in seen {
            let id = self.nodes[says].id;
            if !self.nodes[hears].table.contains_key(&id) {
                continue;
            }
            // An unknown node gets a reply, but no gossip about others.
            let knows = self.nodes[says].table.contains_key(&self.nodes[hears].id);
            let rows: Vec<(Id, Row)> =
                self.nodes[says].table.iter().map(|(id, row)| (*id, row.clone())).collect();
            for (other, row) in rows.into_iter().filter(|(other, _)| knows || *other == id) {
                let epoch = self.nodes[hears].table.get(&other).map(|row| row.epoch);
                let known = epoch.is_some();
                let banned = self.processes[hears].banned.get(&other).is_some_and(|until| *until > now);
                // A third node's claim to hash slots counts only with a newer epoch.
                let claims =
                    other == id || !row.slots.is_empty() && epoch.is_some_and(|epoch| row.epoch > epoch);
                if known && claims {
                    if let Some(node) = self.nodes.get_mut(hears) {
                        node.learn(other, &row);
                    }
                } else if !known
                    && !banned
                    && let Some(member) = self.member_of(other).filter(|m| seen.contains(&(*says, *m)))
                {
                    self.meet(*hears, member, now);
                }
            }
        }
    }

    /// Adds two nodes to each other's tables.
    pub(super) fn meet(&mut self, one: MemberId, other: MemberId, now: u64) {
        for (who, whom) in [(one, other), (other, one)] {
            let (Some(of), Some(process)) = (self.nodes.get(&whom), self.processes.get_mut(&who)) else {
                continue;
            };
            let (id, row) = (of.id, Row { slots: Ranges::new(), epoch: 0, master: None, ..of.own().clone() });
            if process.banned.get(&id).is_some_and(|until| *until > now) && who == other {
                continue;
            }
            process.banned.remove(&id);
            if let Some(node) = self.nodes.get_mut(&who) {
                node.table.entry(id).or_insert(row);
            }
        }
    }

    /// Replicates each master's data, with a lag of one tick.
    pub(super) fn copy(&mut self, seen: &Connectivity, moment: &Moment<'_>) {
        let members: Vec<MemberId> = self.processes.keys().copied().collect();
        for member in members {
            let Some(id) = self.nodes[&member].own().master else {
                if let Some(process) = self.processes.get_mut(&member) {
                    process.link = None;
                    process.in_transit = self.nodes[&member].data;
                }
                continue;
            };
            let master = self.member_of(id).filter(|master| seen.contains(&(member, *master)));
            let data = master.map(|master| self.nodes[&master].data);
            let (Some(process), Some(node)) = (self.processes.get_mut(&member), self.nodes.get_mut(&member))
            else {
                continue;
            };
            match data {
                None => process.link = None,
                Some(data) => {
                    let until = *process.link.get_or_insert(moment.now + COPY);
                    if until <= moment.now {
                        process.heard = moment.now;
                        node.taken = moment.now;
                    }
                    if until == moment.now || until < moment.now && until + TICK > moment.now {
                        node.data = data;
                    } else if until < moment.now {
                        node.data = process.in_transit;
                    }
                    if until <= moment.now {
                        process.in_transit = data;
                    }
                }
            }
        }
    }

    /// Holds elections for the replicas of failed masters.
    pub(super) fn elect(&mut self, seen: &Connectivity, moment: &Moment<'_>) {
        let mut candidates: Vec<(MemberId, Id)> = Vec::new();
        for (member, process) in self.processes.iter().filter(|(_, process)| !process.held) {
            let node = &self.nodes[member];
            let Some(master) = node.own().master else { continue };
            let failed = process.failed.get(&master).is_some_and(|since| moment.now - since >= DELAY);
            let owns = node.table.get(&master).is_some_and(|row| !row.slots.is_empty());
            let valid = moment.now - process.heard <= self.timeout * VALID + PING;
            if failed && owns && valid && node.has_log && process.quiet_until <= moment.now {
                candidates.push((*member, master));
            }
        }
        // The replica with the most data goes first.
        candidates.sort_by_key(|(member, _)| std::cmp::Reverse(self.nodes[member].data.iter().sum::<u64>()));
        for (member, master) in candidates {
            // Another replica may have won in this tick.
            let owns = self.nodes[&member].table.get(&master).is_some_and(|row| !row.slots.is_empty());
            if owns && self.votes(seen, member, master) {
                self.check_loss(member, master);
                self.promote(member, master);
                self.broadcast(seen, member);
            }
        }
    }

    /// Whether a majority of all masters votes for the replica.
    pub(super) fn votes(&mut self, seen: &Connectivity, member: MemberId, master: Id) -> bool {
        let node = &self.nodes[&member];
        let epoch = node.epoch + 1;
        let masters: Vec<Id> = node.masters().map(|(id, _)| id).collect();
        let claim = node.table.get(&master).map_or(0, |row| row.epoch);
        let mut voters = Vec::new();
        for id in masters.iter().filter(|id| **id != master) {
            let Some(voter) = self.member_of(*id).filter(|voter| seen.contains(&(member, *voter))) else {
                continue;
            };
            let theirs = &self.nodes[&voter];
            let newer = theirs.table.get(&master).is_some_and(|row| row.epoch > claim);
            if theirs.table.contains_key(&self.nodes[&member].id)
                && theirs.leads()
                && theirs.voted < epoch
                && !newer
            {
                voters.push(voter);
            }
        }
        let own = self.member_of(master).filter(|_| !self.processes[&member].failed.contains_key(&master));
        let planned = own.is_some_and(|own| seen.contains(&(member, own)));
        if voters.len() + usize::from(planned) <= masters.len() / 2 {
            return false;
        }
        for voter in voters {
            if let Some(node) = self.nodes.get_mut(&voter) {
                node.voted = epoch;
                node.epoch = node.epoch.max(epoch);
            }
        }
        true
    }

    /// Checks the loss in a failover, and accepts it. Only writes since the replica was last in sync may be lost.
    pub(super) fn check_loss(&mut self, member: MemberId, master: Id) {
        let node = &self.nodes[&member];
        let slots = node.table.get(&master).map(|row| row.slots.clone()).unwrap_or_default();
        for key in (0..KEYS).filter(|key| has(&slots, slot_of(*key))) {
            let (newest, at) = self.acknowledged[key];
            let explained = at.saturating_sub(node.taken) / TICK + 2;
            if newest > node.data[key] + explained && self.arrived[key] + 2 * TICK < node.taken {
                self.lost = Some(format!(
                    "member {member} was elected with {} of {newest} acknowledged writes, {explained} could be missing",
                    node.data[key]
                ));
            }
            self.acknowledged[key].0 = newest.min(node.data[key]);
        }
        self.check_write_once_loss(member, master);
    }

    /// Accepts the loss of a migrating hash slot's write-once keys when both of its masters are lost. Their replicas do not
    /// know of the migration, so keys at the wrong shard cannot be found.
    fn forget_torn(&mut self, master: Id) {
        let lost = self.nodes.values().find(|node| node.id == master);
        let open = lost.into_iter().flat_map(|node| &node.open);
        let knows = |id: Id, slot: &u32| {
            self.member_of(id).is_some_and(|member| self.nodes[&member].open.contains_key(slot))
        };
        let torn: Vec<u32> =
            open.filter(|(slot, open)| !knows(open.with, slot)).map(|(slot, _)| *slot).collect();
        for key in (KEYS..ALL).filter(|key| torn.contains(&slot_of(*key))) {
            self.acknowledged[key].0 = 0;
        }
    }

    /// Checks the loss of write-once keys, which may be at a master that does not own their hash slot.
    fn check_write_once_loss(&mut self, member: MemberId, master: Id) {
        self.forget_torn(master);
        for key in KEYS..ALL {
            // The keys of another shard whose master was destroyed are at its replicas, until their own election.
            let is_destroyed =
                |other: Id| other != master && self.nodes.values().all(|node| node.id != other);
            let others = self.nodes.iter().filter(|(id, node)| {
                **id == member || node.id != master && node.own().master.is_none_or(is_destroyed)
            });
            let left = others.map(|(_, node)| node.data[key]).max().unwrap_or(0);
            let (newest, at) = self.acknowledged[key];
            if left < newest && at.max(self.arrived[key]) + 2 * TICK < self.nodes[&member].taken {
                let slot = slot_of(key);
                self.lost = Some(format!(
                    "member {member} was elected without a key of hash slot {slot}, which it had"
                ));
            }
            self.acknowledged[key].0 = newest.min(left);
        }
    }

    /// Gives a replica its master's hash slots under a new epoch.
    pub(super) fn promote(&mut self, member: MemberId, master: Id) {
        let Some(node) = self.nodes.get_mut(&member) else { return };
        node.epoch += 1;
        let epoch = node.epoch;
        let slots = node.table.get_mut(&master).map(|row| std::mem::take(&mut row.slots)).unwrap_or_default();
        let own = node.own_mut();
        (own.master, own.slots, own.epoch) = (None, slots, epoch);
        if let Some(process) = self.processes.get_mut(&member) {
            (process.link, process.superseded) = (None, None);
        }
    }

    /// A new master broadcasts its claim before it accepts a write.
    pub(super) fn broadcast(&mut self, seen: &Connectivity, member: MemberId) {
        let (id, row) = (self.nodes[&member].id, self.nodes[&member].own().clone());
        for (hears, _) in seen.iter().filter(|(_, says)| *says == member) {
            if let Some(node) = self.nodes.get_mut(hears) {
                node.learn(id, &row);
            }
        }
    }

    /// Updates each node's `cluster_state`.
    pub(super) fn update_state(&mut self, now: u64) {
        for (member, process) in &mut self.processes {
            let node = &self.nodes[member];
            let good = |id: &Id| !process.failed.contains_key(id);
            let covered: u32 =
                node.masters().filter(|(id, _)| good(id)).map(|(_, row)| count(&row.slots)).sum();
            let masters: Vec<Id> = node.masters().map(|(id, _)| id).collect();
            let silent = |id: &Id| process.silent.get(id).is_some_and(|since| now - since >= self.timeout);
            let near = masters.iter().filter(|id| !silent(id)).count();
            let answers = masters.iter().filter(|id| !process.silent.contains_key(id)).count();
            // After losing the majority, a node serves again only when a majority replies.
            let again = process.ok_since.is_some() || answers > masters.len() / 2;
            let is_complete = again && covered == HASH_SLOTS && near > masters.len() / 2;
            match process.ok_since {
                _ if process.held => process.ok_since = None,
                None if self.alone || is_complete => process.ok_since = Some(now),
                Some(_) if !self.alone && !is_complete => process.ok_since = None,
                _ => {}
            }
        }
    }
}
