//! What heartbeats report about a host's disk and links, and when that is a fault (ADR 48).

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::HostId;
use muster_model::observed::Impairment;
use muster_model::spec::Detection;
use muster_model::time::Millis;

/// At this loss of round trips, most transactions wait for a retransmission. Congestion alone loses far fewer.
const LOSS_PERCENT_MAX: u32 = 15;
/// Agents measure packet loss over this time.
const LOSS_WINDOW: Millis = Millis::seconds(25);

/// What a heartbeat reports besides silent hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Vitals {
    /// The fault of the host's own disk, and its duration.
    pub disk: Option<(Impairment, Millis)>,
    /// The links that have not been measured as clean, each with its lasting packet loss, which can be 0.
    pub loss_percent: BTreeMap<HostId, u32>,
    /// The hosts that have not responded since a recent outage of this one.
    pub awaited: BTreeSet<HostId>,
}

/// Evidence of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Symptom {
    pub cause: Impairment,
    pub lasted: Millis,
    /// It justifies taking the host out. A milder one only keeps it out, and keeps other hosts in.
    pub is_severe: bool,
}

impl Symptom {
    pub fn of_disk(cause: Impairment, lasted: Millis, detection: Detection) -> Self {
        Self { cause, lasted, is_severe: lasted >= detection.down_after() }
    }

    pub const fn is_severe_loss(percent: u32) -> bool {
        percent >= LOSS_PERCENT_MAX
    }

    /// `percent` is the lowest loss that any other host measures.
    pub fn of_loss(percent: u32) -> Option<Self> {
        let is_severe = Self::is_severe_loss(percent);
        (percent > 0).then_some(Self { cause: Impairment::LossyNetwork, lasted: LOSS_WINDOW, is_severe })
    }
}
