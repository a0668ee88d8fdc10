//! The interface between the platform and a kind of service, and the helpers that kinds share.
//!
//! Every kind implements [`Kind`] and [`Lifecycle`]. Its fixed properties are a [`Policy`]. The other traits are optional,
//! and a kind offers one by returning itself from the accessor of that name.
//!
//! A kind chooses no hosts. All methods are pure: the same facts give the same result on every coordinator.

pub(crate) mod accounts;
pub mod activity;
pub mod blockers;
pub mod check;
pub(crate) mod claims;
pub mod clone;
mod configurable;
pub mod connection;
mod context;
pub mod correction;
pub(crate) mod crash_hint;
pub mod defaults;
pub mod discovery;
mod drillable;
pub mod engine_version;
mod facts;
mod failover;
mod fencing;
pub mod forwarders;
pub(crate) mod front;
pub mod growth;
mod layout;
mod lifecycle;
pub(crate) mod lost_members;
pub(crate) mod metrics;
pub mod monitor;
pub mod overlap;
pub mod parts;
mod policy;
pub mod prerequisites;
mod procedure;
pub mod progress;
mod provider;
pub mod publish;
pub(crate) mod quorum;
pub mod reason;
pub mod restriction;
pub mod rotate;
pub mod routing;
pub mod settings;
pub(crate) mod settings_schema;
pub mod setup;
pub mod statements;
pub mod tls;
pub mod versions;
pub mod watchdog;

pub use configurable::{Configurable, Problem};
pub use context::{Peer, RenderContext, Used};
pub use correction::{Correction, Part};
pub use drillable::{Drillable, WriterEngine};
pub use facts::{DiskError, MemberFacts, ServiceFacts, ShutOut};
pub use failover::Failover;
pub use fencing::{Fencing, HostLoss, Promotion};
pub use layout::{Apart, Child, HostPort, Layout, SecretNeed};
pub use lifecycle::{Lifecycle, UpdateStep};
pub use monitor::Monitor;
pub use parts::{NEW_LEADER_GRACE, REPLACE_DATA_AFTER, fails_independently, why_not_ready};
pub use policy::{Affinity, Policy, Standby};
pub use procedure::{ProcedureStep, Procedures};
pub use provider::{CONSOLE, Endpoint, Provider};
pub use rotate::SecretRotation;
pub use settings_schema::schema_of;
pub use tls::{CA, CA_SECRET};

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::{HostId, Name};
use muster_model::observed::MemberStatus;
use muster_model::plan::{Class, Rendered, Watchdog};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Health;
use muster_state::model::observed::Observed;
use serde_json::Value;

/// The effect that the loss of each host would have on one service. Empty collections mean no effect.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Survivability {
    /// Hosts whose loss stops writes, with the reason.
    pub stops_writes: BTreeMap<HostId, String>,
    /// Hosts whose loss stops reads too.
    pub stops_reads: BTreeMap<HostId, String>,
    /// One sentence on the acknowledged data that a failure can lose; empty if none.
    pub may_lose: String,
    /// Hosts whose loss now could lose acknowledged data, with a description of that data.
    pub may_lose_with: BTreeMap<HostId, String>,
    /// Hosts whose loss blocks failover and replacement until an operator confirms that they are powered off.
    pub needs_confirmation: BTreeSet<HostId>,
    /// Hosts for which that is so only if they also run a client, with the reason. `facts::survivability` resolves these.
    pub needs_confirmation_with_clients: BTreeMap<HostId, String>,
}

/// One kind of service.
pub trait Kind: Lifecycle {
    /// The value of `kind:` in a spec, such as `postgres`.
    fn name(&self) -> &'static str;

