//! Computes each host's plan from the state. `PublishPlan` assigns its generation counter.
//!
//! A plan is sent only if the state holds the hash of exactly its content (see [`published`]). So a counter always
//! identifies one content, whichever coordinator and version is the leader.

pub mod backup;
pub mod certificates;
mod class;
mod copies;
mod disk_class;
pub(crate) mod draft;
mod entry;
mod forwarders;
pub(crate) mod links;
mod others;
pub(crate) mod probes;
pub(crate) mod routing;
pub(crate) mod rules;
pub(crate) mod secret_clients;
pub(crate) mod secret_versions;
pub mod secrets;
pub mod telemetry;
mod watchdog;
mod watches;

use std::collections::{BTreeMap, BTreeSet};

use ipnet::Ipv4Net;
use muster_model::capabilities::DISK_SPACE;
use muster_model::ids::{Generation, HostId, MemberId, Name, Revision, Slot};
use muster_model::image::pin::MemberImages;
use muster_model::network::{HostNetwork, Mesh, MeshPeer, NetworkPlan};
use muster_model::plan::{
    Act, Ask, Attachment, Copies, FloatingAddress, Guard, HostPlan, HttpAsk, Links, MemberPlan, Once, Probe,
    Rendered, RespAsk, Run, S3Ask, S3Operation, Task, TaskKind, Telemetry, Watchdog, hash_of, mark_of,
};
use muster_model::spec::Egress;
use serde::Serialize;

use self::links::AllLinks;
use self::others::Others;
use crate::facts::copies::is_sealing;
use crate::facts::{fences, fencing};
use crate::images;
use crate::kind::CA_SECRET;
use crate::state::secret_is_of;
use crate::state::{Blocks, Member, Phase, SecretRow, State};

/// The plan to send to a host. `None` until its current content is published.
#[must_use]
pub fn published(state: &State, host: &HostId) -> Option<HostPlan> {
    Plans::of(state).published(host)
}

/// Computes the plans of all hosts for one state, sharing the common parts.
pub struct Plans<'a> {
    state: &'a State,
    peers: Others<'a, MeshPeer>,
    /// By network.
    blocks: BTreeMap<&'a Name, Others<'a, Ipv4Net>>,
    shut_out: Vec<&'a Member>,
    fenced: Vec<&'a Member>,
    /// A hash of the changed secrets' versions, because a plan has only the names of secrets.
    secrets: u64,
    links: AllLinks<'a>,
    copies: copies::AllCopies<'a>,
}

impl<'a> Plans<'a> {
    /// Takes time linear in the platform's size, so reuse the result for several hosts.
    #[must_use]
    pub fn of(state: &'a State) -> Self {
        let owned = |blocks: &'a Blocks| Others::new(blocks.iter().map(|(net, block)| (&block.host, *net)));
        Self {
            state,
            peers: Others::new(peers(state)),
            blocks: state.blocks.iter().map(|(name, blocks)| (name, owned(blocks))).collect(),
            shut_out: fencing::members(state),
            fenced: fences::members(state),
            secrets: mark_of(&changed_secrets(state)),
            links: AllLinks::of(state),
            copies: copies::all(state),
        }
    }

    /// Hash of the content that a host's plan has now, whether published or not.
    #[must_use]
    pub fn content_hash(&self, host: &HostId) -> Option<String> {
        self.outline(host).map(|outline| hash_of(&outline))
    }

    /// See [`published`].
    #[must_use]
    pub fn published(&self, host: &HostId) -> Option<HostPlan> {
        let state = self.state;
        let row = state.hosts.get(host)?;
        let mut outline = self.outline(host)?;
        if row.plan_counter == 0 || hash_of(&outline) != row.plan_hash {
            return None;
        }
        if let Some(mesh) = &mut outline.network.mesh {
            mesh.peers = self.peers.rows_for(host);
        }
        for network in &mut outline.network.networks {
            network.remote = self.blocks.get(&network.name)?.rows_for(host);
        }
        let incarnation = state.platform.as_ref()?.incarnation;
        let members = outline.members.iter().filter_map(|(id, ..)| member_plan(state, &self.links, *id));
        Some(HostPlan {
            platform: outline.platform.to_owned(),
            host: host.clone(),
            generation: Generation { incarnation, counter: row.plan_counter },
            additive_only: outline.additive_only,
            members: members.collect(),
            network: outline.network,
            discard: outline.discard,
            purge: outline.purge,
            telemetry: outline.telemetry,
            copies: outline.copies,
            floating: outline.floating,
            tasks: outline.tasks.into_iter().cloned().collect(),
        })
    }

