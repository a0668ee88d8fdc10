//! A list that every host plan holds, each without the rows of its own host.

use std::collections::BTreeMap;

use muster_model::ids::HostId;
use muster_model::plan::mark_of;
use serde::Serialize;

/// Rows are hashed once for all plans. Hashing the list for each plan would be quadratic in the number of hosts.
pub struct Others<'a, T> {
    rows: Vec<(&'a HostId, T)>,
    /// The XOR of the hashes of each host's rows. `all` covers every row.
    by_host: BTreeMap<&'a HostId, u64>,
    all: u64,
}

impl<'a, T: Serialize + Clone> Others<'a, T> {
    /// Takes rows with their hosts. They must be distinct and sorted, because XOR ignores order and cancels duplicates.
    pub fn new(rows: impl Iterator<Item = (&'a HostId, T)>) -> Self {
        let mut others = Self { rows: rows.collect(), by_host: BTreeMap::new(), all: 0 };
        for (host, row) in &others.rows {
            let mark = mark_of(row);
            *others.by_host.entry(host).or_default() ^= mark;
            others.all ^= mark;
        }
        others
    }

    /// The rows of all other hosts.
    pub fn rows_for(&self, host: &HostId) -> Vec<T> {
        self.rows.iter().filter(|(of, _)| *of != host).map(|(_, row)| row.clone()).collect()
    }

    /// A hash of the rows of all other hosts.
    pub fn mark(&self, host: &HostId) -> u64 {
        self.all ^ self.by_host.get(host).copied().unwrap_or_default()
    }
}
