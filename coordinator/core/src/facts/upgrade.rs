//! What decisions about a major upgrade read: the new spec, the worker and its orders.

use muster_model::backup::{Order, Work};
use muster_model::ids::Name;
use muster_model::reason::Reason;
use muster_model::spec::ServiceSpec;
use muster_model::time::Timestamp;
use muster_model::view::HealthWord;

use super::{backups, kind_of, service_facts};
use crate::kind::Child;
use crate::kind::engine_version::{self, Version, Versions};
use crate::kind::settings::Fields;
use crate::kinds;
use crate::model::backup::{Method, RESTORE_ROLE, WorkerNeed};
use crate::state::{Operation, OperationKind, REHEARSAL, Rehearsal, Service, State, Step, UpgradeStep};

muster_model::reasons! {
    "upgrade-of-child" fn of_child(service: &Name, owner: &Name) => "`{service}` is a child service of `{owner}`";
    "upgrade-unsupported" fn unsupported(service: &Name) =>
        "`{service}` has no engine version; change its image with `muster service update {service} --image IMAGE`";
    "upgrade-own-image" fn own_image(service: &Name, field: &str) =>
        "`{service}` sets `{field}`, and Muster can upgrade only from and to its own images; see docs/guides/major-upgrades.md";
    "upgrade-unknown-version" fn unknown_version(engine: &str, to: &str, known: &str) =>
        "Muster has no image of {engine} `{to}`; the versions are {known}";
    "upgrade-same-version" fn same_version(service: &Name, engine: &str, version: &str) =>
        "`{service}` already runs {engine} {version}";
    "upgrade-to-older-version" fn older_version(service: &Name, engine: &str, from: &str, to: &str) =>
        "`{service}` runs {engine} {from}, whose data {to} cannot read; to undo an upgrade, see docs/guides/major-upgrades.md";
    "upgrade-invalid-setting" fn invalid_setting(to: &str, path: &str, message: &str, help: &str) =>
        "`{path}` is not valid with version {to}: {message}; {help}, and apply that first";
    "upgrade-without-backups" fn without_backups(service: &Name) =>
        "`{service}` is not backed up, and an upgrade starts with a backup; see docs/guides/backups.md";
    "upgrade-unhealthy" fn unhealthy(service: &Name) => "`{service}` is not healthy; see `muster status {service}`";
    "upgrade-update-pending" fn update_pending(service: &Name) =>
        "an update of `{service}` is unfinished; resume it with `muster service update {service}`";
}

/// An upgrade that a service's spec allows.
#[derive(Debug, Clone)]
pub struct UpgradePath {
    /// The engine's name, for people.
    pub engine: &'static str,
    /// The present version.
    pub from: &'static Version,
    /// The new version.
    pub to: &'static Version,
    /// The spec at the new version.
    pub spec: ServiceSpec,
}

impl UpgradePath {
    /// Whether the new version reads the old one's files and replicates from it, so that a rolling update is enough.
    #[must_use]
    pub fn is_rolling(&self) -> bool {
        kinds::backup::method(&self.spec) == Some(Method::Redis)
    }

    /// The worker that rehearses it or, with a slot, upgrades the data of that member.
    #[must_use]
    pub fn worker(&self, owner: &Name, old: &ServiceSpec, mounts_slot: Option<u32>) -> Child {
        let need = WorkerNeed {
            source: owner,
            spec: &self.spec,
            upgrade_from: Some(old),
            mounts_slot,
            loads: false,
        };
        kinds::backup::worker(owner, RESTORE_ROLE, &need)
    }
}

/// The upgrade of a service to the version `to`, or why its spec rules that out.
pub fn path(name: &Name, old: &ServiceSpec, to: &str) -> Result<UpgradePath, Reason> {
    let versions = kinds::kind(old.kind.as_str()).and_then(|kind| kind.configurable()?.versions(old));
    let versions: &'static Versions = versions.ok_or_else(|| unsupported(name))?;
    let to = versions.named(&to.into()).ok_or_else(|| {
        let known: Vec<&str> = versions.all.iter().map(|version| version.name).collect();
        unknown_version(versions.engine, &to.escape_debug().take(40).collect::<String>(), &known.join(", "))
    })?;
    let engine = versions.read(&mut Fields::new(&old.settings));
    let from = engine.version.filter(|_| engine.is_ours).ok_or_else(|| own_image(name, "image"))?;
    if old.backup_overrides().is_some_and(|own| own.image.is_some()) {
        return Err(own_image(name, "backup.image"));
    }
    let position = |version: &Version| versions.all.iter().position(|other| other == version);
    if to == from {
        return Err(same_version(name, versions.engine, from.name));
    }
    if position(to) < position(from) {
        return Err(older_version(name, versions.engine, from.name, to.name));
    }
    let mut spec = old.clone();
    spec.settings.remove("image");
    spec.settings.insert(engine_version::KEY.to_owned(), to.name.into());
    Ok(UpgradePath { engine: versions.engine, from, to, spec })
}