    fn outline<'b>(&'b self, host: &'b HostId) -> Option<Outline<'b>> {
        let state = self.state;
        let active: Vec<(MemberId, &Member)> =
            state.members_on(host).filter(|(_, member)| member.is_planned() || member.in_reserve).collect();
        let tasks = state.tasks.values().filter(|row| row.host == *host && row.answer.is_none());
        let mut shut_out = fencing::refused_by(state, host, &self.shut_out);
        shut_out.extend(fences::refused_by(state, host, &self.fenced));
        shut_out.sort_unstable();
        shut_out.dedup();
        let copies = self.copies.get(host).cloned().unwrap_or_default();
        let copy_rule = copies::rule(state, host, &copies).into_iter().collect();
        let network = HostNetwork {
            mesh: mesh(state, host),
            networks: networks(state, host),
            rules: [rules::rules(state, &active), telemetry::metrics::rules(state, host), copy_rule].concat(),
            shut_out,
            gateways: self.links.gateways.ports(host, &active),
        };
        let remote = network.networks.iter().filter_map(|network| self.blocks.get(&network.name));
        let images = active.iter().map(|(id, member)| (*id, images::of_member(state, member)));
        let links = active.iter().map(|(id, member)| (*id, self.links.of_member(member)));
        Some(Outline {
            platform: &state.platform.as_ref()?.id,
            additive_only: state.hosts.get(host)?.inventory.is_some(),
            peers: network.mesh.is_some().then(|| self.peers.mark(host)),
            remote: remote.map(|blocks| blocks.mark(host)).collect(),
            network,
            members: active.iter().filter_map(|(id, member)| line(state, *id, member)).collect(),
            unguarded: active
                .iter()
                .filter(|(id, row)| !is_guarded(state, *id, row))
                .map(|(id, _)| *id)
                .collect(),
            probes: active
                .iter()
                .flat_map(|(id, row)| probes::added(state, row).map(|it| (*id, it)))
                .collect(),
            watchdogs: active.iter().filter_map(|(id, row)| Some((*id, watchdog::of(state, row)?))).collect(),
            classes: active.iter().filter_map(|(id, row)| Some((*id, class::of(state, row)?))).collect(),
            disk_classes: active
                .iter()
                .filter_map(|(id, row)| Some((*id, disk_class::of(state, row)?)))
                .collect(),
            raised_memory: active
                .iter()
                .filter_map(|(id, row)| Some((*id, watches::raised_memory(state, row)?)))
                .collect(),
            accepted_restores: active
                .iter()
                .filter_map(|(id, row)| Some((*id, row.accepts_restore?)))
                .collect(),
            disk_limits: active.iter().filter_map(|(id, row)| Some((*id, disk_limit(state, row)?))).collect(),
            outdated_setups: active
                .iter()
                .filter(|(_, row)| has_outdated_setup(state, row))
                .map(|(id, _)| *id)
                .collect(),
            discard: discarded(state, host),
            purge: state.purges.get(host).into_iter().flatten().copied().collect(),
            inherits: active.iter().filter_map(|(id, member)| Some((*id, member.inherits?))).collect(),
            restores: active.iter().filter_map(|(id, member)| Some((*id, member.restores?))).collect(),
            tasks: tasks.map(|row| &row.task).collect(),
            secrets: self.secrets,
            images: images.filter(|(_, images)| !images.is_empty()).collect(),
            links: links.filter(|(_, links)| !links.is_empty()).collect(),
            telemetry: telemetry::of(state, host),
            copies,
            floating: entry::floating(state, &active),
        })
    }
}

