//! Decides which running hosts are taken out of service for a disk or network fault, and when they return (ADR 48).

use std::collections::BTreeMap;

use muster_model::ids::HostId;
use muster_model::observed::Impairment;
use muster_model::time::{Millis, Timestamp};

use super::soundness::{Evidence, History};

/// The time without a confirmed fault after which a host returns. It doubles with each relapse.
const PROBATION: Millis = Millis::seconds(10);
const DOUBLINGS_MAX: u32 = 6;
/// A fault within this time of a host's return is a relapse.
const RELAPSE_WITHIN: Millis = Millis::seconds(60);

#[derive(Debug, Clone, Copy)]
struct Record {
    /// When it last had a symptom while a majority reported that it was sound.
    last_confirmed: Timestamp,
    last_out: Timestamp,
    relapses: u32,
    has_returned: bool,
}

/// The hosts that this leader has seen out of service.
#[derive(Debug, Clone, Default)]
pub(super) struct Probation(BTreeMap<HostId, Record>);

impl Probation {
    /// The fault for which a host is to be out of service now, if any.
    pub fn verdict(&mut self, evidence: &Evidence<'_>, history: &History, id: &HostId) -> Option<Impairment> {
        let (state, now) = (evidence.state, evidence.now);
        let (host, symptom) = (state.hosts.get(id)?, evidence.symptoms.get(id));
        let Some(impaired) = &host.impaired else {
            if let Some(record) = self.0.get_mut(id) {
                record.has_returned = true;
            }
            let symptom = symptom.filter(|symptom| symptom.is_severe)?;
            let is_used = !host.resting && state.members_on(id).next().is_some();
            // A host that is needed would return at once, and each such round would double its probation.
            let may_leave =
                is_used && history.was_alone(evidence, id, symptom) && !history.is_needed(evidence, id);
            return may_leave.then_some(symptom.cause);
        };
        let first = Record { last_confirmed: now, last_out: now, relapses: 0, has_returned: false };
        let record = self.0.entry(id.clone()).or_insert(first);
        if record.has_returned {
            let is_relapse = now.since(record.last_out) < RELAPSE_WITHIN;
            *record = Record {
                relapses: if is_relapse { DOUBLINGS_MAX.min(record.relapses + 1) } else { 0 },
                ..first
            };
        }
        record.last_out = now;
        if symptom.is_some_and(|symptom| history.is_alone(evidence, id, symptom.cause)) {
            record.last_confirmed = now;
        }
        let has_recovered = now.since(record.last_confirmed).0 >= PROBATION.0 << record.relapses;
        (!has_recovered && !history.is_needed(evidence, id)).then_some(impaired.cause)
    }
}
