//! The inputs of a member's rendering, and their hash.
//! Equal inputs are never rendered again, so upgrading the coordinator changes no running member. When they
//! change, an existing member is rendered without the corrections that its owner has not accepted (ADR 41).

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::sync::Arc;

use muster_model::backup::Assignment;
use muster_model::capabilities::PROBE_HEADERS;
use muster_model::ids::{MemberId, Name, Revision};
use muster_model::plan::{Ask, Attachment, Guard, OnChange, PROBE_HEADERS_FEATURE, Rendered, hash_of};
use muster_model::spec::{BackupSpec, Detection, NetworkSpec, ServiceSpec};
use serde::Serialize;

use super::telemetry::targets;
use crate::facts::{child_peers, peer, peers_and_outgoing, peers_of};
use crate::kind::correction::{self, Correction};
use crate::kind::discovery::TargetGroup;
use crate::kind::forwarders::Forwarders;
use crate::kind::routing::Routing;
use crate::kind::tls;
use crate::kind::{Kind, Peer, RenderContext, Used, parts};
use crate::kinds::{self, backup::is_backup};
use crate::state::format::FORMAT_4;
use crate::state::{Member, Rendering, State};

/// Lists the networks of a member that has changed them, so that each such change needs a new container.
const NETWORKS_FILE: &str = "/muster/.networks";

/// Spec, members and children's members of a service that another one connects to.
type UsedInputs<'a> = (&'a ServiceSpec, &'a [Peer], &'a BTreeMap<Name, Vec<Peer>>);

/// The rendering inputs that a service's members share. It must include all that a kind reads, or a change would go
/// unnoticed. Reordering or renaming fields changes the hash, and renders every member again.
#[derive(Serialize)]
struct Inputs<'a> {
    platform_id: &'a str,
    networks: BTreeMap<&'a Name, Option<NetworkSpec>>,
    mtu: u16,
    detection: Detection,
    service: &'a Name,
    spec: &'a ServiceSpec,
    peers: &'a [Peer],
    children: &'a BTreeMap<Name, Vec<Peer>>,
    owner: Option<(&'a Name, &'a ServiceSpec, &'a [Peer])>,
    uses: BTreeMap<&'a Name, UsedInputs<'a>>,
    /// The used services that are reached over TLS.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    secured: BTreeSet<&'a Name>,
    /// See [`crate::state::Pins::replaced`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    contents: &'a BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    secret_versions: &'a BTreeMap<String, u64>,
    #[serde(skip_serializing_if = "Routing::is_empty")]
    routing: &'a Routing,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    targets: &'a [TargetGroup],
    #[serde(skip_serializing_if = "Vec::is_empty")]
    host_mounts: Vec<muster_model::host_mount::HostMount>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<(&'a BackupSpec, &'a [Name])>,
    /// See [`crate::kind::Policy::file_revision`].
    #[serde(skip_serializing_if = "Option::is_none")]
    file_revision: Option<NonZeroU32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    forwarders: Option<&'a Forwarders>,
}

/// One revision of a service, with the peers and related services that its members are rendered from.
pub struct Source<'a> {
    state: &'a State,
    service: &'a Name,
    kind: &'static dyn Kind,
    spec: &'a ServiceSpec,
    revision: Revision,
    networks: Vec<Name>,
    peers: Vec<Peer>,
    children: BTreeMap<Name, Vec<Peer>>,
    owner: Option<(&'a Name, &'a ServiceSpec, Vec<Peer>)>,
    uses: BTreeMap<Name, Used<'a>>,
    contents: BTreeMap<&'a str, &'a str>,
    secret_versions: BTreeMap<String, u64>,
    routing: Routing,
    forwarders: Option<Forwarders>,
    targets: Vec<TargetGroup>,
    backup_keys: Vec<Name>,
    hash: String,
}

impl<'a> Source<'a> {
    /// `None` if the revision is no longer stored, or needs a secret that has no value.
    #[must_use]
    pub fn new(state: &'a State, service: &Name, revision: Revision) -> Option<Self> {
        let (service, row) = state.services.get_key_value(service)?;
        let spec: &ServiceSpec = row.spec_at(revision)?;
        let kind = kinds::kind(spec.kind.as_str())?;
        let owner = row.parent.as_ref().and_then(|parent| {
            let (name, owner) = state.services.get_key_value(&parent.owner)?;
            let members = if kind.policy(spec).follows_outgoing { peers_and_outgoing } else { peers_of };
            Some((name, &*owner.spec, members(state, name)))
        });
        let uses = kind.reads(spec).into_iter().filter_map(|name| {
            let used = state.services.get(&name)?;
            let row =
                Used { spec: &used.spec, peers: peers_of(state, &name), children: child_peers(state, &name) };
            Some((name, row))
        });
        let mut source = Self {
            state,
            service,
            kind,
            spec,
            revision,
            networks: kind.layout(service, spec).networks,
            peers: peers_of(state, service),
            children: child_peers(state, service),
            owner,
            uses: uses.collect(),
            contents: row.pins.replaced(revision),
            secret_versions: super::secret_versions::rotated(state, row, spec)
                .into_iter()
                .chain(super::secret_versions::of(state, spec)?)
                .collect(),
            routing: super::routing::of(state, service, spec),
            forwarders: super::forwarders::of(state, service),
            targets: targets::shared(state, spec),
            backup_keys: crate::facts::secrets::backup_keys(state, service),
            hash: String::new(),
        };
        source.hash = source.hash()?;
        Some(source)
    }

