//! Notices that the host has booted with an earlier state of its disk, before a member starts on that data (ADR 63). Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::{HostId, MemberId};
use muster_model::observed::RestoredDisk;
use muster_model::time::{Millis, Timestamp};
use serde::{Deserialize, Serialize};

use crate::container::status::ContainerStatus;
use crate::state::persistent::PersistentState;

const FORMAT: u32 = 1;
/// Without a leader, members start on unverified data after this time.
const LEADER_WAIT: Millis = Millis::seconds(20);
/// The time in which a new leader hears from the hosts that remember this one's stamp, and sends its plan.
const WITNESS_WAIT: Millis = Millis::seconds(5);

/// What each test write stores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskStamp {
    format: u32,
    /// Rises with each write. 0 if no leader has been reached yet.
    pub count: u64,
    /// The leader's clock.
    at: Timestamp,
    /// The counts of other hosts, which outlast a leader and a power loss here.
    witnessed: BTreeMap<HostId, u64>,
}

/// The comparison of the disk's stamp with the highest one that this host has reported.
#[derive(Debug, Clone, Default)]
pub struct Verification {
    /// As it is on the disk.
    stored: DiskStamp,
    /// As the leader knows it.
    known: DiskStamp,
    /// Absent once the result is known.
    pending: Option<Pending>,
}

#[derive(Debug, Clone)]
struct Pending {
    started: Timestamp,
    connected: Option<Timestamp>,
    has_listed: bool,
}

impl Verification {
    /// For an agent that starts now, and has found this stamp.
    #[must_use]
    pub fn new(stored: DiskStamp, started: Timestamp) -> Self {
        let stored = if stored.format == FORMAT { stored } else { DiskStamp::default() };
        let known = DiskStamp { witnessed: stored.witnessed.clone(), ..DiskStamp::default() };
        let pending = (stored.count > 0).then_some(Pending { started, connected: None, has_listed: false });
        Self { stored, known, pending }
    }

    /// Whether the result is not known yet.
    #[must_use]
    pub const fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// The counts for a heartbeat. An unverified one is omitted, because a new leader would return it as evidence.
    #[must_use]
    pub fn counts(&self, own: &HostId) -> BTreeMap<HostId, u64> {
        let own = (!self.is_pending()).then(|| (own.clone(), self.stored.count));
        self.known.witnessed.clone().into_iter().chain(own).collect()
    }

    /// Records the counts and the clock of an acknowledgement. A leader that sends none keeps no stamps.
    pub fn acknowledged(
        &mut self,
        own: &HostId,
        mut counts: BTreeMap<HostId, u64>,
        at: Timestamp,
        now: Timestamp,
    ) {
        let Some(count) = counts.remove(own) else {
            self.pending = None;
            return;
        };
        for (host, count) in &mut counts {
            *count = self.known.witnessed.get(host).map_or(*count, |earlier| *earlier.max(count));
        }
        self.known = DiskStamp { format: FORMAT, count: self.known.count.max(count), at, witnessed: counts };
        if let Some(pending) = &mut self.pending {
            pending.connected.get_or_insert(now);
        }
    }

    /// What the next test write stores. A newer stamp would erase the evidence, so it waits for the result.
    #[must_use]
    pub fn next(&self) -> DiskStamp {
        if self.is_pending() || self.known.format != FORMAT {
            return self.stored.clone();
        }
        DiskStamp { count: self.stored.count.max(self.known.count).saturating_add(1), ..self.known.clone() }
    }

    /// Whether [`Self::next`] passes over counts, so that the result must be on the disk first.
    #[must_use]
    pub const fn skips(&self) -> bool {
        self.pending.is_none() && self.known.count > self.stored.count
    }

    /// To be called after a stamp was flushed.
    pub fn written(&mut self, stamp: DiskStamp) {
        self.stored = stamp;
    }