/// A member's part of a plan, with the hash of its rendering instead of the text.
type Line<'a> = (MemberId, &'a Slot, Revision, String, &'a [Attachment], bool, u64, bool);

/// The content of a plan, without its generation. Two plans are the same if their outlines are.
#[derive(Serialize)]
struct Outline<'a> {
    platform: &'a str,
    additive_only: bool,
    /// Omits other hosts and their blocks, whose hashes are `peers` and `remote`.
    network: HostNetwork,
    peers: Option<u64>,
    remote: Vec<u64>,
    members: Vec<Line<'a>>,
    /// Members that are stopped without checking their guard.
    unguarded: Vec<MemberId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    probes: Vec<(MemberId, muster_model::plan::ProbeSpec)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    outdated_setups: Vec<MemberId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    watchdogs: Vec<(MemberId, Watchdog)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    classes: Vec<(MemberId, muster_model::plan::Class)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    disk_limits: Vec<(MemberId, u64)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    disk_classes: Vec<(MemberId, muster_model::plan::Class)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    raised_memory: Vec<(MemberId, u64)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    accepted_restores: Vec<(MemberId, u64)>,
    discard: Vec<MemberId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    purge: Vec<muster_model::plan::Purge>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    inherits: Vec<(MemberId, MemberId)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    restores: Vec<(MemberId, muster_model::time::Timestamp)>,
    tasks: Vec<&'a Task>,
    secrets: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    images: Vec<(MemberId, MemberImages)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    links: Vec<(MemberId, Links)>,
    #[serde(skip_serializing_if = "Telemetry::is_empty")]
    telemetry: Telemetry,
    #[serde(skip_serializing_if = "Copies::is_empty")]
    copies: Copies,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    floating: Vec<FloatingAddress>,
}

fn line<'a>(state: &State, id: MemberId, member: &'a Member) -> Option<Line<'a>> {
    let rendering = member.rendering.as_ref()?;
    let (hash, runs) = (rendering.content_hash(), runs(state, member));
    Some((
        id,
        &member.slot,
        rendering.revision,
        hash,
        &member.addresses,
        runs,
        member.restarts,
        member.has_data,
    ))
}

/// Whether a member's setup steps could revoke what a newer revision has added, or restore what it has removed.
fn has_outdated_setup(state: &State, member: &Member) -> bool {
    member.rendering.as_ref().filter(|own| own.rendered.has_ledger()).is_some_and(|own| {
        state.services.get(&member.slot.service).is_some_and(|service| service.revision != own.revision)
    })
}

/// The limit of the newest revision. It is not part of the rendering, so a change needs no new container.
fn disk_limit(state: &State, member: &Member) -> Option<u64> {
    let limit = state.services.get(&member.slot.service)?.spec.resources.disk?;
    DISK_SPACE.is_available(state.format, &state.hosts.get(&member.host)?.facts).then_some(limit.0)
}

/// The versions of changed secrets across the platform. Resending a plan for another host's secret is harmless.
fn changed_secrets(state: &State) -> BTreeMap<&str, u64> {
    let changed = |name: &str, row: &SecretRow| {
        row.version > 1 || name.contains('@') || name.starts_with(muster_model::spec::DECLARED_SECRET_PREFIX)
    };
    let rows = state.secrets.iter().filter(|(name, row)| changed(name, row));
    let ca = state.ca.iter().map(|ca| (CA_SECRET, ca.version));
    rows.map(|(name, row)| (name.as_str(), row.version)).chain(ca).collect()
}

/// The retiring members whose data is to be deleted: at an operator's request, or because their volumes are disposable.
fn discarded(state: &State, host: &HostId) -> Vec<MemberId> {
    let is_disposable = |member: &Member| {
        let service = state.services.get(&member.slot.service);
        service.is_some_and(|service| crate::facts::policy_of(service).disposable_volumes)
    };
    let gone = |member: &Member| matches!(member.phase, Phase::Retiring { destroy, .. } if destroy || is_disposable(member));
    state.members_on(host).filter(|(_, member)| gone(member)).map(|(id, _)| id).collect()
}

