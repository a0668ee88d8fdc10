//! Checks a request to restore a service or to bring kept data back, before anything is changed.

use std::sync::Arc;

use muster_model::backup::Source;
use muster_model::ids::{HostId, Name};
use muster_model::plan::QUARANTINE_FEATURE;
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::time::Timestamp;
use serde_json::Value;

use crate::apply::supersedes;
use crate::describe::engine_review::version;
use crate::describe::kept;
use crate::facts::restore::is_unavailable;
use crate::facts::{clones, settings};
use crate::kind::clone::{self, CloneSettings};
use crate::kind::publish;
use crate::kinds::backup;
use crate::model::backup::{Method, RESTORE_ROLE, key_secret};
use crate::model::{identity, program};
use crate::placement::agents::lacks;
use crate::reconcile::{recalled_spec, swap_capacity, unreachable_hosts};
use crate::spec::wiring;
use crate::state::command::CommandKind;
use crate::state::format::FORMAT_4;
use crate::state::{Addition, BackupChange, KeptSet, OperationKind, RestoreSpec, Service, State};

muster_model::reasons! {
    "restore-needs-upgrade" fn needs_upgrade() => "not all coordinators are upgraded; finish `muster upgrade` first";
    "restore-agent-too-old" fn agent_too_old(host: &Name) =>
        "the agent of host {host} is too old; run `muster upgrade`, or remove the host";
    "restore-without-repository" fn no_repository() => "the spec has no `backup:` section that names a repository";
    "restore-unknown-lineage" fn unknown_lineage(service: &Name, lineage: &str) =>
        "{service} has no lineage `{lineage}`; see `muster backup ls {service}`";
    "restore-name-taken" fn name_taken(service: &Name) => "there is already a service `{service}`; choose another name";
    "restore-name-too-long" fn name_too_long(service: &Name) =>
        "the name `{service}` leaves no room for `{service}-restore`; choose a shorter one with `--as`";
    "restore-worker-name-taken" fn worker_name_taken(worker: &Name) =>
        "the restore container needs the name `{worker}`, which a service of the spec has";
    "restore-of-child" fn of_child(service: &Name, owner: &Name) => "{service} is a child service of {owner}";
    "restore-while-removing" fn removing(service: &Name) =>
        "{service} is still being removed; wait for that, or remove its unreachable hosts with `muster host remove`";
    "restore-busy" fn busy(operation: u64, kind: &str) =>
        "operation {operation} ({kind}) holds the service; wait for it, or cancel it with `muster op cancel {operation}`";
    "restore-without-data" fn no_data(service: &Name) => "{service} has no data that backups cover";
    "restore-other-engine" fn other_engine(backup: &str, service: &Name, present: &str) =>
        "the backup is of {backup}, but {service} is {present}; restore it into a new service with `--as NEW`";
    "restore-settings-rejected" fn settings_rejected(service: &Name) =>
        "the newest settings of {service} were rejected; run `muster service rollback {service}` first";
    "restore-copy-of-program" fn copy_of_program(service: &Name) =>
        "{service} is a catalog service, which cannot be copied; restore it in place";
    "lineage-open" fn lineage_open(service: &Name, lineage: &str) =>
        "{service} is writing to lineage {lineage}; its backups expire after `retention`";
    "lineage-discarded" fn lineage_discarded(lineage: &str) => "lineage {lineage} is being deleted";
    "recall-unknown-set" fn unknown_set(id: &str) => "`{id}` is not a set that can be brought back; see `muster data ls`";
    "recall-other-kind" fn other_kind(service: &Name, kind: &Name) =>
        "{service} is now a service of kind {kind}; remove it with `muster service remove {service} --keep-data` first";
    "recall-data-missing" fn data_missing(service: &Name) =>
        "no host that is up has the data of {service}; bring its hosts back (`muster data ls`)";
    "recall-address-lost" fn address_lost(network: &Name, host: &Name) =>
        "its members' addresses in network {network} no longer belong to host {host}; restore the network's earlier subnet, or a backup";
}

/// An operator's request for a restore.
#[derive(Debug, Clone)]
pub struct Request {
    /// The service to restore in place, or to create again.
    pub service: Name,
    /// Create this service instead, or refresh it if it is a clone.
    pub as_name: Option<Name>,
    /// What to restore.
    pub source: Source,
    /// The hosts that are down are powered off.
    pub confirm_lost: bool,
}

/// A request that passed its checks.
#[derive(Debug, Clone)]
pub struct Accepted {
    /// The service that gets the data.
    pub service: Name,
    pub kind: OperationKind,
    /// The spec that the platform is going to have, if it changes. The caller validates it like a file.
    pub spec: Option<PlatformSpec>,
    /// The service is created stopped.
    stopped: bool,
}