    /// Decides, given a complete container listing. Returns true if the state must be saved.
    pub fn advance(
        &mut self,
        ledger: &mut PersistentState,
        seen: &[ContainerStatus],
        now: Timestamp,
    ) -> bool {
        let runs = |id: &MemberId| seen.iter().any(|it| it.member == *id && it.running());
        // Only the agent has restarted, so the data is as its members left it.
        self.pending
            .take_if(|it| !std::mem::replace(&mut it.has_listed, true) && ledger.volumes.keys().any(runs));
        let has_evidence = self.known.count > 0 && !ledger.unconfirmed;
        let is_due = |it: &mut Pending| {
            it.connected.is_some_and(|since| has_evidence || now.since(since) >= WITNESS_WAIT)
        };
        let is_older = self.pending.take_if(is_due).is_some() && self.known.count > self.stored.count;
        let has_peers = ledger.plan.as_ref().is_some_and(|plan| plan.network.mesh.is_some());
        ledger.awaits_verification = has_peers
            && self
                .pending
                .as_ref()
                .is_some_and(|it| it.connected.is_some() || now.since(it.started) < LEADER_WAIT);
        if is_older {
            let planned = ledger.plan.iter().flat_map(|plan| &plan.members);
            let planned =
                planned.filter(|it| it.has_data && !it.rendered.volumes.is_empty()).map(|it| it.member);
            let (started, held): (BTreeSet<_>, _) =
                planned.chain(ledger.volumes.keys().copied()).partition(runs);
            let (mark, as_of, noticed) = (self.known.count, self.stored.at, self.known.at);
            ledger.restored = Some(RestoredDisk { mark, as_of, noticed, held, started });
        }
        release(ledger) || is_older
    }
}

/// Ends the hold of members that have left, or may start on their older data. Returns whether there were any.
fn release(ledger: &mut PersistentState) -> bool {
    let (Some(restored), Some(plan)) = (&mut ledger.restored, &ledger.plan) else { return false };
    let is_over = |id: &MemberId| match plan.members.iter().find(|it| it.member == *id) {
        Some(member) => member.accepts_restore == Some(restored.mark),
        None => !ledger.volumes.contains_key(id),
    };
    let released: Vec<MemberId> = restored.held.iter().copied().filter(is_over).collect();
    restored.held.retain(|id| !released.contains(id));
    !released.is_empty()
}

#[cfg(test)]
mod tests {
    use muster_model::network::Mesh;
    use muster_model::observed::Refusal;
    use muster_model::plan::MemberPlan;

    use super::*;
    use crate::container::status::{ContainerPhase, container_name};
    use crate::decide::diff::{Gates, StepKind};
    use crate::decide::host::Host;
    use crate::fixtures::{PLATFORM, data_volume, host, member, plan};

    const STAMP_OF_FORMAT_1: &str = r#"{"format":1,"count":7,"at":1000,"witnessed":{"fedcba9876543210":90}}"#;

    struct Boot(Host, ContainerStatus);

    impl Boot {
        fn new(state: ContainerPhase) -> Self {
            let disk = Verification::new(serde_json::from_str(STAMP_OF_FORMAT_1).unwrap(), Timestamp(0));
            let own = member(1);
            let container = ContainerStatus {
                id: "c".to_owned(),
                name: container_name(&own.slot, own.member),
                member: own.member,
                slot: own.slot.clone(),
                revision: own.revision,
                hash: Self::member(None).container_hash().to_owned(),
                restarts: 0,
                first: false,
                addresses: own.addresses.iter().map(|a| (a.network.clone(), a.address)).collect(),
                state,
                setup: Default::default(),
            };
            let mut boot = Self(Host { disk, ..Host::default() }, container);
            boot.offer(1, None);
            boot.0.note_volumes(own.member);
            boot
        }

        fn member(accepts_restore: Option<u64>) -> MemberPlan {
            let mut own = MemberPlan { accepts_restore, has_data: true, ..member(1) };
            own.rendered.volumes = vec![data_volume()];
            own
        }

