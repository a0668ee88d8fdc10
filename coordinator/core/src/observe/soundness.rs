//! Decides whether a fault is confined to one host, from the evidence about all the others (ADR 48).

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::HostId;
use muster_model::observed::Impairment;
use muster_model::spec::Detection;
use muster_model::time::{Millis, Timestamp};

use super::symptom::{Symptom, Vitals};
use crate::state::State;

/// Hosts recover from a shared fault at different times. The last one has this long.
const SHARED_FAULT_GRACE: Millis = Millis::seconds(30);

/// A host whose last heartbeat is recent and reports on its disk and links.
#[derive(Debug)]
pub(super) struct Witness<'a> {
    /// For how long this leader has received its heartbeats without a gap.
    pub heard_for: Millis,
    pub vitals: &'a Vitals,
    pub silent: &'a BTreeMap<HostId, Millis>,
}

/// When a host or a link last had a symptom.
#[derive(Debug, Clone, Copy, Default)]
struct Trouble {
    any: Timestamp,
    severe: Option<Timestamp>,
}

impl Trouble {
    const fn record(&mut self, is_severe: bool, now: Timestamp) {
        self.any = now;
        if is_severe {
            self.severe = Some(now);
        }
    }
}

/// The recent symptoms of hosts, and of links by the host that reported them.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    hosts: BTreeMap<HostId, Trouble>,
    links: BTreeMap<HostId, BTreeMap<HostId, Trouble>>,
}

/// What the leader knows at one instant.
#[derive(Debug)]
pub(super) struct Evidence<'a> {
    pub state: &'a State,
    pub detection: Detection,
    pub now: Timestamp,
    pub symptoms: BTreeMap<&'a HostId, Symptom>,
    pub witnesses: BTreeMap<&'a HostId, Witness<'a>>,
}

impl History {
    /// To be called before any decision with this evidence.
    pub fn record(&mut self, evidence: &Evidence<'_>) {
        let now = evidence.now;
        for (id, symptom) in &evidence.symptoms {
            self.hosts.entry((*id).clone()).or_default().record(symptom.is_severe, now);
        }
        for (id, witness) in &evidence.witnesses {
            let silent =
                witness.silent.iter().map(|(to, span)| (to, *span >= evidence.detection.down_after()));
            let lossy =
                witness.vitals.loss_percent.iter().filter(|(_, percent)| Symptom::is_severe_loss(**percent));
            for (to, is_severe) in silent.chain(lossy.map(|(to, _)| (to, true))) {
                self.links
                    .entry((*id).clone())
                    .or_default()
                    .entry(to.clone())
                    .or_default()
                    .record(is_severe, now);
            }
        }
        let is_recent = |_: &HostId, trouble: &mut Trouble| now.since(trouble.any) < SHARED_FAULT_GRACE;
        self.hosts.retain(is_recent);
        self.links.retain(|_, links| {
            links.retain(is_recent);
            !links.is_empty()
        });
    }

    /// Whether a majority has been sound for the detection timeout.
    pub fn was_alone(&self, evidence: &Evidence<'_>, id: &HostId, symptom: &Symptom) -> bool {
        let (now, window) = (evidence.now, evidence.detection.down_after());
        let is_harmless = |trouble: &Trouble| {
            let since_shared = trouble.severe.map(|at| now.since(at)).filter(|span| *span <= symptom.lasted);
            now.since(trouble.any) >= window && since_shared.is_none_or(|span| span >= SHARED_FAULT_GRACE)
        };
        let is_heard =
            |other: &HostId| evidence.witnesses.get(other).is_some_and(|it| it.heard_for >= window);
        self.has_majority(evidence, id, Some(symptom.cause), is_heard, is_harmless)
    }

    /// Whether a majority reports now that it has no severe fault.
    pub fn is_alone(&self, evidence: &Evidence<'_>, id: &HostId, cause: Impairment) -> bool {
        let is_heard = |other: &HostId| evidence.witnesses.contains_key(other);
        self.has_majority(evidence, id, Some(cause), is_heard, |it| it.severe != Some(evidence.now))
    }

    /// Whether the other hosts are known to lack a sound majority.
    pub fn is_needed(&self, evidence: &Evidence<'_>, id: &HostId) -> bool {
        !self.has_majority(evidence, id, None, |_| true, |it| it.severe != Some(evidence.now))
    }

    /// Whether the other hosts that work, and whose links to each other work, are a majority. Hosts that are down and whose
    /// members were replaced do not count. To blame one host for packet loss, the other links must be measured as clean.
    fn has_majority(
        &self,
        Evidence { state, witnesses, .. }: &Evidence<'_>,
        id: &HostId,
        cause: Option<Impairment>,
        is_heard: impl Fn(&HostId) -> bool,
        is_harmless: impl Fn(&Trouble) -> bool,
    ) -> bool {
        let working =
            state.hosts.iter().filter(|(other, host)| *other != id && host.works()).map(|(other, _)| other);
        let sound: BTreeSet<&HostId> = working
            .filter(|other| is_heard(other) && self.hosts.get(*other).is_none_or(&is_harmless))
            .collect();
        let connected = sound.iter().filter(|other| {
            let troubled = self.links.get(**other).into_iter().flatten().filter(|(_, it)| !is_harmless(it));
            let measured = witnesses.get(**other).filter(|_| cause == Some(Impairment::LossyNetwork));
            let unproven = measured.into_iter().flat_map(|witness| witness.vitals.loss_percent.keys());
            !troubled.map(|(to, _)| to).chain(unproven).any(|to| sound.contains(to))
        });
        let has_members = |host: &HostId| state.members_on(host).any(|(_, member)| member.is_planned());
        let counted = state.hosts.iter().filter(|(other, host)| host.receives_plans() || has_members(other));
        connected.count() * 2 > counted.count()
    }
}
