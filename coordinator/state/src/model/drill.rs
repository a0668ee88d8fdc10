//! The drill file, and the progress of a running drill.

use std::collections::BTreeMap;

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::reason::Reason;
use muster_model::spec::{Size, Span};
use muster_model::time::{Millis, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The format of drill file that this version reads.
pub const DRILL_FORMAT: u32 = 1;
/// Fewer writes per second would miss a gap of half a second.
pub const WRITES_PER_SECOND_MIN: u32 = 20;
/// The maximum number of writes per second that a drill may ask for.
const WRITES_PER_SECOND_MAX: u32 = 1_000;
/// The minimum duration of a fault that ends automatically.
const HOLD_MIN: Millis = Millis::seconds(1);
/// A daemon that is away for less may not be noticed.
const HOST_HOLD_MIN: Millis = Millis::seconds(5);
const HOLD_MAX: Millis = Millis::seconds(600);
/// The maximum of `hold`, `warmup` and `observe`.
const SPAN_MAX: Millis = Millis::seconds(3_600);
const LOAD_MIN: Size = Size(64 << 10);
const LOAD_MAX: Size = Size(16 << 20);
const PATH_LEN_MAX: usize = 512;
const PATH_PUNCTUATION: &str = "-._~/?=&%+,:";

/// A drill file.
#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrillSpec {
    /// Format of the file, see [`DRILL_FORMAT`].
    pub drill: u32,
    /// The name of the drill.
    pub name: Name,
    /// The service to test.
    pub service: Name,
    /// The role of the member that the fault is injected into.
    #[serde(default)]
    pub target: Target,
    /// The fault to inject.
    pub fault: Fault,
    /// Who injects the fault.
    #[serde(default, skip_serializing_if = "is_agent")]
    pub by: Injector,
    /// How long the fault lasts: a killed container is not restarted, and a frozen one stays frozen. With `0s`, a killed
    /// container follows the normal restart policy.
    #[serde(default = "no_time")]
    pub hold: Span,
    /// Writes per second of the drill's writer.
    #[serde(default = "default_writes")]
    pub writes_per_second: u32,
    /// For a database: bytes per second that are also written to scratch data, such as `4MiB`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<Size>,
    /// For an app: the path and query to request through the gateway. The default is the path of its HTTP probe, or else of
    /// its route.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// How long the drill writes before it injects the fault.
    #[serde(default = "default_warmup")]
    pub warmup: Span,
    /// Longest time from the fault until the service must be healthy again.
    #[serde(default = "default_observe")]
    pub observe: Span,
    /// The limits that the drill must meet to pass.
    #[serde(default)]
    pub thresholds: Thresholds,
}

const fn no_time() -> Span {
    Span(Millis(0))
}
const fn default_writes() -> u32 {
    50
}
const fn default_warmup() -> Span {
    Span(Millis::seconds(5))
}
const fn default_observe() -> Span {
    Span(Millis::seconds(90))
}

/// The role of the member that a drill targets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// The member that accepts writes.
    #[default]
    Leader,
    /// A member that does not accept writes.
    Replica,
    /// The synchronous standby, which confirms each write before the client gets its response.
    SyncStandby,
}

/// The fault that a drill injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// The target's container is killed by its agent.
    KillContainer,
    /// The containers of all members of the service are killed at once, each by its agent.
    FullOutage,
    /// All processes of the target's container are frozen.
    Freeze,
    /// The target's whole host is lost.
    KillHost,
    /// The target's host cannot exchange packets with other hosts and coordinators. Its members keep running.
    Partition,
    /// The target's host receives no packets from other hosts and coordinators, but can still send. Its members keep
    /// running.
    PartitionOneWay,
    /// The Docker daemon of the target's host is stopped.
    StopDocker,
    /// The agent of the target's host is stopped.
    StopAgent,
    /// The leading coordinator is killed. `target` is ignored.
    KillCoordinator,
    /// A host of the gateway that serves the app is lost. `target` is ignored.
    KillGatewayHost,
    /// The target's server process is suspended, while the other processes of its container continue.
    HangProcess,
    /// Writes to the disk of the target's host do not complete.
    SlowDisk,
    /// The target's host loses 30 % of the packets that it receives through the mesh.
    LossyNetwork,
}