/// Whether the member should run: it was started, its host is not stopped for maintenance, and its volumes are not moving.
fn runs(state: &State, member: &Member) -> bool {
    member.started
        && state.hosts.get(&member.host).is_none_or(|host| !host.resting)
        && !is_sealing(state, member)
}

/// Whether the member's guard, if any, is checked before a stop. It is skipped for stops by a procedure, for outages that an
/// operator accepted, for a shutdown, and for a fenced primary.
fn is_guarded(state: &State, id: MemberId, member: &Member) -> bool {
    let accepted = state.hosts.get(&member.host).is_some_and(|host| host.resting && host.accepts_outage());
    let guarded = member.started && !member.unguarded && !accepted && !fences::is_held(state, id, member);
    guarded || member.rendering.as_ref().is_none_or(|rendering| rendering.guard.is_none())
}

fn member_plan(state: &State, links: &AllLinks<'_>, id: MemberId) -> Option<MemberPlan> {
    let member = state.members.get(&id)?;
    let rendering = member.rendering.as_ref()?;
    let mut rendered = (*rendering.rendered).clone();
    rendered.probes.extend(probes::added(state, member));
    probes::edit_files(state, member, &mut rendered);
    if has_outdated_setup(state, member) {
        crate::kind::setup::suspend(&mut rendered);
    }
    Some(MemberPlan {
        slot: member.slot.clone(),
        member: id,
        revision: rendering.revision,
        rendered,
        addresses: member.addresses.clone(),
        run: if runs(state, member) { Run::Running } else { Run::Stopped },
        guard: rendering.guard.as_deref().cloned(),
        unguarded: !is_guarded(state, id, member),
        restarts: member.restarts,
        has_data: member.has_data,
        inherits: member.inherits,
        restores: member.restores,
        images: images::of_member(state, member),
        watchdog: watchdog::of(state, member),
        class: class::of(state, member),
        disk_class: disk_class::of(state, member),
        disk_limit: disk_limit(state, member),
        raised_memory: watches::raised_memory(state, member),
        accepts_restore: member.accepts_restore,
        hash: Once::default(),
        links: links.of_member(member),
    })
}

/// The mesh peers: all hosts that have reported a public key.
fn peers(state: &State) -> impl Iterator<Item = (&HostId, MeshPeer)> {
    state.hosts.iter().filter(|(_, row)| !row.facts.mesh_key.is_empty()).filter_map(|(id, row)| {
        let peer = MeshPeer {
            host: id.clone(),
            public_key: row.facts.mesh_key.clone(),
            endpoint: (row.address, state.spec()?.mesh.port).into(),
            address: row.mesh_address,
            blocks: state.blocks.values().flat_map(|blocks| blocks.of(id)).copied().collect(),
        };
        Some((id, peer))
    })
}

/// A host's own part of the mesh; absent while the platform has one host.
fn mesh(state: &State, host: &HostId) -> Option<Mesh> {
    if state.hosts.len() < 2 {
        return None;
    }
    let spec = &state.spec()?.mesh;
    Some(Mesh {
        address: state.hosts.get(host)?.mesh_address,
        subnet: spec.subnet,
        port: spec.port,
        mtu: spec.mtu,
        peers: Vec::new(),
    })
}

/// A host's own part of each network in which it has a block.
fn networks(state: &State, host: &HostId) -> Vec<NetworkPlan> {
    let Some(spec) = state.spec() else { return Vec::new() };
    let plans = state.blocks.iter().filter_map(|(name, blocks)| {
        let network = spec.network(name)?;
        Some(NetworkPlan {
            name: name.clone(),
            subnet: network.subnet,
            gateway: state.gateway(name, host)?,
            blocks: blocks.of(host).to_vec(),
            remote: Vec::new(),
            mtu: spec.mesh.mtu,
            egress: if state.is_drill_copy() { Egress::Deny } else { network.egress },
        })
    });
    plans.collect()
}