    fn owner(&self) -> Option<(&'a Name, &'a ServiceSpec, &[Peer])> {
        self.owner.as_ref().map(|(name, spec, peers)| (*name, *spec, peers.as_slice()))
    }

    fn hash(&self) -> Option<String> {
        let platform = self.state.platform.as_ref()?;
        let offered = |used: &Used<'_>| {
            let kind = kinds::kind(used.spec.kind.as_str());
            kind.is_some_and(|kind| {
                let shown_by = kind.provider().map(|kind| kind.shown_by(&used.peers, &used.children));
                tls::offered(kind.policy(used.spec).tls, shown_by.unwrap_or(&used.peers))
            })
        };
        let secured = self.uses.iter().filter(|(_, used)| offered(used));
        let uses = self.uses.iter().map(|(name, u)| (name, (u.spec, u.peers.as_slice(), &u.children)));
        let backup = platform.spec.backup.as_ref().filter(|_| is_backup(self.spec));
        Some(hash_of(&Inputs {
            platform_id: &platform.id,
            networks: self.networks.iter().map(|name| (name, platform.spec.network(name))).collect(),
            mtu: platform.spec.mesh.mtu,
            detection: platform.spec.detection,
            service: self.service,
            spec: self.spec,
            peers: &self.peers,
            children: &self.children,
            owner: self.owner(),
            uses: uses.collect(),
            secured: secured.map(|(name, _)| name).collect(),
            contents: &self.contents,
            secret_versions: &self.secret_versions,
            routing: &self.routing,
            targets: &self.targets,
            host_mounts: crate::model::host_mounts::resolve(&platform.spec, self.spec),
            backup: backup.map(|backup| (backup, self.backup_keys.as_slice())),
            // Only once no older coordinator can become the leader and render the old file again.
            file_revision: NonZeroU32::new(self.kind.policy(self.spec).file_revision)
                .filter(|_| self.state.format >= FORMAT_4),
            forwarders: self.forwarders.as_ref(),
        }))
    }

    /// A member's addresses at this revision: empty if they are its present ones, and absent until all are reserved.
    fn new_addresses(&self, member: &Member) -> Option<Vec<Attachment>> {
        let wanted = || member.held_addresses().filter(|held| self.networks.contains(&held.network));
        if self.state.format < FORMAT_4 || !self.kind.policy(self.spec).changes_networks {
            return Some(Vec::new());
        }
        let is_complete = self.networks.iter().all(|network| member.holds_address_in(network));
        is_complete
            .then(|| if wanted().eq(&member.addresses) { Vec::new() } else { wanted().cloned().collect() })
    }

    /// One of its members; absent if it lacks an address, or its host is not known or does not have the volumes that it mounts.
    #[must_use]
    pub fn draft(&self, id: MemberId, member: &Member) -> Option<Draft<'_>> {
        let mut me = peer(self.state, id, member)?;
        let new_addresses = self.new_addresses(member)?;
        if !new_addresses.is_empty() {
            me.addresses = new_addresses.iter().map(|it| (it.network.clone(), it.address)).collect();
        }
        let is_here = |owner: &Name| {
            self.uses.get(owner).is_some_and(|owner| owner.peers.iter().any(|peer| peer.host == me.host))
        };
        if !self.kind.volume_owners(self.spec).iter().all(is_here) {
            return None;
        }
        let formed = self.state.services.get(self.service).is_some_and(|row| row.formed);
        let newcomer = formed && !member.has_data && self.kind.policy(self.spec).marks_newcomers;
        let targets = targets::control_plane(self.state, self.spec, &member.host);
        let assignment =
            is_backup(self.spec).then(|| super::backup::assignment(self.state, self.service, me.slot));
        let stored = member.rendering.as_ref().map(|it| (it.revision, Arc::clone(&it.rendered)));
        let sends_headers = self.kind.policy(self.spec).probe_headers
            && PROBE_HEADERS.is_available(self.state.format, &self.state.hosts.get(&member.host)?.facts);
        Some(Draft {
            source: self,
            me,
            new_addresses,
            joins_existing: member.joins_existing,
            newcomer,
            sends_headers,
            targets,
            assignment,
            stored,
        })
    }
}

