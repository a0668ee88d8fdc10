//! A model of `redis-cli --cluster`, as Muster's scripts call it. It migrates hash slots, is sometimes killed during a
//! migration, and repairs interrupted ones.

use muster_model::ids::MemberId;

use super::Redis;
use super::node::{ALL, HASH_SLOTS, Id, KEYS, Node, Open, Ranges, count, has, join, slot_of, without};
use crate::engines::{EngineResponse, Moment, no, yes};
use crate::plant::Plant;

impl Redis {
    /// Runs a script in a member's container.
    pub fn tool(&mut self, moment: &mut Moment<'_>, member: MemberId, argv: &[String]) -> EngineResponse {
        let script = argv.last().map_or("", String::as_str);
        let empty_too = script.contains("--cluster-use-empty-masters");
        let seen = self.seen(moment);
        let table = &self.nodes[&member].table;
        let masters =
            table.iter().filter(|(_, row)| row.master.is_none() && (empty_too || !row.slots.is_empty()));
        let masters: Vec<Id> = masters.map(|(id, _)| *id).collect();
        let mut members = Vec::new();
        for id in masters {
            match self.member_of(id).filter(|other| *other == member || seen.contains(&(member, *other))) {
                Some(other) => members.push(other),
                None => return no("a node does not answer"),
            }
        }
        // Each node reports its own role: a returned master may be a replica before the others know.
        members.retain(|other| self.nodes[other].own().master.is_none());
        if script.contains("\nonce ") {
            self.keep_once(&members);
        }
        if script.contains("$tool fix") {
            self.end_moves(&members);
        }
        if members.iter().any(|other| !self.nodes[other].open.is_empty()) {
            return no("[WARNING] The following slots are open");
        }
        let owners = |member: &MemberId| -> Vec<(Id, Ranges)> {
            self.nodes[member].masters().map(|(id, row)| (id, row.slots.clone())).collect()
        };
        if members.windows(2).any(|pair| owners(&pair[0]) != owners(&pair[1])) {
            return no("[ERR] Nodes don't agree about configuration!");
        }
        if script.contains("$tool rebalance") {
            self.rebalance(moment, &members, script)
        } else {
            yes("[OK]")
        }
    }

    /// Spreads hash slots evenly over masters, away from those of weight 0.
    fn rebalance(&mut self, moment: &mut Moment<'_>, members: &[MemberId], script: &str) -> EngineResponse {
        let leaving: Vec<Id> =
            script.split_whitespace().filter_map(|word| Id::parse(word.strip_suffix("=0")?)).collect();
        let stays: Vec<MemberId> =
            members.iter().copied().filter(|other| !leaving.contains(&self.nodes[other].id)).collect();
        let share = HASH_SLOTS.div_ceil(u32::try_from(stays.len().max(1)).unwrap_or(1));
        // Half of the runs are killed during their second migration.
        let mut moves = if moment.rng.chance(500) { 1 } else { u32::MAX };
        for from in members {
            let keep = if stays.contains(from) { share } else { 0 };
            while count(&self.nodes[from].own().slots) > keep {
                let surplus = count(&self.nodes[from].own().slots) - keep;
                let to =
                    stays.iter().copied().find(|to| to != from && count(&self.nodes[to].own().slots) < share);
                let Some(to) = to else { break };
                if moves == 0 {
                    self.begin_move(moment, *from, to);
                    return no("killed");
                }
                moves -= 1;
                let room = share - count(&self.nodes[&to].own().slots);
                self.give(*from, to, surplus.min(room), moment.now);
            }
        }
        yes("rebalanced")
    }

    fn node(&mut self, member: MemberId) -> &mut Node {
        self.nodes.get_mut(&member).expect("a known node")
    }

    /// Leaves a migration unfinished, with some of the hash slot's keys on each side.
    fn begin_move(&mut self, moment: &mut Moment<'_>, from: MemberId, to: MemberId) {
        let slots = &self.nodes[&from].own().slots;
        let keys: Vec<usize> = (KEYS..ALL).filter(|key| has(slots, slot_of(*key))).collect();
        let Some(key) = moment.rng.pick(&keys).copied() else { return };
        let (slot, source, target) = (slot_of(key), self.nodes[&from].id, self.nodes[&to].id);
        let value = std::mem::take(&mut self.node(from).data[key]);
        self.node(from).open.insert(slot, Open { importing: false, with: target });
        self.node(to).data[key] = value;
        self.node(to).open.insert(slot, Open { importing: true, with: source });
        self.acknowledged[key].1 = moment.now;
    }

