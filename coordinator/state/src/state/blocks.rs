//! The address blocks of one network, indexed by subnet and by host.

use std::collections::{BTreeMap, btree_map};
use std::ops::Deref;

use ipnet::Ipv4Net;
use muster_model::ids::HostId;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A part of a network that belongs to one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    pub host: HostId,
    /// The host's first block in this network: its first address is the gateway.
    pub first: bool,
}

/// All blocks of a network. It dereferences to a map; changes go through its methods, which maintain the index.
#[derive(Debug, Clone, Default)]
pub struct Blocks {
    rows: BTreeMap<Ipv4Net, Block>,
    /// Each host's blocks, starting with the one that has its gateway.
    by_host: BTreeMap<HostId, Vec<Ipv4Net>>,
}

impl Blocks {
    /// Gives a block to a host: its first one if it has none.
    pub fn give(&mut self, net: Ipv4Net, host: HostId) {
        let first = self.of(&host).is_empty();
        self.insert(net, Block { host, first });
    }

    /// A host's blocks, starting with the one that has its gateway.
    #[must_use]
    pub fn of(&self, host: &HostId) -> &[Ipv4Net] {
        self.by_host.get(host).map(Vec::as_slice).unwrap_or_default()
    }

    /// Releases all blocks of a host.
    pub fn free(&mut self, host: &HostId) {
        for net in self.by_host.remove(host).unwrap_or_default() {
            self.rows.remove(&net);
        }
    }

    fn insert(&mut self, net: Ipv4Net, block: Block) {
        let place = self.by_host.entry(block.host.clone()).or_default();
        self.rows.insert(net, block);
        place.push(net);
        place.sort_by_key(|net| (!self.rows.get(net).is_some_and(|block| block.first), *net));
    }
}

impl Deref for Blocks {
    type Target = BTreeMap<Ipv4Net, Block>;

    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}

impl<'a> IntoIterator for &'a Blocks {
    type Item = (&'a Ipv4Net, &'a Block);
    type IntoIter = btree_map::Iter<'a, Ipv4Net, Block>;

    fn into_iter(self) -> Self::IntoIter {
        self.rows.iter()
    }
}

impl PartialEq for Blocks {
    fn eq(&self, other: &Self) -> bool {
        self.rows == other.rows
    }
}

/// Only the rows are stored. The index is rebuilt on load.
impl Serialize for Blocks {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.rows.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Blocks {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let rows: BTreeMap<Ipv4Net, Block> = BTreeMap::deserialize(deserializer)?;
        let mut all = Self::default();
        for (net, block) in rows {
            all.insert(net, block);
        }
        Ok(all)
    }
}
