//! What Patroni keeps in etcd, and how much of it each member of etcd has. Decides nothing.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;

/// Who leads, and who has every acknowledged row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Keys {
    /// Who made the database.
    pub initialised: Option<MemberId>,
    /// Who has the lock.
    pub holder: Option<MemberId>,
    /// The lock's revision, which also identifies its lease.
    pub lease: u64,
    /// Who led when the standby was named.
    pub sync_leader: Option<MemberId>,
    /// Who has every acknowledged row too.
    pub standby: Option<MemberId>,
    /// The revision of `/sync`, which holds the last two.
    pub sync_revision: u64,
}

/// What one member of etcd has of when it was last in step.
#[derive(Debug, Clone, Copy, Default)]
pub struct Copy {
    /// All of them.
    pub keys: Keys,
    /// The leader's.
    pub timeline: u64,
    /// What was acknowledged by then.
    pub acknowledged: u64,
}

/// By member.
pub type Copies = BTreeMap<MemberId, Copy>;