/// The secrets that a plan refers to. Its host may receive no others.
#[must_use]
pub fn secret_names(plan: &HostPlan) -> BTreeSet<String> {
    let members = plan.members.iter();
    let mut names: BTreeSet<String> =
        members.flat_map(|member| of_member(&member.rendered, member.guard.as_ref())).collect();
    let linked = plan.members.iter().flat_map(|member| &member.links.files);
    names.extend(linked.flat_map(|file| placeholders(&file.content)));
    let sources = plan.images().flat_map(|image| &image.sources);
    names.extend(sources.filter_map(|source| source.secret.clone()));
    for task in &plan.tasks {
        names.extend(task.guard.iter().flat_map(|guard| of_probe(&guard.probe)));
        if let TaskKind::Act { act } = &task.what {
            names.extend(of_act(act));
        }
    }
    names
}

/// Whether any current or pending rendering needs a secret of this service, without which its host's plan cannot be sent.
/// Links do not count, because they name only secrets that exist.
#[must_use]
pub fn needs_secret_of(state: &State, service: &Name) -> bool {
    let planned = state.members.values().filter(|member| member.is_planned());
    let mut renderings = planned.flat_map(|member| member.rendering.iter().chain(&member.pending));
    renderings
        .any(|r| of_member(&r.rendered, r.guard.as_deref()).iter().any(|name| secret_is_of(name, service)))
}

fn of_member(rendered: &Rendered, guard: Option<&Guard>) -> BTreeSet<String> {
    let mut names: BTreeSet<String> =
        rendered.files.iter().flat_map(|file| placeholders(&file.content)).collect();
    names.extend(rendered.options.secret_env.values().flat_map(|value| placeholders(value)));
    let actions = rendered.actions.values();
    let guards = actions.clone().filter_map(|action| action.guard.as_ref()).map(|guard| &guard.probe);
    let release = rendered.release.iter().map(|release| &release.guard.probe);
    let probes = rendered.probes.iter().map(|probe| &probe.probe);
    let stop = guard.iter().map(|guard| &guard.probe);
    for probe in probes.chain(guards).chain(release).chain(stop).chain(&rendered.system_id) {
        names.extend(of_probe(probe));
    }
    let acts = actions.map(|action| &action.run).chain(rendered.release.iter().map(|r| &r.act));
    names.extend(acts.flat_map(of_act));
    names
}

fn of_act(act: &Act) -> Vec<String> {
    match act {
        Act::Http(http) => of_http(http),
        Act::Resp(resp) => of_resp(resp),
        Act::S3(s3) => of_s3(s3),
        Act::Exec { .. } | Act::Signal { .. } | Act::EtcdDelete { .. } | Act::EtcdRevoke { .. } => Vec::new(),
    }
}

fn of_http(http: &HttpAsk) -> Vec<String> {
    let mut names = http.body.as_deref().map(placeholders).unwrap_or_default();
    names.extend(http.basic_auth.iter().map(|(_, secret)| secret.clone()));
    names
}

fn of_resp(resp: &RespAsk) -> Vec<String> {
    let words = resp.calls.iter().flat_map(|call| &call.words).flat_map(|word| placeholders(word));
    std::iter::once(resp.secret.clone()).chain(words).collect()
}

fn of_s3(s3: &S3Ask) -> Vec<String> {
    let users = match &s3.what {
        S3Operation::ImportUsers(users) => users.as_slice(),
        _ => &[],
    };
    s3.secret.iter().chain(users.iter().map(|user| &user.secret)).cloned().collect()
}

fn of_probe(probe: &Probe) -> Vec<String> {
    match &probe.ask {
        Ask::Http(http) | Ask::HttpEach { ask: http, .. } | Ask::EtcdThenHttp { then: http, .. } => {
            of_http(http)
        }
        Ask::Sql(sql) => vec![sql.secret.clone()],
        Ask::Resp(resp) => of_resp(resp),
        Ask::S3(s3) => of_s3(s3),
        Ask::Setup(setup) => setup.secrets(),
        Ask::Tcp { .. } | Ask::Exec { .. } | Ask::EtcdRange { .. } => Vec::new(),
    }
}

/// Names in `${secret:NAME}` of a text.
fn placeholders(text: &str) -> Vec<String> {
    let parts = text.split("${secret:").skip(1);
    parts.filter_map(|part| part.split_once('}')).map(|(name, _)| name.to_owned()).collect()
}
