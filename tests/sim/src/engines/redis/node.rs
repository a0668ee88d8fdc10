//! The state of one modelled Redis cluster node.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

pub const HASH_SLOTS: u32 = 16_384;
/// The number of keys that are written in every tick, each in the middle of one sixteenth of the hash slots.
pub const KEYS: usize = 16;
/// The number of all keys. The second half is written once, and key `n` shares the hash slot of key `n - KEYS`.
pub const ALL: usize = 2 * KEYS;

/// A node ID, generated at its first start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id(pub u32);

impl std::fmt::Display for Id {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:040x}", self.0)
    }
}

impl Id {
    pub fn parse(text: &str) -> Option<Self> {
        u32::from_str_radix(text, 16).ok().map(Self)
    }
}

/// Inclusive ranges of hash slots.
pub type Ranges = Vec<(u32, u32)>;

pub fn count(ranges: &Ranges) -> u32 {
    ranges.iter().map(|(from, to)| to - from + 1).sum()
}

/// The hash slot of a key.
pub const fn slot_of(key: usize) -> u32 {
    (key % KEYS) as u32 * 1_024 + 512
}

pub fn has(ranges: &Ranges, slot: u32) -> bool {
    ranges.iter().any(|(from, to)| (*from..=*to).contains(&slot))
}

/// Sorts the ranges, and merges adjacent ones.
pub fn join(ranges: &mut Ranges) {
    ranges.sort_unstable();
    ranges.dedup_by(|next, last| {
        let touches = last.1 + 1 == next.0;
        last.1 = if touches { next.1 } else { last.1 };
        touches
    });
}

/// What is left of `ranges` without `taken`.
pub fn without(ranges: &Ranges, taken: &Ranges) -> Ranges {
    let mut left = ranges.clone();
    for (from, to) in taken {
        let cut = |(a, b): (u32, u32)| {
            let before = (a < *from).then(|| (a, b.min(from.saturating_sub(1))));
            let after = (b > *to).then(|| (a.max(to + 1), b));
            before.into_iter().chain(after)
        };
        left = left.into_iter().flat_map(cut).collect();
    }
    left
}

/// Whether some hash slot is in both.
fn overlap(one: &Ranges, other: &Ranges) -> bool {
    one.iter().any(|(from, to)| other.iter().any(|(first, last)| from <= last && first <= to))
}

/// One row of a node's table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    pub at: Ipv4Addr,
    pub master: Option<Id>,
    pub slots: Ranges,
    /// The config epoch. The higher one wins a conflict over hash slots.
    pub epoch: u64,
}

/// An unfinished migration of a hash slot between this node and another.
#[derive(Debug, Clone, Copy)]
pub struct Open {
    /// False if this node is the source.
    pub importing: bool,
    pub with: Id,
}

impl std::fmt::Display for Open {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", if self.importing { '<' } else { '>' }, self.with)
    }
}

/// A node's persistent state.
#[derive(Debug, Clone)]
pub struct Node {
    pub id: Id,
    /// The known nodes, including itself.
    pub table: BTreeMap<Id, Row>,
    pub epoch: u64,
    pub voted: u64,
    /// The last value of each key.
    pub data: [u64; ALL],
    /// The unfinished migrations, by hash slot.
    pub open: BTreeMap<u32, Open>,
    /// When it was last in sync with its master.
    pub taken: u64,
    /// False after its append-only file was destroyed.
    pub has_log: bool,
}

impl Node {
    pub fn new(id: Id, at: Ipv4Addr) -> Self {
        let own = Row { at, master: None, slots: Vec::new(), epoch: 0 };
        Self {
            id,
            table: [(id, own)].into(),
            epoch: 0,
            voted: 0,
            data: [0; ALL],
            open: BTreeMap::new(),
            taken: 0,
            has_log: true,
        }
    }

    pub fn own(&self) -> &Row {
        &self.table[&self.id]
    }

    pub fn own_mut(&mut self) -> &mut Row {
        self.table.get_mut(&self.id).expect("a node is in its own table")
    }

    /// Whether it considers itself a master with hash slots.
    pub fn leads(&self) -> bool {
        self.own().master.is_none() && !self.own().slots.is_empty()
    }

    pub fn has_keys(&self, slot: u32) -> bool {
        (0..ALL).any(|key| slot_of(key) == slot && self.data[key] > 0)
    }

    /// Makes it a replica, which ends its migrations.
    pub fn follow(&mut self, master: Id) {
        self.own_mut().master = Some(master);
        self.open.clear();
    }

