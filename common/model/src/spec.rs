//! The parsed spec: the platform, its networks and its services.
//!
//! Kind-specific fields stay untyped in [`ServiceSpec::settings`], so adding a kind changes nothing here. `muster-spec`
//! parses the YAML and tracks source positions.

mod backup;
mod build;
mod drill_schedule;
mod notify;
mod repository;
mod route;
mod secret;
mod settings;
mod sized_for;
mod units;

pub use backup::*;
pub use build::*;
pub use drill_schedule::ScheduledDrill;
pub use notify::*;
pub use repository::*;
pub use route::*;
pub use secret::*;
pub use settings::KindSettings;
pub use sized_for::SizedFor;
pub use units::*;

use std::collections::{BTreeMap, BTreeSet};

use ipnet::Ipv4Net;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Name;
use crate::time::Millis;

/// The format of spec file that this version reads and writes.
pub const SPEC_FORMAT: u32 = 1;

/// Everything one spec file describes.
#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlatformSpec {
    /// The version of the spec file format. Must be 1.
    pub muster: u32,
    /// Name of the platform; must be the one given at `muster-coordinator init`.
    pub platform: Name,
    /// How quickly a host without heartbeats is declared down.
    #[serde(default)]
    pub detection: Detection,
    /// The encrypted mesh between hosts.
    #[serde(default)]
    pub mesh: MeshSpec,
    /// Additional networks, and overrides of the default networks, by name.
    #[serde(default)]
    pub networks: BTreeMap<Name, NetworkSpec>,
    /// Where images come from, and how Muster's own are built.
    #[serde(default, skip_serializing_if = "ImageSettings::is_empty")]
    pub images: ImageSettings,
    /// Secrets for applications and routes, by name. Their values are never in a spec.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<Name, SecretSpec>,
    /// The hosts that the spec was written for. `muster plan` names any shortage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sized_for: Option<SizedFor>,
    /// Manifests of further programs: folders that contain `manifest.yaml`, or files, relative to the spec.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub catalog: Vec<String>,
    /// The services that manifests added, each with the service that it was added for, or with its own name if it is
    /// kept only for its data. Operators do not write it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(skip)]
    pub companions: BTreeMap<Name, Name>,
    /// Host paths that services may mount read-only, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_mounts: BTreeMap<Name, String>,
    /// Where and when every service with data is backed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSpec>,
    /// Drills that the platform runs on a schedule, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub drills: BTreeMap<Name, ScheduledDrill>,
    /// The receivers of notifications, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub notify: BTreeMap<Name, ReceiverSpec>,
    /// The services by name.
    #[serde(default)]
    pub services: BTreeMap<Name, ServiceSpec>,
}

/// Where images come from, and how Muster's own are built.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ImageSettings {
    /// Registry and path that serve Muster's own images: `muster/postgres:15` is pulled as `REGISTRY/postgres:15`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registry: Option<String>,
    /// Mirrors by registry, tried in order before the registry itself.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub mirrors: BTreeMap<String, Vec<String>>,
    /// Build arguments for Muster's own images, such as `DEBIAN_MIRROR`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub build_args: BTreeMap<String, String>,
}

impl ImageSettings {
    /// Whether nothing is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// How long a host may miss heartbeats before it is declared down.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Detection {
    /// 2.5 s: hosts of one data centre.
    Lan,
    /// 5 s: ordinary rented servers.
    #[default]
    Vps,
    /// 10 s: hosts on several continents.
    Wan,
}

impl Detection {
    /// Silence after which a host is *down*.
    #[must_use]
    pub const fn down_after(self) -> Millis {
        match self {
            Self::Lan => Millis(2_500),
            Self::Vps => Millis(5_000),
            Self::Wan => Millis(10_000),
        }
    }
}

/// Settings of the mesh. They cannot be changed while members run in its networks.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MeshSpec {
    /// The subnet from which each host gets its mesh address.
    #[schemars(with = "String")]
    pub subnet: Ipv4Net,
    /// The UDP port of WireGuard on every host.
    pub port: u16,
    /// MTU in bytes of the mesh and of every container interface.
    pub mtu: u16,
}

impl Default for MeshSpec {
    fn default() -> Self {
        Self { subnet: Ipv4Net::new_assert([10, 210, 0, 0].into(), 16), port: 51_820, mtu: 1_370 }
    }
}

/// One network that members join.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkSpec {
    /// The network's subnet, which spans all hosts.
    #[schemars(with = "String")]
    pub subnet: Ipv4Net,
    /// Whether members may connect to the internet. If omitted, a default network keeps its default.
    #[serde(default)]
    pub egress: Egress,
}

/// Whether members of a network may open connections to the internet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Egress {
    /// Outbound connections are allowed, with NAT on the host.
    Allow,
    /// Outbound connections are dropped.
    #[default]
    Deny,
}

/// The predefined networks: name, subnet and egress.
pub const DEFAULT_NETWORKS: [(&str, [u8; 4], Egress); 6] = [
    ("proxy", [172, 30, 0, 0], Egress::Allow),
    ("dbnet", [172, 31, 10, 0], Egress::Deny),
    ("cachenet", [172, 31, 20, 0], Egress::Deny),
    ("stornet", [172, 31, 30, 0], Egress::Deny),
    ("keycloaknet", [172, 31, 40, 0], Egress::Deny),
    ("monnet", [172, 31, 50, 0], Egress::Deny),
];

