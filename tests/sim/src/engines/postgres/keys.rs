//! Patroni's keys in etcd, and each etcd member's copy of them.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Keys {
    /// `/initialize`: the member that created the database.
    pub initialised: Option<MemberId>,
    /// `/leader`: the holder of the lock.
    pub holder: Option<MemberId>,
    /// The lock's revision, which also identifies its lease.
    pub lease: u64,
    /// The leader that `/sync` names.
    pub sync_leader: Option<MemberId>,
    /// The synchronous standby that `/sync` names.
    pub standby: Option<MemberId>,
    /// The revision of `/sync`, which holds the last two.
    pub sync_revision: u64,
}

/// The cluster's state when an etcd member was last up to date.
#[derive(Debug, Clone, Copy, Default)]
pub struct Copy {
    pub keys: Keys,
    /// The primary's timeline.
    pub timeline: u64,
    /// The newest acknowledged row.
    pub acknowledged: u64,
}

pub type Copies = BTreeMap<MemberId, Copy>;