        fn offer(&mut self, counter: u64, accepts_restore: Option<u64>) {
            let mut plan = plan(counter, vec![Self::member(accepts_restore)]);
            let (address, subnet) = ([10, 210, 0, 1].into(), "10.210.0.0/16".parse().unwrap());
            plan.network.mesh = Some(Mesh { address, subnet, port: 1, mtu: 1, peers: Vec::new() });
            self.0.ledger.accept(plan, &host(), PLATFORM).unwrap();
        }

        fn hears(&mut self, count: u64, now: u64) {
            self.0.disk.acknowledged(&host(), [(host(), count)].into(), Timestamp(9_000), Timestamp(now));
        }

        fn step(&mut self, now: u64) -> &'static str {
            let gates = Gates { images: ["muster/busybox:1.35".to_owned()].into(), ..Gates::default() };
            let seen = [self.1.clone()];
            self.0.observe(Timestamp(now), &seen);
            match self.0.steps(Timestamp(now), &seen, &gates).pop().map(|step| step.kind) {
                None => "runs",
                Some(StepKind::Start) => "starts",
                Some(StepKind::Wait { why: Refusal::VolumeLost { .. } }) => "held",
                Some(_) => "waits",
            }
        }
    }

    const STOPPED: ContainerPhase = ContainerPhase::Stopped { code: 0 };
    const RUNNING: ContainerPhase = ContainerPhase::Running { since: Timestamp(0) };

    #[test]
    fn a_member_starts_after_a_boot_only_if_the_disk_has_the_newest_stamp() {
        for (known, at, step) in
            [(7, 1, "starts"), (6, 1, "starts"), (8, 1, "held"), (0, 1, "waits"), (0, 5_001, "starts")]
        {
            let mut boot = Boot::new(STOPPED);
            assert_eq!(boot.step(0), "waits");
            boot.hears(known, 1);
            assert_eq!(boot.0.disk.next().count, 7, "the evidence stays until it was compared");
            assert_eq!(boot.step(at), step, "{known} at {at}");
        }
    }

    #[test]
    fn a_host_is_no_witness_of_its_own_stamp() {
        let mut boot = Boot::new(STOPPED);
        let reported = boot.0.disk.counts(&host()).get(&host()).copied();
        boot.hears(reported.unwrap_or_default(), 1);
        assert_eq!(boot.step(1), "waits");
        boot.hears(8, 2_000);
        assert_eq!(boot.step(2_000), "held");
    }

    #[test]
    fn only_the_mark_of_this_restore_releases_a_member() {
        let mut boot = Boot::new(STOPPED);
        boot.hears(30, 0);
        assert_eq!(boot.step(0), "held");
        assert!(boot.0.disk.skips() && boot.0.disk.next().count == 31);
        for (counter, mark, step) in [(2, 20, "held"), (3, 30, "starts")] {
            boot.offer(counter, Some(mark));
            assert_eq!(boot.step(1), step);
        }
    }

    #[test]
    fn without_a_leader_a_member_starts_late_and_is_reported_afterwards() {
        let mut boot = Boot::new(STOPPED);
        assert_eq!([19_999, 20_000].map(|now| boot.step(now)), ["waits", "starts"]);
        boot.1.state = RUNNING;
        boot.hears(8, 60_000);
        assert_eq!(boot.step(60_000), "runs");
        let restored = boot.0.ledger.restored.unwrap();
        assert_eq!((restored.held.len(), restored.started.len(), restored.as_of), (0, 1, Timestamp(1_000)));
    }

    #[test]
    fn an_agent_that_restarts_beside_running_members_verifies_nothing() {
        let mut boot = Boot::new(RUNNING);
        boot.hears(8, 0);
        assert_eq!((boot.step(0), boot.0.ledger.restored), ("runs", None));
    }
}