impl NetworkSpec {
    /// The default network of this name.
    #[must_use]
    pub fn default_of(name: &Name) -> Option<Self> {
        let (_, net, egress) = DEFAULT_NETWORKS.iter().find(|(n, ..)| *n == name.as_str())?;
        Some(Self { subnet: Ipv4Net::new_assert((*net).into(), 24), egress: *egress })
    }
}

impl PlatformSpec {
    /// The network of this name, from the spec or else from the defaults.
    #[must_use]
    pub fn network(&self, name: &Name) -> Option<NetworkSpec> {
        self.networks.get(name).cloned().or_else(|| NetworkSpec::default_of(name))
    }
}

/// The definition of one service. Its kind determines which further fields it accepts.
#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize, Deserialize)]
pub struct ServiceSpec {
    /// The kind of service, such as `postgres` or `app`.
    pub kind: Name,
    /// The hosts on which the service's members may run.
    #[serde(default)]
    pub place: PlaceSpec,
    /// The failure that writes must survive. The spec is rejected if that is impossible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survive: Option<FailureDomain>,
    /// Limits of each member's container.
    #[serde(default)]
    pub resources: ResourceSpec,
    /// How a new revision is rolled out.
    #[serde(default)]
    pub update: UpdateSpec,
    /// How long a member's host may be down before the member is replaced on another host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace_after: Option<Span>,
    /// `false` keeps Muster from restarting the service's hung members, and from fencing those on a host with a disk or
    /// network fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_repair: Option<bool>,
    /// The previous name of the service. No data is carried over, and the field is rejected while a service of that name
    /// exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renamed_from: Option<Name>,
    /// The HTTP requests that the gateway sends to this service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<RouteSpec>,
    /// `false` excludes the service from the platform's backups; a mapping overrides some of their settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<ServiceBackup>,
    /// The codes of the corrections that `muster update` accepted. Operators do not write it. Only in state
    /// format 4.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(skip)]
    pub corrections: BTreeSet<String>,
    /// The remaining fields, which the kind parses.
    #[serde(flatten)]
    #[schemars(with = "serde_json::Map<String, serde_json::Value>")]
    pub settings: KindSettings,
}

/// Where members may run.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PlaceSpec {
    /// Labels that a host must have, with these values.
    pub labels: BTreeMap<String, String>,
    /// The names of the only hosts allowed. An empty list allows all hosts.
    pub hosts: Vec<Name>,
    /// Whether the members must be on different hosts, or also in different zones.
    pub spread: FailureDomain,
    /// Allows only hosts whose data directory is on an encrypted device.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
}

/// A set of hosts that can fail together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FailureDomain {
    /// The failure domain is a single host.
    #[default]
    Host,
    /// The failure domain is all hosts of one zone.
    Zone,
}

/// The resource limits of a member's container. Each defaults to the kind's value.
#[derive(Debug, Clone, Default, PartialEq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ResourceSpec {
    /// The memory limit of each member, such as `512MiB`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<Size>,
    /// CPU limit in cores, for example 0.5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus: Option<f64>,
    /// The maximum number of processes in each member's container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pids: Option<u32>,
    /// For an app or a catalog service: a member is stopped if its volumes and its container's own files grow beyond this
    /// size, such as `20GiB`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<Size>,
}

/// How a new revision is rolled out.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct UpdateSpec {
    /// What happens when a member does not become ready in time.
    pub on_failure: OnFailure,
    /// How long each updated member may take to become ready.
    pub deadline: Span,
    /// How long an updated member must stay ready before the next one is updated.
    pub soak: Span,
    /// Time for requests in flight after a member of a routed app has left the gateways. The default is 5s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain: Option<Span>,
    /// How an app with routes moves its requests to a new revision. The default is `rolling`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strategy: Option<Strategy>,
}

/// How an app with routes moves its requests to a new revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Strategy {
    /// Members are replaced one at a time.
    Rolling,
    /// All new members start beside the old ones, and the gateways switch to them in one step.
    BlueGreen,
}

impl UpdateSpec {
    /// [`Self::drain`], or its default.
    #[must_use]
    pub fn drain_period(&self) -> Millis {
        self.drain.map_or(Millis::seconds(5), |span| span.0)
    }
}

impl Default for UpdateSpec {
    fn default() -> Self {
        Self {
            on_failure: OnFailure::Pause,
            deadline: Span(Millis(300_000)),
            soak: Span(Millis(2_000)),
            drain: None,
            strategy: None,
        }
    }
}

/// What a failed update does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnFailure {
    /// Stops after the failed member and waits for an operator.
    #[default]
    Pause,
    /// Rolls back to the previous revision automatically.
    Rollback,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_written_network_wins_over_the_default() {
        let yaml = r#"{"muster":1,"platform":"p","networks":{"dbnet":{"subnet":"10.9.0.0/24"}}}"#;
        let spec: PlatformSpec = serde_json::from_str(yaml).unwrap();
        let name = |n| Name::new(n).unwrap();
        assert_eq!(spec.network(&name("dbnet")).unwrap().subnet.to_string(), "10.9.0.0/24");
        assert_eq!(spec.network(&name("proxy")).unwrap().subnet.to_string(), "172.30.0.0/24");
        assert!(spec.network(&name("other")).is_none());
    }
}
