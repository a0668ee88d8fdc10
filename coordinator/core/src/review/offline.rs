//! Plans a spec without a platform, on empty hosts of an assumed size.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::num::NonZeroU32;
use std::sync::Arc;

use muster_model::capabilities::agent_features;
use muster_model::ids::{BootId, HostId, Name};
use muster_model::observed::HostFacts;
use muster_model::spec::{PlatformSpec, Size};
use muster_model::time::Timestamp;
use muster_model::view::{CoordinatorView, PlanSection, PlanView};
use muster_spec::Parsed;

use super::dry_run;
use super::sizing::gigabytes;
use crate::apply::apply;
use crate::describe::entry::list;
use crate::kind::parts::{MIB, known_name};
use crate::state::command::{Command, CommandKind, HostRegistration, LogMeta};
use crate::state::format::STATE_FORMAT;
use crate::state::{Liveness, State};

/// The most hosts that can be assumed.
pub const HOSTS_MAX: u8 = 100;
const DEFAULT_HOSTS: u32 = 3;
const DEFAULT_CPUS: u32 = 2;
const DEFAULT_MEMORY: Size = Size(4 << 30);
/// The kernel takes a part of the memory that a provider advertises.
const USABLE_PERCENT: u64 = 95;
const ALWAYS_UNCHECKED: [&str; 3] = [
    "whether the images exist, and whether the secrets are set",
    "the backup repository, DNS records, providers' APIs, and the hosts' disks, addresses and ports",
    "what the spec changes on an existing platform; `muster plan` shows that",
];

/// What takes precedence over the spec's `sized_for`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Hosts {
    pub count: Option<NonZeroU32>,
    pub memory: Option<Size>,
}

/// The plan of a validated spec on a new platform.
///
/// # Errors
/// The state machine refused one of the hosts, as it does if the mesh's subnet is too small.
pub fn plan(parsed: &Parsed, hosts: Hosts, now: Timestamp) -> Result<PlanView, String> {
    let mut spec = parsed.spec.clone();
    let selective = remove_host_selectors(&mut spec);
    let sized = spec.sized_for.clone().unwrap_or_default();
    let names = host_names(&spec, hosts.count.or(sized.hosts).map_or(DEFAULT_HOSTS, NonZeroU32::get));
    let cpus = sized.cpus.map_or(DEFAULT_CPUS, NonZeroU32::get);
    let memory = hosts.memory.or(sized.memory).unwrap_or(DEFAULT_MEMORY);
    let facts = HostFacts {
        cpu_millis: u64::from(cpus) * 1_000,
        memory_bytes: memory.0 / 100 * USABLE_PERCENT,
        disk_bytes: sized.disk.unwrap_or(Size(0)).0,
        features: agent_features().into_iter().map(str::to_owned).collect(),
        ..HostFacts::default()
    };
    let state = empty_platform(&spec, &names, &facts, now)?;
    let mut view = dry_run::plan(&state, &Arc::new(spec), &parsed.places, now, &coordinators(names.len()));
    // Its addresses would be the assumed ones.
    view.sections.retain(|section| section.code != PlanSection::ENTRY.0);
    let memory = if memory.0.is_multiple_of(MIB) { memory.to_string() } else { gigabytes(memory.0) };
    let line = format!("{}: each with {cpus} cores and {memory} of memory, in its own zone", list(&names));
    view.note(PlanSection::ASSUMED_HOSTS, line);
    if !selective.is_empty() {
        let line = format!("`place.labels` and `place.encrypted` of {}, which were ignored", list(selective));
        view.note(PlanSection::NOT_CHECKED, line);
    }
    ALWAYS_UNCHECKED.into_iter().for_each(|line| view.note(PlanSection::NOT_CHECKED, line));
    Ok(view)
}

/// Only real hosts have labels and encrypted disks. Returns the services that asked for them.
fn remove_host_selectors(spec: &mut PlatformSpec) -> Vec<Name> {
    let mut names = Vec::new();
    for (name, service) in &mut spec.services {
        let has_labels = !std::mem::take(&mut service.place.labels).is_empty();
        if std::mem::take(&mut service.place.encrypted) || has_labels {
            names.push(name.clone());
        }
    }
    names
}

/// The hosts that the spec names, and others up to `count`.
fn host_names(spec: &PlatformSpec, count: u32) -> Vec<Name> {
    let named: BTreeSet<&Name> = spec.services.values().flat_map(|service| &service.place.hosts).collect();
    let others = (1..=HOSTS_MAX).map(|number| known_name(&format!("host-{number}")));
    let all = named.iter().copied().cloned().chain(others.filter(|name| !named.contains(name)));
    all.take(named.len().max(count as usize).min(HOSTS_MAX.into())).collect()
}

/// In the range that RFC 2544 reserves for tests, so that it differs from every address in a spec.
const fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(198, 18, 0, number)
}

/// Those that `platform create` starts.
fn coordinators(hosts: usize) -> Vec<CoordinatorView> {
    let view = |number: u8| CoordinatorView {
        id: number.into(),
        endpoint: format!("{}:7400", address(number)),
        leader: number == 1,
        voter: true,
        reachable: Some(true),
    };
    (1..=if hosts < 3 { 1 } else { 3 }).map(view).collect()
}

fn empty_platform(
    spec: &PlatformSpec,
    names: &[Name],
    facts: &HostFacts,
    now: Timestamp,
) -> Result<State, String> {
    let run = |state: &mut State, what: CommandKind| {
        let meta = LogMeta { index: state.index.next(), at: now };
        apply(state, &Command::internal(what), meta).map(drop).map_err(|refusal| refusal.to_string())
    };
    let mut state = State::default();
    run(&mut state, CommandKind::Init { id: "0".to_owned(), name: spec.platform.clone() })?;
    run(&mut state, CommandKind::RaiseFormat { to: STATE_FORMAT })?;
    if let Some(platform) = &mut state.platform {
        // `platform create` sets it before the first host joins.
        Arc::make_mut(&mut platform.spec).mesh.clone_from(&spec.mesh);
    }
    for (name, number) in names.iter().zip(1..) {
        let host = HostId::new(format!("{number:016x}")).map_err(|error| error.to_string())?;
        let boot = BootId("0".to_owned());
        let registration = HostRegistration {
            id: host.clone(),
            name: name.clone(),
            address: address(number).into(),
            zone: name.to_string(),
            labels: BTreeMap::new(),
            key_digest: String::new(),
        };
        let facts = Arc::new(HostFacts { mesh_key: name.to_string(), ..facts.clone() });
        for what in [
            CommandKind::RegisterHost(registration),
            CommandKind::HostLiveness {
                host: host.clone(),
                liveness: Liveness::Up,
                boot: Some(boot.clone()),
            },
            CommandKind::HostFacts { host, boot, facts, engine: (true, now), conditions: Vec::new() },
        ] {
            run(&mut state, what)?;
        }
    }
    Ok(state)
}
