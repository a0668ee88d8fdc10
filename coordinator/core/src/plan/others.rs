//! A list that every host plan holds, each without the rows of its own host.

use std::collections::BTreeMap;

use muster_model::ids::HostId;
use muster_model::plan::mark_of;
use serde::Serialize;

/// Hashed row by row and once for all plans: hashed with each of them, it would take the square of the hosts.
pub struct Others<'a, T> {
    rows: Vec<(&'a HostId, T)>,
    /// The marks of each host's rows, and of all, joined by exclusive or.
    by_host: BTreeMap<&'a HostId, u64>,
    all: u64,
}

impl<'a, T: Serialize + Clone> Others<'a, T> {
    /// Rows with the host that each is of. They differ and are sorted: a mark tells neither pairs nor order.
    pub fn new(rows: impl Iterator<Item = (&'a HostId, T)>) -> Self {
        let mut others = Self { rows: rows.collect(), by_host: BTreeMap::new(), all: 0 };
        for (host, row) in &others.rows {
            let mark = mark_of(row);
            *others.by_host.entry(host).or_default() ^= mark;
            others.all ^= mark;
        }
        others
    }

    /// The rows that a host is told.
    pub fn told(&self, host: &HostId) -> Vec<T> {
        self.rows.iter().filter(|(of, _)| *of != host).map(|(_, row)| row.clone()).collect()
    }

    /// Changes when those do.
    pub fn mark(&self, host: &HostId) -> u64 {
        self.all ^ self.by_host.get(host).copied().unwrap_or_default()
    }
}
