//! The recovery copy of the state that agents store in case all coordinators are lost.
//! It omits transient data, secrets and what host plans contain. See `docs/development/adr/0017-rebuild-from-agents.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use base64::read::DecoderReader;
use flate2::Compression;
use flate2::read::ZlibDecoder;
use flate2::write::ZlibEncoder;
use muster_model::ids::{HostId, LogIndex, MemberId, OperationId, Revision, TaskId};
use muster_model::observed::HostFacts;
use muster_model::plan::{HostPlan, MemberPlan, Run};
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::state::format::{FormatError, STATE_FORMAT};
use crate::state::{Host, Liveness, Member, Phase, Platform, Rendering, SecretRow, Service, State};

/// The next operation and task IDs are rounded up to these multiples, so that the copy does not change with each new ID.
const OPERATIONS_STEP: u64 = 1_000;
const TASKS_STEP: u64 = 100_000;

/// The limit on a decompressed copy, in bytes.
const UNPACKED_MAX: u64 = 256 << 20;

/// The part of the state that agents store.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StateCopy {
    /// The state without renderings, secret values and transient data.
    pub state: State,
    /// Identifies each member's rendering, whose content is in its host's plan.
    pub renderings: BTreeMap<MemberId, RenderingNote>,
}

/// The metadata of a rendering.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenderingNote {
    pub revision: Revision,
    /// The hash of the rendering's inputs.
    pub inputs: String,
    /// The hash of the rendered container and its guard.
    pub hash: String,
}

/// The result of merging a recovery copy with the hosts' plans.
#[derive(Debug, Clone, PartialEq)]
pub struct Rebuilt {
    /// Its secrets have no values yet.
    pub state: State,
    /// Discrepancies to report to the operator, one per line.
    pub notes: Vec<String>,
}

impl StateCopy {
    /// `None` if the state has no platform.
    #[must_use]
    pub fn of(state: &State) -> Option<Self> {
        let platform = Platform { spec_index: LogIndex(0), ..state.platform.clone()? };
        let services = state.services.iter().filter(|(_, row)| row.internal.is_none());
        let services: BTreeMap<_, _> = services.map(|(name, row)| (name.clone(), service_row(row))).collect();
        let kept = |member: &&Member| services.contains_key(&member.slot.service);
        let members = state.members.iter().filter(|(_, member)| kept(member));
        let notes = state.members.iter().filter(|(_, member)| kept(member));
        let note = |(id, member): (&MemberId, &Member)| {
            let rendering = member.rendering.as_ref()?;
            let (revision, inputs) = (rendering.revision, rendering.inputs.clone());
            Some((*id, RenderingNote { revision, inputs, hash: rendering.content_hash() }))
        };
        let renderings = notes.filter_map(note).collect();
        let sealed_elsewhere = |row: &SecretRow| SecretRow { sealed: String::new(), ..row.clone() };
        let kept = State {
            format: state.format,
            platform: Some(platform),
            hosts: state.hosts.iter().map(|(id, host)| (id.clone(), host_row(host))).collect(),
            blocks: state.blocks.clone(),
            members: members.map(|(id, member)| (*id, member_row(member))).collect(),
            services,
            next_member: state.next_member,
            next_operation: OperationId(state.next_operation.0.next_multiple_of(OPERATIONS_STEP)),
            next_task: TaskId(state.next_task.0.next_multiple_of(TASKS_STEP)),
            secrets: state.secrets.iter().map(|(name, row)| (name.clone(), sealed_elsewhere(row))).collect(),
            route_secrets: state.route_secrets.clone(),
            held: state.held.clone(),
            kept: state.kept.iter().map(|(id, set)| (*id, without_secrets(set))).collect(),
            brake_released: None,
            ..State::default()
        };
        Some(Self { state: kept, renderings })
    }

    /// Encodes the copy as zlib-compressed JSON in Base64. Its size matters, because every host receives it after each
    /// change.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut packed = ZlibEncoder::new(Vec::new(), Compression::fast());
        let json = serde_json::to_vec(self).expect("plain data always has a JSON form");
        packed.write_all(&json).expect("memory takes all bytes");
        STANDARD.encode(packed.finish().expect("memory takes all bytes")).into_bytes()
    }

    /// Decodes a stored copy.
    ///
    /// # Errors
    /// The bytes are not a recovery copy, or have a newer state format.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        #[derive(Deserialize)]
        struct Outer {
            state: Head,
        }
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }
        let unreadable = |source| FormatError::Unreadable { what: "keepsake", source };
        let json = unpacked(bytes).map_err(serde_json::Error::io).map_err(unreadable)?;
        let outer: Outer = serde_json::from_slice(&json).map_err(unreadable)?;
        if outer.state.format > STATE_FORMAT {
            return Err(FormatError::Newer { found: outer.state.format });
        }
        serde_json::from_slice(&json).map_err(unreadable)
    }

    /// Rebuilds the state, taking the members' renderings from their hosts' plans. A host without a plan keeps its members,
    /// which are rendered again.
    #[must_use]
    pub fn rebuild(self, plans: &BTreeMap<HostId, HostPlan>) -> Rebuilt {
        let Self { mut state, renderings } = self;
        let mut notes = Vec::new();
        for (host, plan) in plans {
            if !state.hosts.contains_key(host) {
                notes.push(format!(
                    "host {host} is unknown; it is adopted as a new host, without its members"
                ));
                continue;
            }
            forget_unplanned(&mut state, host, plan, &mut notes);
            for of_plan in &plan.members {
                match state.members.get_mut(of_plan.member).filter(|row| row.host == *host) {
                    Some(row) => restore_from_plan(row, of_plan, renderings.get(&of_plan.member)),
                    None => add(&mut state, host, of_plan, &mut notes),
                }
            }
        }
        let last = state.members.keys().next_back().map_or(0, |id| id.0);
        state.next_member = state.next_member.max(MemberId(last + 1));
        Rebuilt { state, notes }
    }
}