/// A member about to be rendered.
pub struct Draft<'a> {
    source: &'a Source<'a>,
    me: Peer,
    /// See [`Rendering::addresses`].
    new_addresses: Vec<Attachment>,
    joins_existing: bool,
    newcomer: bool,
    /// Its health check has headers, and its agent and all coordinators support them.
    sends_headers: bool,
    /// The scrape targets that depend on its host.
    targets: Vec<TargetGroup>,
    /// Absent unless it is a backup container.
    assignment: Option<Assignment>,
    /// Its present rendering, with the revision; absent for a new member.
    stored: Option<(Revision, Arc<Rendered>)>,
}

impl Draft<'_> {
    /// Hash of everything that the result depends on.
    #[must_use]
    pub fn inputs(&self) -> String {
        let inputs = (&self.source.hash, &self.me, self.joins_existing);
        // Optional inputs are hashed only when set, so that other members keep their hashes.
        let hash = if self.newcomer { hash_of(&(inputs, "newcomer")) } else { hash_of(&inputs) };
        let hash = if self.assignment.is_none() { hash } else { hash_of(&(hash, &self.assignment)) };
        let hash = if self.sends_headers { hash_of(&(hash, PROBE_HEADERS_FEATURE)) } else { hash };
        if self.targets.is_empty() { hash } else { hash_of(&(hash, &self.targets)) }
    }

    /// The rendering; absent before `init`, or if a manifest's template fails.
    #[must_use]
    pub fn render(&self, inputs: String) -> Option<Rendering> {
        let (current, guard) = self.current(self.source)?;
        let rendered = self.uncorrected(&current).unwrap_or(current);
        let container_hash = rendered.container_hash();
        let hash = Rendering::hash(&rendered, guard.as_ref());
        Some(Rendering {
            revision: self.source.revision,
            inputs,
            container_hash,
            hash,
            rendered: rendered.into(),
            guard: guard.map(Into::into),
            addresses: self.new_addresses.clone(),
        })
    }

    /// What the member would run with all corrections.
    #[must_use]
    pub fn corrected(&self) -> Option<Rendered> {
        Some(self.current(self.source)?.0)
    }

    /// `current` without the corrections that the member lacks and its owner has not accepted. Absent if there are none, if the
    /// member needs a new container anyway, or if withholding them would hide a change of the spec.
    fn uncorrected(&self, current: &Rendered) -> Option<Rendered> {
        let (source, (revision, stored)) = (self.source, self.stored.as_ref()?);
        let is_withheld =
            |it: &&Correction| it.is_added(stored, current) && !source.spec.corrections.contains(it.code);
        let withheld: Vec<&Correction> =
            source.kind.corrections(source.spec).iter().filter(is_withheld).collect();
        if withheld.is_empty() {
            return None;
        }
        let kept = correction::withhold(&withheld, current, stored);
        let hides_change = *revision != source.revision
            && Source::new(source.state, source.service, *revision)
                .and_then(|earlier| self.current(&earlier))
                .is_some_and(|(before, _)| correction::hides_change(&withheld, &before, current));
        (kept.container_hash() == stored.container_hash() && !hides_change).then_some(kept)
    }

    /// What the kind renders for this member from `source`, with all corrections.
    fn current(&self, source: &Source<'_>) -> Option<(Rendered, Option<Guard>)> {
        let platform = source.state.platform.as_ref()?;
        let context = RenderContext {
            platform_id: &platform.id,
            platform: &platform.spec,
            service: source.service,
            spec: source.spec,
            me: &self.me,
            peers: &source.peers,
            children: &source.children,
            owner: source.owner(),
            uses: &source.uses,
            joins_existing: self.joins_existing,
            newcomer: self.newcomer,
            secret_versions: &source.secret_versions,
            routing: &source.routing,
            forwarders: source.forwarders.as_ref(),
            targets: &[self.targets.as_slice(), &source.targets].concat(),
            assignment: &self.assignment.clone().unwrap_or_default(),
            backup_keys: &source.backup_keys,
        };
        let (mut rendered, guard) = (source.kind.try_render(&context)?, source.kind.stop_guard(&context));
        rendered.content = source.contents.get(rendered.image.as_str()).map(|id| (*id).to_owned());
        // Set before the first service exists, so it is not among the hashed inputs.
        if source.state.is_drill_copy() && !is_backup(source.spec) {
            rendered.options.egress = false;
        }
        for check in &mut rendered.probes {
            if !self.sends_headers
                && let Ask::Http(ask) = &mut check.probe.ask
            {
                ask.headers.clear();
            }
        }
        let mut stored_files = self.stored.iter().flat_map(|(_, stored)| &stored.files);
        if !self.new_addresses.is_empty() || stored_files.any(|file| file.path == NETWORKS_FILE) {
            let names: Vec<&str> = self.me.addresses.keys().map(Name::as_str).collect();
            rendered.files.push(parts::file(NETWORKS_FILE, names.join("\n"), 0o444, OnChange::Restart));
        }
        Some((rendered, guard))
    }
}
