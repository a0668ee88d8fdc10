//! Decides which running hosts are taken out of service for a disk or network fault, and when they return (ADR 48).

use std::collections::BTreeMap;

use muster_model::ids::HostId;
use muster_model::observed::Impairment;
use muster_model::spec::Detection;
use muster_model::time::{Millis, Timestamp};

use crate::state::State;

/// A disk may stall for this much longer than a host may be silent.
const DISK_MARGIN: Millis = Millis::seconds(3);
/// At this loss of round trips, most transactions wait for a retransmission. Congestion alone loses far fewer.
const LOSS_PERCENT_MAX: u32 = 15;
/// The time without a symptom after which a host returns. It doubles with each relapse.
const PROBATION: Millis = Millis::seconds(10);
const DOUBLINGS_MAX: u32 = 6;
/// A fault within this time of a host's return is a relapse.
const RELAPSE_WITHIN: Millis = Millis::seconds(60);

/// What a heartbeat reports besides silent hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Vitals {
    /// The fault of the host's own disk, and its duration.
    pub disk: Option<(Impairment, Millis)>,
    /// The lasting packet loss to other hosts.
    pub loss_percent: BTreeMap<HostId, u32>,
}

/// Evidence of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Symptom {
    pub cause: Impairment,
    /// It justifies taking the host out. A milder one only keeps it out, and keeps other hosts in.
    pub is_severe: bool,
}

impl Symptom {
    pub fn of_disk(cause: Impairment, lasted: Millis, detection: Detection) -> Self {
        Self { cause, is_severe: lasted.0 >= detection.down_after().0 + DISK_MARGIN.0 }
    }

    /// `percent` is the lowest loss that any other host measures.
    pub fn of_loss(percent: u32) -> Option<Self> {
        (percent > 0)
            .then_some(Self { cause: Impairment::LossyNetwork, is_severe: percent >= LOSS_PERCENT_MAX })
    }
}

#[derive(Debug, Clone, Copy)]
struct Record {
    last_symptom: Timestamp,
    last_out: Timestamp,
    relapses: u32,
    has_returned: bool,
}

/// The hosts that this leader has seen out of service.
#[derive(Debug, Clone)]
pub(super) struct Probation(BTreeMap<HostId, Record>);

impl Probation {
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// The fault for which a host is to be out of service now, if any.
    pub fn verdict(
        &mut self,
        state: &State,
        id: &HostId,
        symptoms: &BTreeMap<&HostId, Symptom>,
        now: Timestamp,
    ) -> Option<Impairment> {
        let (host, symptom) = (state.hosts.get(id)?, symptoms.get(id));
        let Some(impaired) = &host.impaired else {
            if let Some(record) = self.0.get_mut(id) {
                record.has_returned = true;
            }
            let symptom = symptom.filter(|symptom| symptom.is_severe)?;
            let is_used = !host.resting && state.members_on(id).next().is_some();
            let others_work = has_majority_without(state, id, |other| !symptoms.contains_key(other));
            return (is_used && others_work).then_some(symptom.cause);
        };
        let first = Record { last_symptom: now, last_out: now, relapses: 0, has_returned: false };
        let record = self.0.entry(id.clone()).or_insert(first);
        if record.has_returned {
            let is_relapse = now.since(record.last_out) < RELAPSE_WITHIN;
            *record = Record {
                relapses: if is_relapse { DOUBLINGS_MAX.min(record.relapses + 1) } else { 0 },
                ..first
            };
        }
        record.last_out = now;
        if symptom.is_some() {
            record.last_symptom = now;
        }
        let has_recovered = now.since(record.last_symptom).0 >= PROBATION.0 << record.relapses;
        let others_work =
            has_majority_without(state, id, |other| symptoms.get(other).is_none_or(|it| !it.is_severe));
        (others_work && !has_recovered).then_some(impaired.cause)
    }
}

/// Whether the other hosts that work are a majority. Hosts that are down and whose members were replaced do not count.
fn has_majority_without(state: &State, id: &HostId, is_sound: impl Fn(&HostId) -> bool) -> bool {
    let has_members = |host: &HostId| state.members_on(host).any(|(_, member)| member.is_planned());
    let counted = state.hosts.iter().filter(|(other, host)| host.is_attended() || has_members(other));
    let working = state.hosts.iter().filter(|(other, host)| *other != id && host.works() && is_sound(other));
    working.count() * 2 > counted.count()
}