/// Who injects a drill's fault.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Injector {
    /// The agent of the target's host injects the fault and reverts it.
    #[default]
    Agent,
    /// An operator or a script cuts the host's power, and then reports `fault-done`.
    Outside,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_agent(by: &Injector) -> bool {
    *by == Injector::Agent
}

/// The limits that a drill must meet to pass.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Thresholds {
    /// The maximum time without an acknowledged write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rto: Option<Span>,
    /// The maximum number of acknowledged writes that may be missing afterwards.
    pub lost: u64,
    /// Whether the thresholds also apply to the other services that a host fault affects. The default is true, except for `kill-host`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_services: Option<bool>,
}

impl Fault {
    /// Whether it targets a host or its daemons, rather than the containers of one service.
    #[must_use]
    pub const fn is_host_fault(self) -> bool {
        !matches!(self, Self::KillContainer | Self::FullOutage | Self::Freeze | Self::HangProcess)
    }

    /// It affects the members of every service on its host.
    #[must_use]
    pub const fn hits_neighbours(self) -> bool {
        self.is_host_fault() && !matches!(self, Self::KillCoordinator)
    }

    /// Its host is lost, as in a power cut.
    #[must_use]
    pub const fn kills_host(self) -> bool {
        matches!(self, Self::KillHost | Self::KillGatewayHost)
    }

    /// It can take a coordinator out of the quorum.
    #[must_use]
    pub const fn hits_coordinators(self) -> bool {
        matches!(self, Self::Partition | Self::PartitionOneWay | Self::KillCoordinator | Self::SlowDisk)
    }

    /// Muster 0.2 does not know it.
    #[must_use]
    pub const fn needs_format_4(self) -> bool {
        matches!(self, Self::HangProcess | Self::SlowDisk | Self::LossyNetwork)
    }

    /// Muster 0.1 does not know it.
    #[must_use]
    pub const fn needs_format_3(self) -> bool {
        self.is_host_fault() && !matches!(self, Self::KillHost)
    }
}

/// Whether a drill may request this path. The characters exclude placeholders and anything that needs escaping.
#[must_use]
pub fn is_request_path(path: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || PATH_PUNCTUATION.as_bytes().contains(&byte);
    path.starts_with('/') && path.len() <= PATH_LEN_MAX && path.bytes().all(allowed)
}

impl DrillSpec {
    /// An agent injects a fault into its host, which can affect other services too.
    #[must_use]
    pub fn takes_a_host(&self) -> bool {
        self.fault.is_host_fault() && self.by == Injector::Agent
    }

    /// The first validation error, if there is one.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        self.invalid_field().map(|(_, problem)| problem)
    }

    /// The first invalid field, and a message that names it.
    #[must_use]
    pub fn invalid_field(&self) -> Option<(&'static str, String)> {
        if self.drill != DRILL_FORMAT {
            let format = self.drill;
            let problem =
                format!("`drill: {format}` is not supported; this version reads format {DRILL_FORMAT}");
            return Some(("drill", problem));
        }
        if !(WRITES_PER_SECOND_MIN..=WRITES_PER_SECOND_MAX).contains(&self.writes_per_second) {
            let problem =
                format!("`writes_per_second` must be {WRITES_PER_SECOND_MIN} to {WRITES_PER_SECOND_MAX}");
            return Some(("writes_per_second", problem));
        }
        if self.load.is_some_and(|load| !(LOAD_MIN.0..=LOAD_MAX.0).contains(&load.0)) {
            return Some(("load", format!("`load` must be {LOAD_MIN} to {LOAD_MAX} (per second)")));
        }
        if self.by == Injector::Outside && !self.fault.kills_host() {
            return Some((
                "by",
                "`by: outside` requires `fault: kill-host` or `kill-gateway-host`".to_owned(),
            ));
        }
        if self.path.as_deref().is_some_and(|path| !is_request_path(path)) {
            let problem = format!(
                "`path` must start with `/` and have at most {PATH_LEN_MAX} letters, digits and `{PATH_PUNCTUATION}`"
            );
            return Some(("path", problem));
        }
        let least = if self.fault.needs_format_3() { HOST_HOLD_MIN } else { HOLD_MIN };
        let lasts = matches!(self.fault, Fault::Freeze | Fault::HangProcess) || self.takes_a_host();
        if lasts && !(least..=HOLD_MAX).contains(&self.hold.0) {
            return Some((
                "hold",
                format!("`hold` must be {} to {} for this fault", Span(least), Span(HOLD_MAX)),
            ));
        }
        let spans = [("hold", self.hold), ("warmup", self.warmup), ("observe", self.observe)];
        let long = spans.into_iter().find(|(_, span)| span.0 > SPAN_MAX);
        long.map(|(name, _)| (name, format!("`{name}` may be at most {}", Span(SPAN_MAX))))
    }
}

