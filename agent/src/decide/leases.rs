//! Both sides of the leases that fence a member before another takes over (ADR 50). Pure.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;
use muster_model::plan::{Grant, Lease};
use muster_model::time::{Millis, Timestamp};

use super::silence::Silences;

/// After its start, an agent needs this long to notice a silent host.
const FIRST_PINGS: Millis = Millis(1_500);

/// When a renewal that was sent at this time has certainly expired, allowing for its way and for the clocks' rates.
fn expiry(sent: Timestamp, term: Millis) -> Timestamp {
    sent.after(Millis(term.0 + term.0 / 20 + 500))
}

/// A grantor's memory. It is not stored: the previous run may have renewed any lease until this one started.
#[derive(Debug, Clone, Default)]
pub struct Grantor {
    started: Timestamp,
    expiries: BTreeMap<MemberId, Timestamp>,
}

impl Grantor {
    /// For an agent that starts now.
    #[must_use]
    pub const fn new(started: Timestamp) -> Self {
        Self { started, expiries: BTreeMap::new() }
    }

    /// The lease of a silent host is not renewed, so that it expires while the host is being declared lost.
    #[must_use]
    pub fn renews(&self, grant: &Grant, silent: &Silences, now: Timestamp) -> bool {
        !grant.revoked && !silent.contains_key(&grant.host) && now.since(self.started) >= FIRST_PINGS
    }

    /// To be called after a renewal was sent.
    pub fn renewed(&mut self, member: MemberId, grant: &Grant, now: Timestamp) {
        let known = self.expiries.entry(member).or_default();
        *known = expiry(now, grant.term).max(*known);
    }

    /// See [`muster_model::plan::CopyReports::expired`].
    pub fn expired(&mut self, grants: &BTreeMap<MemberId, Grant>, now: Timestamp) -> BTreeMap<MemberId, u64> {
        self.expiries.retain(|_, expiry| *expiry > now);
        let expired = grants.iter().filter(|(member, grant)| {
            grant.revoked && !self.expiries.contains_key(member) && now >= expiry(self.started, grant.term)
        });
        expired.map(|(member, grant)| (*member, grant.epoch)).collect()
    }
}

/// The memory of a member's own host.
#[derive(Debug, Clone, Default)]
pub struct Holder {
    /// By member: the epoch, and the time from which no earlier renewal counts, once it is loaded.
    epochs: BTreeMap<MemberId, (u64, Option<Timestamp>)>,
    longest_term: Millis,
}

impl Holder {
    /// For an agent that starts with these leases in its stored plan.
    #[must_use]
    pub fn new(stored: &BTreeMap<MemberId, Lease>) -> Self {
        let epochs = stored.iter().map(|(member, lease)| (*member, (lease.epoch, None))).collect();
        Self { epochs, longest_term: stored.values().map(|lease| lease.term).max().unwrap_or_default() }
    }

    /// Whether a lease starts with one term, which covers the time until its grantors have their plans. That is safe only
    /// for a lease that this host cannot have reported.
    #[must_use]
    pub fn starts_valid(&self, member: MemberId, lease: &Lease) -> bool {
        !self.epochs.contains_key(&member) && !lease.grantors.is_empty()
    }

    /// To be called after the kernel has taken these leases.
    pub fn loaded(&mut self, leases: &BTreeMap<MemberId, Lease>, now: Timestamp) {
        self.epochs.retain(|member, _| leases.contains_key(member));
        for (member, lease) in leases {
            self.longest_term = self.longest_term.max(lease.term);
            if self.epochs.get(member).is_none_or(|(epoch, from)| *epoch != lease.epoch || from.is_none()) {
                self.epochs.insert(*member, (lease.epoch, Some(expiry(now, self.longest_term))));
            }
        }
    }

    /// See [`muster_model::plan::CopyReports::enforced`].
    #[must_use]
    pub fn enforced(&self, now: Timestamp) -> BTreeMap<MemberId, u64> {
        let settled = self.epochs.iter().filter(|(_, (_, from))| from.is_some_and(|from| now >= from));
        settled.map(|(member, (epoch, _))| (*member, *epoch)).collect()
    }
}
