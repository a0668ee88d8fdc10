//! The table of members, indexed by ID, by service and by host.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;
use std::sync::Arc;

use muster_model::ids::{HostId, MemberId, Name};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Member;

/// All members. Copies of a State share each row until one of them changes it.
///
/// A row's service and host never change: a row is removed and another one inserted instead.
#[derive(Debug, Clone, Default)]
pub struct Members {
    rows: BTreeMap<MemberId, Arc<Member>>,
    by_service: BTreeMap<Name, BTreeSet<MemberId>>,
    by_host: BTreeMap<HostId, BTreeSet<MemberId>>,
}

impl Members {
    /// Inserts a member, replacing any with the same ID.
    pub fn insert(&mut self, id: MemberId, member: Member) {
        self.remove(id);
        self.by_service.entry(member.slot.service.clone()).or_default().insert(id);
        self.by_host.entry(member.host.clone()).or_default().insert(id);
        self.rows.insert(id, Arc::new(member));
    }

    pub fn remove(&mut self, id: MemberId) -> Option<Member> {
        let member = self.rows.remove(&id)?;
        forget(&mut self.by_service, &member.slot.service, id);
        forget(&mut self.by_host, &member.host, id);
        Some(Arc::unwrap_or_clone(member))
    }

    /// Keeps only the members for which `wanted` returns true.
    pub fn retain(&mut self, mut wanted: impl FnMut(MemberId, &Member) -> bool) {
        let out: Vec<MemberId> =
            self.rows.iter().filter(|(id, row)| !wanted(**id, row)).map(|(id, _)| *id).collect();
        for id in out {
            self.remove(id);
        }
    }

    pub fn get_mut(&mut self, id: MemberId) -> Option<&mut Member> {
        self.rows.get_mut(&id).map(Arc::make_mut)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut Member> {
        self.rows.values_mut().map(Arc::make_mut)
    }

    #[must_use]
    pub fn get(&self, id: &MemberId) -> Option<&Member> {
        self.rows.get(id).map(Arc::as_ref)
    }

    #[must_use]
    pub fn contains_key(&self, id: &MemberId) -> bool {
        self.rows.contains_key(id)
    }

    /// Iterates in order of ID, which is the order of creation.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&MemberId, &Member)> + Clone {
        self.rows.iter().map(|(id, row)| (id, row.as_ref()))
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &MemberId> + Clone {
        self.rows.keys()
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &Member> + Clone {
        self.rows.values().map(Arc::as_ref)
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The members of a service, in any phase.
    pub fn of(&self, service: &Name) -> impl Iterator<Item = (MemberId, &Member)> {
        self.found(self.by_service.get(service))
    }

    /// The members on a host, in any phase.
    pub fn on(&self, host: &HostId) -> impl Iterator<Item = (MemberId, &Member)> {
        self.found(self.by_host.get(host))
    }

    fn found(&self, ids: Option<&BTreeSet<MemberId>>) -> impl Iterator<Item = (MemberId, &Member)> {
        let rows = ids.into_iter().flatten().map(|id| (*id, self.get(id)));
        rows.filter_map(|(id, row)| Some((id, row?)))
    }

    /// Whether the indexes match the rows.
    #[must_use]
    pub(super) fn is_consistent(&self) -> bool {
        let found = |service: &Name| self.by_service.get(service);
        let hosted = |host: &HostId| self.by_host.get(host);
        self.rows.iter().all(|(id, row)| {
            found(&row.slot.service).is_some_and(|ids| ids.contains(id))
                && hosted(&row.host).is_some_and(|ids| ids.contains(id))
        }) && self.by_service.values().map(BTreeSet::len).sum::<usize>() == self.rows.len()
            && self.by_host.values().map(BTreeSet::len).sum::<usize>() == self.rows.len()
    }
}

fn forget<K: Ord>(index: &mut BTreeMap<K, BTreeSet<MemberId>>, key: &K, id: MemberId) {
    let Some(ids) = index.get_mut(key) else { return };
    ids.remove(&id);
    if ids.is_empty() {
        index.remove(key);
    }
}

impl Index<&MemberId> for Members {
    type Output = Member;

    fn index(&self, id: &MemberId) -> &Member {
        &self.rows[id]
    }
}

impl PartialEq for Members {
    fn eq(&self, other: &Self) -> bool {
        self.rows == other.rows
    }
}

impl FromIterator<(MemberId, Member)> for Members {
    fn from_iter<I: IntoIterator<Item = (MemberId, Member)>>(rows: I) -> Self {
        let mut all = Self::default();
        for (id, row) in rows {
            all.insert(id, row);
        }
        all
    }
}

/// Only the rows are stored. The indexes are rebuilt on load.
impl Serialize for Members {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.rows.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(Self::from_iter)
    }
}