/// As [`path`], if the service is also backed up and its settings are valid with the new version.
pub fn checked_path(state: &State, name: &Name, service: &Service, to: &str) -> Result<UpgradePath, Reason> {
    if let Some(parent) = &service.parent {
        return Err(of_child(name, &parent.owner));
    }
    let path = path(name, &service.spec, to)?;
    let problems =
        kind_of(service).zip(state.spec()).map(|(kind, platform)| kind.validate(name, &path.spec, platform));
    if let Some(problem) = problems.unwrap_or_default().first() {
        return Err(invalid_setting(path.to.name, &problem.path, &problem.message, &problem.help));
    }
    backups::policy(state, name).map(|_| path).ok_or_else(|| without_backups(name))
}

/// Whether the service is healthy, and all its members run its present spec.
pub fn is_settled(state: &State, name: &Name, now: Timestamp) -> Result<(), Reason> {
    let known = state.services.get(name).and_then(kind_of).zip(service_facts(state, name, now));
    if !known.is_some_and(|(kind, facts)| facts.formed && kind.health(&facts).word == HealthWord::Healthy) {
        return Err(unhealthy(name));
    }
    let is_outdated = state.members_of(name).values().any(|(_, member)| member.pending.is_some());
    if is_outdated { Err(update_pending(name)) } else { Ok(()) }
}

/// The service's last successful rehearsal of an upgrade to this version.
#[must_use]
pub fn rehearsal(service: &Service, to: &str) -> Option<Rehearsal> {
    serde_json::from_str(service.records.get(REHEARSAL)?).ok().filter(|found: &Rehearsal| found.to == to)
}

/// The step of an upgrade before its swap, also while a procedure interrupts it.
#[must_use]
pub fn step(operation: &Operation) -> Option<&UpgradeStep> {
    let step = match &operation.step {
        Step::Procedure { then, .. } => then,
        step => step,
    };
    if let Step::Upgrade(step) = step { Some(step) } else { None }
}

/// The number of the rehearsal's order. That of the upgrade itself is the next one.
#[must_use]
pub const fn first_order(operation: &Operation) -> u64 {
    operation.started.0
}

fn running<'a>(state: &'a State, owner: &Name) -> Option<(&'a Operation, &'a str, &'a UpgradeStep)> {
    let (_, operation) = state.holder(owner).filter(|(_, operation)| operation.service == *owner)?;
    let OperationKind::Upgrade(request) = &operation.kind else { return None };
    Some((operation, &request.to, step(operation)?))
}

/// The worker that the service's upgrade needs now.
#[must_use]
pub fn worker(state: &State, owner: &Name) -> Option<Child> {
    let (_, to, step) = running(state, owner)?;
    let mounts_slot = match step {
        UpgradeStep::Backup | UpgradeStep::Prepare { primary: None } | UpgradeStep::Resume { .. } => {
            return None;
        }
        UpgradeStep::Rehearse { .. } => None,
        UpgradeStep::Prepare { primary: Some(primary) }
        | UpgradeStep::Stop { primary }
        | UpgradeStep::Convert { primary } => Some(state.members.get(primary)?.slot.index),
    };
    let old = &state.services.get(owner)?.spec;
    Some(path(owner, old, to).ok()?.worker(owner, old, mounts_slot))
}

/// That worker's order.
#[must_use]
pub fn order(state: &State, owner: &Name) -> Option<Order> {
    let (operation, to, step) = running(state, owner)?;
    let (number, to) = (first_order(operation), to.to_owned());
    match step {
        UpgradeStep::Rehearse { source } => Some(Order {
            number,
            work: Work::Stage { source: source.clone(), thorough: false, upgrade_to: Some(to) },
        }),
        UpgradeStep::Convert { .. } => Some(Order { number: number + 1, work: Work::Upgrade { to } }),
        _ => None,
    }
}
