//! The parts of a drill's report that are shown, and the words for them that all formats share.

use muster_model::time::{Millis, Timestamp};
use serde::{Deserialize, Serialize};

/// A report. Any part may be missing: the drill may have failed early, or an older version may have stored it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct DrillReport {
    /// The number of its operation.
    pub run: Option<u64>,
    /// The drill's name.
    pub drill: String,
    #[serde(flatten)]
    pub(super) main: Measured,
    pub(super) services: Vec<Measured>,
    pub(super) unmeasured: Vec<Unmeasured>,
    pub(super) outside: Option<super::OutsideReport>,
    fault: String,
    target: Option<String>,
    host: Option<String>,
    pub(super) started: Option<Timestamp>,
    pub(super) fault_at: Option<Timestamp>,
    pub(super) healthy_after_ms: Option<Millis>,
    pub(super) unacknowledged_present: Option<u64>,
    acted: Option<String>,
    pub(super) thresholds: Thresholds,
    pub(super) timeline: Vec<(Timestamp, String, String)>,
    /// The timeline and the latency are no longer stored.
    pub(super) trimmed: bool,
    /// All thresholds were met.
    pub passed: bool,
    /// The thresholds that were missed.
    pub missed: Vec<String>,
    /// Why it did not complete.
    pub failure: Option<String>,
}

/// What was measured for one service.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Measured {
    pub service: String,
    pub rto_ms: Option<Millis>,
    pub lost: Option<u64>,
    pub writer: Option<Writer>,
    phases: Phases,
    fallback: Option<Fallback>,
}

/// An affected service that had no writer.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Unmeasured {
    pub service: String,
    pub reason: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Thresholds {
    pub rto_ms: Option<Millis>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Phases {
    detection_ms: Option<Millis>,
    fencing_ms: Option<Millis>,
    promotion_ms: Option<Millis>,
    reconnection_ms: Option<Millis>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Fallback {
    text: String,
}

/// What the writer counted.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Writer {
    protocol: Option<String>,
    pub acked: Option<u64>,
    pub unknown: Option<u64>,
    pub gaps: Vec<Gap>,
    pub latency: Option<Latency>,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(default)]
pub struct Gap {
    pub from_ms: Timestamp,
    pub ms: Millis,
}

/// The slowest acknowledged write of each step.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Latency {
    pub from_ms: Timestamp,
    pub step_ms: u64,
    pub max_ms: Vec<Option<u64>>,
    /// The steps in which a write was not acknowledged.
    pub failed: Vec<usize>,
}

/// How a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Passed,
    /// It completed, and missed a threshold.
    Missed,
    /// It did not complete.
    Failed,
}

impl Verdict {
    pub const fn word(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Missed => "missed",
            Self::Failed => "failed",
        }
    }
}

impl DrillReport {
    /// The empty report of a drill that did not get far enough to have one.
    #[must_use]
    pub fn of(drill: &str, service: &str) -> Self {
        let main = Measured { service: service.to_owned(), ..Measured::default() };
        Self { drill: drill.to_owned(), main, ..Self::default() }
    }

    /// The service that was tested.
    #[must_use]
    pub fn service(&self) -> &str {
        &self.main.service
    }

    /// One line for lists: `RTO 0.4s, 0 of 4213 acknowledged writes lost`.
    #[must_use]
    pub fn summary(&self) -> String {
        format!("RTO {}, {}", super::span(self.main.rto_ms), self.main.losses())
    }

    /// The parts that the web console shows.
    #[must_use]
    pub fn for_console(&self) -> muster_ui::DrillResult {
        muster_ui::DrillResult {
            drill: self.drill.clone(),
            fault: self.what(),
            verdict: self.verdict().word(),
            problem: self.problem(),
            rto: self.measured_rto(),
            limit: self.thresholds.rto_ms,
            losses: self.main.losses(),
            phases: self.measured_rto().map(|_| self.main.parts()).unwrap_or_default(),
        }
    }

    /// Removes the timeline's events for these lines of the operation's log, which were printed as progress.
    pub fn omit(&mut self, log: &[(Timestamp, String)]) {
        self.timeline
            .retain(|(at, _, event)| !log.iter().any(|(when, line)| when == at && event.contains(line)));
    }

    pub(super) const fn verdict(&self) -> Verdict {
        match (&self.failure, self.passed) {
            (Some(_), _) => Verdict::Failed,
            (None, true) => Verdict::Passed,
            (None, false) => Verdict::Missed,
        }
    }