impl Accepted {
    /// The command that starts it.
    #[must_use]
    pub fn command(self, state: &State) -> CommandKind {
        let Self { service, kind, spec, stopped } = self;
        match spec.filter(|_| !state.services.contains_key(&service)) {
            Some(spec) => {
                let addition = Addition { service, spec: Arc::new(spec), at: state.index, stopped, kind };
                CommandKind::AddForRestore(Box::new(addition))
            }
            None => CommandKind::StartOperation { service, kind, seen: None },
        }
    }
}

/// Checks a restore.
///
/// # Errors
/// Why it cannot succeed.
pub fn restore(state: &State, request: Request, now: Timestamp) -> Result<Accepted, Reason> {
    let Request { service, as_name, source, confirm_lost } = request;
    let platform = supported(state)?;
    platform.backup.as_ref().ok_or_else(no_repository)?;
    if let Some(taken) = as_name.as_ref().filter(|name| state.services.contains_key(*name)) {
        CloneSettings::of(&state.services[taken].spec)
            .filter(|_| *taken != source.service)
            .ok_or_else(|| name_taken(taken))?;
    }
    let service = as_name.unwrap_or(service);
    let is_copy = service != source.service;
    let worker = Name::new(format!("{service}-{RESTORE_ROLE}")).map_err(|_| name_too_long(&service))?;
    if platform.services.contains_key(&worker) {
        return Err(worker_name_taken(&worker));
    }
    let mut lineages = state.backups.get(&source.service).into_iter().flat_map(|all| &all.lineages);
    let lineage = lineages.find(|lineage| lineage.id == source.lineage);
    if lineage.is_some_and(|lineage| lineage.discarded) {
        return Err(lineage_discarded(&source.lineage));
    }
    let backed_up = lineage.map(|lineage| &*lineage.spec);
    let unknown = unknown_lineage(&source.service, &source.lineage);
    let has_key = state.secrets.contains_key(&key_secret(&source.service));
    let Some(row) = state.services.get(&service) else {
        let backed_up = backed_up.ok_or(unknown)?;
        if is_copy && program::is_catalog(backed_up) {
            return Err(copy_of_program(&source.service));
        }
        let spec = if is_copy { isolated(backed_up) } else { backed_up.clone() };
        let stopped = is_copy && backup::method(&spec) == Some(Method::Volumes);
        let kind = OperationKind::Restore(Box::new(RestoreSpec { source, created: true, lost: Vec::new() }));
        return Ok(Accepted { spec: Some(with_service(platform, &service, spec)), service, kind, stopped });
    };
    let consent = is_copy.then(|| clones::consent(state, &service, &source.service));
    let lost: Vec<HostId> = if confirm_lost { unreachable_hosts(state, &service) } else { Vec::new() };
    let kind = OperationKind::Restore(Box::new(RestoreSpec { source, created: false, lost }));
    is_free(state, &service, row, &kind)?;
    backup::method(&row.spec).ok_or_else(|| no_data(&service))?;
    match backed_up {
        Some(backed_up) if !is_same_engine(backed_up, &row.spec) => {
            return Err(other_engine(&engine(backed_up), &service, &engine(&row.spec)));
        }
        // After a disaster the repository can be newer than the recovered state. The worker checks the engine too.
        None if !(has_key && is_unavailable(state, &service)) => return Err(unknown),
        _ => {}
    }
    consent.transpose()?;
    if settings::is_rejected(row, row.revision) {
        return Err(settings_rejected(&service));
    }
    swap_capacity(state, &service, None, now)?;
    Ok(Accepted { service, kind, spec: None, stopped: false })
}

/// Checks the return of the kept set with this id.
///
/// # Errors
/// Why it cannot succeed.
pub fn recall(state: &State, id: &str) -> Result<Accepted, Reason> {
    let platform = supported(state)?;
    let found = id.parse().ok().and_then(|number: u64| state.kept.get_key_value(&number));
    let (number, set) = found.ok_or_else(|| unknown_set(id))?;
    let (service, kind) = (set.service.clone(), OperationKind::Recall { set: *number });
    let spec = recalled_spec(state, set).ok_or_else(|| unknown_set(id))?;
    if let Some(row) = state.services.get(&service) {
        is_free(state, &service, row, &kind)?;
        if row.spec.kind != spec.kind {
            return Err(other_kind(&service, &row.spec.kind));
        }
    }
    let is_foreign = |name: &&Name| **name != service && platform.services.contains_key(*name);
    if let Some(taken) = set.services.keys().find(is_foreign) {
        return Err(name_taken(taken));
    }
    is_in_place(state, set)?;
    Ok(Accepted { spec: Some(with_service(platform, &service, spec)), service, kind, stopped: false })
}

