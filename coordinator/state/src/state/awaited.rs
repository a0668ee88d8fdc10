//! The hosts whose stored observations no report to the present leader has confirmed.

use std::collections::BTreeSet;

use muster_model::ids::HostId;
use serde::{Deserialize, Serialize};

/// The hosts that have not reported in one Raft term. In any other term, no host has. Only views read it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedReports {
    pub term: u64,
    pub hosts: BTreeSet<HostId>,
}

impl AwaitedReports {
    /// Whether it was never recorded.
    #[must_use]
    pub const fn is_unset(&self) -> bool {
        self.term == 0
    }
}