/// The current step of a drill.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrillStep {
    /// Waits until the writer runs and writes steadily.
    Writer,
    /// Waits for the end of the warm-up.
    WarmUp,
    /// The agent has the task to inject the fault.
    Fault,
    /// Waits for an external fault, which is reported with `fault-done`.
    AwaitFault,
    /// Waits until the service is healthy again, or `observe` has elapsed.
    Observe,
    /// The writer checks which of its writes survived.
    Verify,
    /// The writer is removed; then the drill ends.
    CleanUp,
}

/// The stored progress of a running drill.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DrillProgress {
    /// The internal service that is its writer.
    pub writer: Option<Name>,
    /// The member that the fault is injected into.
    pub target: Option<MemberId>,
    /// That member's host.
    pub target_host: Option<HostId>,
    /// The target's count of primary role releases before the fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub releases: Option<u32>,
    /// When the fault was injected.
    pub fault_at: Option<Timestamp>,
    /// When the service was healthy again.
    pub healthy_at: Option<Timestamp>,
    /// The result of the writer's verification.
    pub summary: Option<serde_json::Value>,
    /// Why it failed.
    pub failure: Option<Reason>,
    /// When `fault-done` was received.
    pub fault_said: Option<Timestamp>,
    /// The other services that a host fault affects, and that are measured. Only in state format 3.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub others: BTreeMap<Name, OtherService>,
    /// Affected services that are not measured, and why. Only in state format 3.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unmeasured: BTreeMap<Name, Reason>,
    /// What identified the daemon before it was stopped. Cleared when the fault is seen to have an effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub daemon_before: Option<String>,
}

/// The measurement of another affected service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OtherService {
    /// The internal service that is its writer.
    pub writer: Name,
    /// The writer's result; absent if it did not verify its writes.
    pub summary: Option<serde_json::Value>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_built_in_drill_is_valid() {
        for built_in in muster_spec::drills::ALL {
            let (drill, _) = muster_spec::parse_document::<DrillSpec>(built_in.yaml).unwrap();
            assert_eq!((drill.name.as_str(), drill.problem()), (built_in.name, None));
        }
    }

    #[test]
    fn a_host_fault_needs_a_hold_and_a_path_is_plain_text() {
        let invalid = |fields: &str| {
            let json = format!(r#"{{"drill":1,"name":"a","service":"b",{fields}}}"#);
            serde_json::from_str::<DrillSpec>(&json).unwrap().invalid_field().map(|(field, _)| field)
        };
        assert_eq!(invalid(r#""fault":"kill-host","hold":"1s""#), None);
        assert_eq!(invalid(r#""fault":"stop-docker","hold":"4s""#), Some("hold"));
        assert_eq!(invalid(r#""fault":"partition","hold":"11m""#), Some("hold"));
        assert_eq!(invalid(r#""fault":"partition","hold":"5s","by":"outside""#), Some("by"));
        assert_eq!(invalid(r#""fault":"kill-gateway-host","by":"outside","path":"/a?b=c""#), None);
        for path in ["a", "/a b", "/${secret:b/admin}", "/a\\r\\n"] {
            assert_eq!(invalid(&format!(r#""fault":"kill-container","path":"{path}""#)), Some("path"));
        }
    }

    #[test]
    fn a_drill_file_is_strict_and_its_numbers_have_limits() {
        let json = r#"{"drill":1,"name":"kill-primary","service":"pg-main","fault":"kill-container"}"#;
        let drill: DrillSpec = serde_json::from_str(json).unwrap();
        assert_eq!(drill.problem(), None);
        assert_eq!(drill.target, Target::Leader);
        let many = DrillSpec { writes_per_second: 5_000, ..drill.clone() };
        assert!(many.problem().unwrap().contains("writes_per_second"));
        let old = DrillSpec { drill: 2, ..drill };
        assert!(old.problem().unwrap().contains("format 1"));
        assert!(serde_json::from_str::<DrillSpec>(&json.replace("\"drill\"", "\"dril\"")).is_err());
    }
}