/// The JSON of a copy; the first format is not compressed. Parsing from a reader would compile a second parser for the whole state.
fn unpacked(bytes: &[u8]) -> io::Result<Vec<u8>> {
    if bytes.starts_with(b"{") {
        return Ok(bytes.to_vec());
    }
    let mut json = Vec::new();
    ZlibDecoder::new(DecoderReader::new(bytes, &STANDARD)).take(UNPACKED_MAX).read_to_end(&mut json)?;
    Ok(json)
}

/// Removes the secrets of kept data, because every host stores the copy.
fn without_secrets(set: &crate::state::KeptSet) -> Arc<crate::state::KeptSet> {
    Arc::new(crate::state::KeptSet { secrets: BTreeMap::new(), ..set.clone() })
}

/// A service without what changes with its members' reports.
fn service_row(row: &Service) -> Service {
    let mut row = Service { version: LogIndex(0), ..row.clone() };
    row.primaries.vacant_since.clear();
    row
}

fn host_row(host: &Host) -> Host {
    let facts = HostFacts {
        images: Vec::new(),
        quarantine: Vec::new(),
        unmounted: Vec::new(),
        builds: BTreeMap::new(),
        packages: None,
        disk_free_percent: 0,
        ..(*host.facts).clone()
    };
    Host {
        liveness: Liveness::Down,
        since: Timestamp(0),
        returned: false,
        silence: None,
        lost_at: None,
        awaited_since: None,
        impaired: None,
        boot: None,
        facts: Arc::new(facts),
        engine: (true, Timestamp(0)),
        conditions: Vec::new(),
        disk: None,
        plan_counter: 0,
        plan_hash: String::new(),
        inventory: None,
        version: LogIndex(0),
        ..host.clone()
    }
}

fn member_row(member: &Member) -> Member {
    let phase = match &member.phase {
        Phase::Active => Phase::Active,
        Phase::Incoming => Phase::Incoming,
        Phase::Outgoing => Phase::Outgoing,
        Phase::Retiring { destroy, lost, .. } => {
            Phase::Retiring { since: Timestamp(0), destroy: *destroy, dropped_at: None, lost: *lost }
        }
    };
    Member {
        phase,
        rendering: None,
        pending: None,
        reserved: Vec::new(),
        started: false,
        parked: false,
        drain: None,
        lease: None,
        in_reserve: false,
        origin: None,
        observed: None,
        observed_at: Timestamp(0),
        last_start: None,
        seen_under: 0,
        told: None,
        ..member.clone()
    }
}

/// Drops active members that are missing from their host's plan. The host never received them, so they have no data.
fn forget_unplanned(state: &mut State, host: &HostId, plan: &HostPlan, notes: &mut Vec<String>) {
    let planned: BTreeSet<MemberId> = plan.members.iter().map(|member| member.member).collect();
    let name = state.host_name(host);
    state.members.retain(|id, row| {
        let keep = row.host != *host || row.phase != Phase::Active || planned.contains(&id);
        if !keep {
            notes.push(format!("{} never received {}, so that slot is placed again", name, row.title(id)));
        }
        keep
    });
}

fn restore_from_plan(row: &mut Member, of_plan: &MemberPlan, note: Option<&RenderingNote>) {
    let mut rendered = of_plan.rendered.clone();
    rendered.probes.retain(|probe| !probe.name.starts_with(crate::kind::monitor::PROBE));
    let hash = Rendering::hash(&rendered, of_plan.guard.as_ref());
    let note = note.filter(|note| note.hash == hash);
    row.rendering = Some(Rendering {
        revision: note.map_or(of_plan.revision, |note| note.revision),
        // An empty hash forces a new rendering. The container is kept if the result is the same.
        inputs: note.map(|note| note.inputs.clone()).unwrap_or_default(),
        container_hash: of_plan.rendered.container_hash(),
        hash,
        rendered: Arc::new(rendered),
        guard: of_plan.guard.clone().map(Arc::new),
        addresses: Vec::new(),
    });
    row.started = of_plan.run == Run::Running;
    row.addresses.clone_from(&of_plan.addresses);
    row.restarts = row.restarts.max(of_plan.restarts);
    row.has_data |= of_plan.has_data;
}

/// Adds a member that is newer than the copy. One that conflicts with the state is left to be reported as an orphan.
fn add(state: &mut State, host: &HostId, of_plan: &MemberPlan, notes: &mut Vec<String>) {
    let title = format!("{} (member {}) on {}", of_plan.slot, of_plan.member, state.host_name(host));
    let service = &of_plan.slot.service;
    let free = !state.members_of(service).contains_key(&of_plan.slot.index);
    let unused = !state.members.contains_key(&of_plan.member);
    let fits = of_plan.addresses.iter().all(|place| {
        let blocks = state.blocks_of(&place.network, host);
        let taken = state.members.values().any(|member| member.addresses.contains(place));
        blocks.iter().any(|net| net.contains(&place.address)) && !taken
    });
    if !(state.services.contains_key(service) && free && unused && fits) {
        notes.push(format!(
            "{title} is running but unknown; it is left untouched, and `muster status` will list it"
        ));
        return;
    }
    let mut row = Member::placed(of_plan.slot.clone(), host.clone(), true, Timestamp(0));
    restore_from_plan(&mut row, of_plan, None);
    state.members.insert(of_plan.member, row);
    notes.push(format!("{title} is newer than the recovery copy; restored from its host plan"));
}
