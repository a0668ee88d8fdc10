//! Patroni's keys in etcd, and each etcd member's copy of them.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;

/// A set of synchronous standbys. Only quorum commit has two.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Standbys([Option<MemberId>; 2]);

impl Standbys {
    pub fn iter(self) -> impl Iterator<Item = MemberId> {
        self.0.into_iter().flatten()
    }

    pub const fn first(self) -> Option<MemberId> {
        self.0[0]
    }

    pub const fn is_empty(self) -> bool {
        self.0[0].is_none()
    }

    pub fn has(self, member: MemberId) -> bool {
        self.0.contains(&Some(member))
    }

    pub fn includes(self, other: Self) -> bool {
        other.iter().all(|member| self.has(member))
    }
}

/// Takes the first two different members.
impl FromIterator<MemberId> for Standbys {
    fn from_iter<T: IntoIterator<Item = MemberId>>(members: T) -> Self {
        let mut members = members.into_iter();
        let first = members.next();
        let second = members.find(|other| Some(*other) != first);
        Self(if second.is_some() && second < first { [second, first] } else { [first, second] })
    }
}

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
    /// The synchronous standbys that `/sync` names.
    pub standbys: Standbys,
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