    /// Validates the settings. Child services are validated by their own kind.
    fn validate(&self, name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem>;

    /// The properties that the reconcilers read.
    fn policy(&self, _spec: &ServiceSpec) -> Policy {
        Policy::DEFAULT
    }

    /// The priority of its members when a host runs short of CPU, memory or disk space.
    fn class(&self) -> Class;

    /// The slots, networks and resources that its members need. Called only with a spec that `validate` accepted.
    fn layout(&self, name: &Name, spec: &ServiceSpec) -> Layout;

    /// The child services that it needs, such as proxies.
    fn children(&self, _name: &Name, _spec: &ServiceSpec) -> Vec<Child> {
        Vec::new()
    }

    /// Secrets that must exist before its members are rendered.
    fn secrets(&self, _name: &Name, _spec: &ServiceSpec) -> Vec<SecretNeed> {
        Vec::new()
    }

    /// The services that its members connect to. Members are rendered again when their addresses change.
    fn uses(&self, _spec: &ServiceSpec) -> Vec<Name> {
        Vec::new()
    }

    /// The stored names of the secrets that its members read only when they start. Members wait for these, and a new
    /// value re-creates them.
    fn startup_secrets(&self, _spec: &ServiceSpec, _platform: &PlatformSpec) -> BTreeSet<String> {
        BTreeSet::new()
    }

    /// Those of [`Self::startup_secrets`] whose new value takes effect in a running member.
    fn live_secrets(&self, _spec: &ServiceSpec, _platform: &PlatformSpec) -> BTreeSet<String> {
        BTreeSet::new()
    }

    /// The services whose volumes its members mount. They run on the same host as those services' members.
    fn volume_owners(&self, _spec: &ServiceSpec) -> Vec<Name> {
        Vec::new()
    }

    /// The services of [`Self::uses`] that its members reach by name, each with the user to connect as. Members get a
    /// virtual address and connection files for these.
    fn logins(&self, _spec: &ServiceSpec) -> Vec<(Name, Option<String>)> {
        Vec::new()
    }

    /// Renders a member's container, files, probes and actions.
    fn render(&self, context: &RenderContext<'_>) -> Rendered;

    /// Like [`Self::render`], for a kind whose rendering can fail. The member then keeps its present rendering, if any.
    fn try_render(&self, context: &RenderContext<'_>) -> Option<Rendered> {
        Some(self.render(context))
    }

    /// The changes to [`Self::render`] for this spec that members of a released version can lack, oldest first.
    fn corrections(&self, _spec: &ServiceSpec) -> &'static [Correction] {
        &[]
    }

    /// When the agent restarts a member that runs but does not work.
    fn watchdog(&self, _rendered: &Rendered) -> Option<Watchdog> {
        None
    }

    /// Derives a member's role and readiness from its container state and probe results.
    fn interpret(&self, spec: &ServiceSpec, status: &MemberStatus) -> Observed;

    /// Completes a new observation from the last one, where one report alone would mislead.
    fn carry_over(&self, _last: &Observed, new: Observed) -> Observed {
        new
    }

    /// The health of the service, and the reasons if it is not healthy.
    fn health(&self, service: &ServiceFacts<'_>) -> Health;

    /// Why a formed service cannot commit, whatever its members' readiness. It is then shown as down; no decision reads
    /// this.
    fn write_failures(&self, _service: &ServiceFacts<'_>, _disk_error: DiskError<'_>) -> Vec<Reason> {
        Vec::new()
    }

    /// Extra lines for the service's status page, such as quorum and failover candidates.
    fn detail(&self, _service: &ServiceFacts<'_>) -> Vec<String> {
        Vec::new()
    }

    /// The effect that the loss of each host would have.
    fn survivability(&self, service: &ServiceFacts<'_>) -> Survivability;

    /// See [`Configurable`].
    fn configurable(&self) -> Option<&dyn Configurable> {
        None
    }

    /// See [`Failover`].
    fn failover(&self) -> Option<&dyn Failover> {
        None
    }

    /// See [`Fencing`].
    fn fencing(&self) -> Option<&dyn Fencing> {
        None
    }

    /// See [`Monitor`].
    fn monitor(&self) -> Option<&dyn Monitor> {
        None
    }

    /// See [`restriction::Restriction`].
    fn restriction(&self) -> Option<&dyn restriction::Restriction> {
        None
    }

    /// See [`Procedures`].
    fn procedures(&self) -> Option<&dyn Procedures> {
        None
    }

    /// See [`SecretRotation`].
    fn secret_rotation(&self) -> Option<&dyn SecretRotation> {
        None
    }

    /// See [`Drillable`].
    fn drillable(&self) -> Option<&dyn Drillable> {
        None
    }

    /// See [`routing::Routable`].
    fn routable(&self) -> Option<&dyn routing::Routable> {
        None
    }

    /// See [`Provider`].
    fn provider(&self) -> Option<&dyn Provider> {
        None
    }
}

/// Questions with a default answer for kinds that do not implement the optional trait.
impl dyn Kind + '_ {
    /// The services that its members are rendered from: those that they use, and the owners of their volumes.
    pub fn reads(&self, spec: &ServiceSpec) -> Vec<Name> {
        [self.uses(spec), self.volume_owners(spec)].concat()
    }

    /// See [`Configurable::may_become`].
    pub fn may_become(
        &self,
        name: &Name,
        present: &ServiceSpec,
        written: &ServiceSpec,
    ) -> Result<(), Problem> {
        self.configurable().map_or(Ok(()), |kind| kind.may_become(name, present, written))
    }

    /// See [`Monitor::refusal`].
    pub fn data_refusal(&self, service: &ServiceFacts<'_>, spec: &ServiceSpec) -> Option<Problem> {
        self.monitor()?.refusal(service, spec)
    }

    /// See [`Configurable::scaled`].
    pub fn scaled(&self, spec: &ServiceSpec, count: u32) -> Result<(&'static str, Value), Reason> {
        let fixed = || reason::not_scalable(self.name());
        self.configurable().ok_or_else(fixed)?.scaled(spec, count)
    }

    /// See [`Provider::endpoints`].
    pub fn endpoints(
        &self,
        name: &Name,
        spec: &ServiceSpec,
        peers: &[Peer],
        children: &BTreeMap<Name, Vec<Peer>>,
        user: Option<&str>,
    ) -> Vec<Endpoint> {
        self.provider().map(|kind| kind.endpoints(name, spec, peers, children, user)).unwrap_or_default()
    }

    /// Its [`SecretRotation`], or why its passwords cannot be rotated.
    pub fn require_rotation(&self) -> Result<&dyn SecretRotation, Reason> {
        let unsupported = || reason::rotation_unsupported(self.name());
        self.secret_rotation().ok_or_else(unsupported)
    }

    /// Whether its members bootstrap a cluster together, once, and none is ready before that.
    pub fn is_made_once(&self, name: &Name, spec: &ServiceSpec) -> bool {
        !self.policy(spec).independent_members && self.layout(name, spec).has_data
    }
}