    /// Why it did not pass.
    pub(super) fn problem(&self) -> Option<String> {
        self.failure.clone().or_else(|| (!self.passed).then(|| self.missed.join("; ")))
    }

    /// The RTO, if the run completed and so counts for a trend.
    pub(super) fn measured_rto(&self) -> Option<Millis> {
        self.main.rto_ms.filter(|_| self.failure.is_none())
    }

    /// `kill-container of pg-main/1 on h1`
    pub(super) fn what(&self) -> String {
        let place = match (&self.target, &self.host) {
            _ if self.fault.is_empty() => return "unknown".to_owned(),
            (Some(target), Some(host)) => format!("{target} on {host}"),
            (Some(one), None) | (None, Some(one)) => one.clone(),
            (None, None) => self.main.service.clone(),
        };
        format!("{} of {place}", self.fault)
    }

    /// Describes the value of `acted`.
    pub(super) fn recovery(&self) -> Option<&str> {
        Some(match self.acted.as_deref()? {
            "fenced failover" => "failover after the host was fenced",
            "release" => "failover after the agent confirmed the stop",
            "the engine's own timeout" => "failover after the database's own timeout",
            "it leads again" => "the same primary",
            other => other,
        })
    }

    /// Seconds since the fault.
    pub(super) fn offset(&self, at: Timestamp) -> String {
        let Some(fault) = self.fault_at else { return String::new() };
        let (sign, span) = if at < fault { ('-', fault.since(at)) } else { ('+', at.since(fault)) };
        format!("{sign}{}.{}s", span.0 / 1000, span.0 % 1000 / 100)
    }
}

impl Measured {
    /// The writer sent HTTP requests, so there are no writes to lose.
    pub fn is_http(&self) -> bool {
        self.writer.as_ref().is_some_and(|writer| writer.protocol.as_deref() == Some("http"))
    }

    pub fn has_losses(&self) -> bool {
        self.lost.is_some_and(|lost| lost > 0)
    }

    pub fn rto_meaning(&self) -> &'static str {
        match self.is_http() {
            true => "the longest time between two successful requests",
            false => "the longest time between two acknowledged writes",
        }
    }

    pub fn losses(&self) -> String {
        let (acked, failed) = self.writer.as_ref().map_or((None, None), |it| (it.acked, it.unknown));
        match (self.lost, acked) {
            (_, Some(acked)) if self.is_http() => {
                format!("{acked} requests succeeded, {} failed", failed.unwrap_or(0))
            }
            (None, _) => "lost writes unknown".to_owned(),
            (Some(lost), Some(of)) => format!("{lost} of {of} acknowledged writes lost"),
            (Some(lost), None) => format!("{lost} acknowledged writes lost"),
        }
    }

    /// Every phase in order, also those that do not apply.
    pub const fn all_phases(&self) -> [(&'static str, Option<Millis>); 4] {
        [
            ("detection", self.phases.detection_ms),
            ("fencing", self.phases.fencing_ms),
            ("promotion", self.phases.promotion_ms),
            ("reconnection", self.phases.reconnection_ms),
        ]
    }

    /// The phases that apply, in order.
    pub fn phases(&self) -> Vec<(&'static str, Millis)> {
        self.all_phases().into_iter().filter_map(|(name, span)| Some((name, span?))).collect()
    }

    /// The phases, or the outage as one part if it has none.
    pub fn parts(&self) -> Vec<(&'static str, Millis)> {
        let phases = self.phases();
        if phases.is_empty() { self.rto_ms.map(|rto| ("outage", rto)).into_iter().collect() } else { phases }
    }

    /// `detection 2.5s, reconnection 400ms`
    pub fn phase_list(&self) -> Option<String> {
        let phases: Vec<String> = self.phases().iter().map(|(name, span)| format!("{name} {span}")).collect();
        (!phases.is_empty()).then(|| phases.join(", "))
    }

    /// The longest gap between acknowledgements.
    pub fn outage(&self) -> Option<Gap> {
        self.writer.as_ref()?.gaps.iter().copied().max_by_key(|gap| gap.ms)
    }

    pub fn fallback_note(&self) -> Option<String> {
        self.fallback.as_ref().map(|why| format!("the failover was left to the database: {}", why.text))
    }
}