/// The command that deletes a closed lineage from the repository.
///
/// # Errors
/// Why it cannot be deleted.
pub fn discard_lineage(state: &State, service: Name, id: &str) -> Result<CommandKind, Reason> {
    let platform = state.spec().filter(|_| state.format >= FORMAT_4).ok_or_else(needs_upgrade)?;
    let repository = &platform.backup.as_ref().ok_or_else(no_repository)?.repository;
    let lineage =
        state.backups.get(&service).and_then(|row| row.lineage(id)).filter(|it| it.is_in(repository));
    if lineage.ok_or_else(|| unknown_lineage(&service, id))?.closed.is_none() {
        return Err(lineage_open(&service, id));
    }
    Ok(CommandKind::RequestBackup { service, change: BackupChange::DiscardLineage { id: id.to_owned() } })
}

/// Whether the set with this id exists, but cannot start according to what its hosts have reported so far.
#[must_use]
pub fn is_misplaced(state: &State, id: &str) -> bool {
    let set = id.parse().ok().and_then(|number: u64| state.kept.get(&number));
    set.is_some_and(|set| is_in_place(state, set).is_err())
}

pub(crate) fn supported(state: &State) -> Result<&PlatformSpec, Reason> {
    if let Some(host) = state.hosts.values().find(|host| lacks(host, QUARANTINE_FEATURE)) {
        return Err(agent_too_old(&host.name));
    }
    state.spec().map(|spec| &**spec).filter(|_| state.pins_images()).ok_or_else(needs_upgrade)
}

pub(crate) fn is_free(state: &State, name: &Name, row: &Service, kind: &OperationKind) -> Result<(), Reason> {
    if let Some(parent) = &row.parent {
        return Err(of_child(name, &parent.owner));
    }
    if row.removing.is_some() {
        return Err(removing(name));
    }
    let holder = state.holder(name).filter(|(_, it)| !it.is_housekeeping() && !supersedes(state, kind, it));
    holder.map_or(Ok(()), |(id, holder)| Err(busy(id.0, holder.kind.title())))
}

/// The present data is not replaced by a set that cannot start.
fn is_in_place(state: &State, set: &KeptSet) -> Result<(), Reason> {
    let mut has_data = false;
    for (id, member) in &set.members {
        let Some(host) = state.hosts.get(&member.host) else { continue };
        let is_there = kept::directory(state, *id, member).is_some() || state.members.contains_key(id);
        has_data |= member.is_of(&set.service) && host.is_up() && is_there;
        for place in &member.addresses {
            let is_own =
                state.blocks_of(&place.network, &member.host).iter().any(|it| it.contains(&place.address));
            if !is_own {
                return Err(address_lost(&place.network, &host.name));
            }
        }
    }
    has_data.then_some(()).ok_or_else(|| data_missing(&set.service))
}

fn with_service(platform: &PlatformSpec, name: &Name, spec: ServiceSpec) -> PlatformSpec {
    let mut whole = platform.clone();
    whole.services.insert(name.clone(), spec);
    // Other services stay as they are.
    let mut wired = whole.clone();
    wiring::wire(&mut wired);
    whole.services.extend(wired.services.remove_entry(name));
    crate::model::claims::merge(&mut whole);
    whole
}

/// A spec for a copy that runs beside the original: it takes none of its traffic, and does none of its work.
fn isolated(original: &ServiceSpec) -> ServiceSpec {
    let mut spec = ServiceSpec {
        routes: Vec::new(),
        renamed_from: None,
        corrections: Default::default(),
        ..original.clone()
    };
    for key in [publish::KEY, identity::KEY, "jobs", "copy_from"].into_iter().chain(clone::KEYS) {
        spec.settings.remove(key);
    }
    if let Some(Value::Array(ports)) = spec.settings.get_mut("ports") {
        ports.retain(|port| port.get(publish::KEY).is_none());
    }
    spec
}

fn flavour(spec: &ServiceSpec) -> String {
    let written = spec.settings.get("flavour").and_then(Value::as_str);
    written.map_or_else(|| program::kind_name(spec).to_string(), str::to_owned)
}

fn engine(spec: &ServiceSpec) -> String {
    version(spec).map_or_else(|| flavour(spec), |version| format!("{} {version}", flavour(spec)))
}

/// Objects and files do not depend on a version. Neither can an image of unknown version be checked here.
fn is_same_engine(backed_up: &ServiceSpec, present: &ServiceSpec) -> bool {
    let is_portable = matches!(backup::method(present), Some(Method::S3 | Method::Volumes));
    flavour(backed_up) == flavour(present)
        && (is_portable || version(backed_up).zip(version(present)).is_none_or(|(old, new)| old == new))
}