    /// The hash slots with an unfinished migration, each with its owner.
    fn moves(&self, members: &[MemberId]) -> Vec<(u32, MemberId)> {
        let slots = members.iter().flat_map(|member| self.nodes[member].open.keys().copied());
        let owner = |slot| members.iter().copied().find(|member| has(&self.nodes[member].own().slots, slot));
        slots.filter_map(|slot| Some((slot, owner(slot)?))).collect()
    }

    /// Muster's own part of the script: of a duplicated key, it keeps the owner's copy, or else the importing node's.
    fn keep_once(&mut self, members: &[MemberId]) {
        for (slot, owner) in self.moves(members) {
            let takes = members.iter().copied().find(|other| *other != owner && self.is_open(*other, slot));
            for key in (0..ALL).filter(|key| slot_of(*key) == slot) {
                let has_it = |member: &MemberId| self.nodes[member].data[key] > 0;
                let Some(keeps) = Some(owner).into_iter().chain(takes).find(has_it) else { continue };
                members
                    .iter()
                    .filter(|other| **other != keeps)
                    .for_each(|other| self.node(*other).data[key] = 0);
            }
        }
    }

    fn is_open(&self, member: MemberId, slot: u32) -> bool {
        self.nodes[&member].open.contains_key(&slot)
    }

    /// `--cluster fix`: moves the keys of each unfinished migration to the owner. Skips a hash slot with a duplicated key.
    fn end_moves(&mut self, members: &[MemberId]) {
        for (slot, owner) in self.moves(members) {
            let keys: Vec<usize> = (0..ALL).filter(|key| slot_of(*key) == slot).collect();
            let has_it =
                |key: usize| members.iter().filter(|member| self.nodes[member].data[key] > 0).count();
            if keys.iter().any(|key| has_it(*key) > 1) {
                continue;
            }
            let id = self.nodes[&owner].id;
            for member in members {
                let node = self.node(*member);
                node.open.remove(&slot);
                node.assign(slot, id);
                let moved: Vec<(usize, u64)> = keys.iter().map(|key| (*key, node.data[*key])).collect();
                if *member == owner || self.plant == Some(Plant::LeavesKeys) {
                    continue;
                }
                for (key, value) in moved.into_iter().filter(|(_, value)| *value > 0) {
                    self.node(*member).data[key] = 0;
                    self.node(owner).data[key] = value;
                }
            }
        }
    }

    /// Migrates a number of hash slots with their keys. The target's replicas get them one tick later.
    fn give(&mut self, from: MemberId, to: MemberId, mut slots: u32, now: u64) {
        let mut taken = Ranges::new();
        let source = self.nodes.get_mut(&from).expect("a known node");
        for (first, last) in source.own().slots.iter().rev() {
            let part = slots.min(last - first + 1);
            if part > 0 {
                taken.push((last + 1 - part, *last));
                slots -= part;
            }
        }
        let data = source.data;
        let left = without(&source.own().slots, &taken);
        source.own_mut().slots = left;
        for key in (0..ALL).filter(|key| has(&taken, slot_of(*key))) {
            source.data[key] = 0;
        }
        let epoch = self.processes.keys().map(|member| self.nodes[member].epoch).max().unwrap_or(0) + 1;
        let target = self.nodes.get_mut(&to).expect("a known node");
        target.epoch = epoch;
        for key in (0..ALL).filter(|key| has(&taken, slot_of(*key))) {
            target.data[key] = data[key];
            self.arrived[key] = now;
        }
        let own = target.own_mut();
        own.slots.extend(taken);
        join(&mut own.slots);
        own.epoch = epoch;
        let (id, row) = (target.id, target.own().clone());
        if let Some(source) = self.nodes.get_mut(&from) {
            source.learn(id, &row);
        }
    }

    /// The hosts of the masters with an unfinished migration.
    pub fn moving(&self) -> Vec<usize> {
        let open = |(member, _): &(&MemberId, &super::node::Process)| !self.nodes[*member].open.is_empty();
        self.processes.iter().filter(open).map(|(_, process)| process.host).collect()
    }
}