    /// Records the owner of a hash slot.
    pub fn assign(&mut self, slot: u32, to: Id) {
        for (id, row) in &mut self.table {
            row.slots = without(&row.slots, &vec![(slot, slot)]);
            if *id == to {
                row.slots.push((slot, slot));
                join(&mut row.slots);
            }
        }
    }

    /// Masters with hash slots, in its own view.
    pub fn masters(&self) -> impl Iterator<Item = (Id, &Row)> {
        self.table
            .iter()
            .filter(|(_, row)| row.master.is_none() && !row.slots.is_empty())
            .map(|(id, row)| (*id, row))
    }

    /// Whether no other node claims these hash slots and none is migrating, so that repeated gossip changes nothing.
    fn is_undisputed(&self, id: Id, response: &Row) -> bool {
        let disputes = |(other, row): (&Id, &Row)| *other != id && overlap(&row.slots, &response.slots);
        self.open.is_empty() && !self.table.iter().any(disputes)
    }

    /// Merges gossip about another node. The newer claim to a hash slot wins.
    pub fn learn(&mut self, id: Id, response: &Row) {
        if id == self.id {
            return;
        }
        self.epoch = self.epoch.max(response.epoch);
        let Some(known) = self.table.get(&id) else { return };
        if response.epoch < known.epoch || known == response && self.is_undisputed(id, response) {
            return;
        }
        // Only `CLUSTER SETSLOT` changes the owner of a hash slot that is being imported.
        let taken: Ranges =
            self.open.iter().filter(|(_, o)| o.importing).map(|(slot, _)| (*slot, *slot)).collect();
        let mut claims = taken.clone();
        for (other, row) in &self.table {
            if *other != id && row.epoch >= response.epoch {
                claims.extend(row.slots.iter().copied());
            }
        }
        let mut claimed = without(&response.slots, &claims);
        let own_before = self.own().slots.clone();
        let mut masters_lost = Vec::new();
        for (other, row) in self.table.iter_mut().filter(|(other, _)| **other != id) {
            let left = without(&row.slots, &claimed);
            if left.is_empty() && !row.slots.is_empty() {
                masters_lost.push(*other);
            }
            row.slots = left;
        }
        if let Some(row) = self.table.get_mut(&id) {
            let stays =
                taken.into_iter().filter(|(slot, _)| response.master.is_none() && has(&row.slots, *slot));
            claimed.extend(stays);
            join(&mut claimed);
            *row = Row { slots: claimed, ..response.clone() };
        }
        // A master that lost all hash slots to a node with no others follows it. Otherwise it drops their keys.
        let all_of_it = |lost: &Ranges| without(&response.slots, lost).is_empty();
        if masters_lost.contains(&self.id) && all_of_it(&own_before) {
            self.follow(id);
        }
        if !own_before.is_empty() && self.own().master.is_none() {
            for key in 0..ALL {
                if has(&own_before, slot_of(key)) && !has(&self.own().slots, slot_of(key)) {
                    self.data[key] = 0;
                }
            }
        }
        let follows = self.own().master;
        if follows.is_some_and(|master| masters_lost.contains(&master)) && follows != Some(id) {
            self.own_mut().master = Some(id);
        }
    }
}

/// A node's volatile state.
#[derive(Debug, Clone)]
pub struct Process {
    pub host: usize,
    pub at: Ipv4Addr,
    /// The start script holds it back, because it is an emptied or forgotten master.
    pub held: bool,
    /// The nodes that do not reply, and since when.
    pub silent: BTreeMap<Id, u64>,
    /// The nodes that a majority of masters suspects, and since when.
    pub failed: BTreeMap<Id, u64>,
    /// Forgotten nodes, and until when gossip about them is ignored.
    pub banned: BTreeMap<Id, u64>,
    /// When the synchronization with its master completes. `None` while disconnected.
    pub link: Option<u64>,
    /// The data in transit from its master.
    pub in_transit: [u64; ALL],
    /// When it last heard its master.
    pub heard: u64,
    /// When it started.
    pub since: u64,
    /// The earliest time of another election after a failed one.
    pub quiet_until: u64,
    /// Since when its `cluster_state` is `ok`.
    pub ok_since: Option<u64>,
    /// When its replica won a forced election while it was fenced.
    pub superseded: Option<u64>,
    /// A clean shutdown was requested.
    pub stopping: bool,
}
