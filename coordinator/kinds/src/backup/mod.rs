//! The kind `backup`: the containers that back up, verify and restore other services (ADR 45).
//!
//! A sidecar (`SVC-backup`) lasts as long as its owner is backed up, a worker (`SVC-verify`, `SVC-restore`) for one
//! task, and `muster-backup` as long as the platform has a repository. No other service waits for any of them.

pub mod images;
mod mariadb;
mod platform;
mod postgres;
mod redis;
mod render;
mod report;
mod s3;
mod settings;
mod subject;
mod validate;
mod volumes;
pub mod wiring;
#[cfg(test)]
mod worker_tests;

use std::collections::BTreeSet;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::MemberStatus;
use muster_model::plan::{Class, Limits, Rendered};
use muster_model::reason::Reason;
use muster_model::spec::{
    BACKUP_ACCESS_KEY, BACKUP_PASSPHRASE, BACKUP_SECRET_KEY, BACKUP_SERVICE, PlatformSpec, ServiceSpec,
    declared_secret,
};
use muster_model::view::{Health, HealthWord};
use muster_state::model::backup::{KIND, Method, key_secret};
use muster_state::model::observed::Observed;

use self::settings::{Role, Settings};
use crate::kind::{
    Affinity, Kind, Layout, Lifecycle, Policy, Problem, RenderContext, SecretNeed, ServiceFacts,
    Survivability, UpdateStep, parts, reason,
};

pub use settings::{NETWORK, sidecar, worker};
pub use subject::{Subject, method};
pub use validate::why_no_method;
pub use volumes::has_volumes_of;

/// The secrets that `backup:` declares.
const SECRETS: [&str; 3] = [BACKUP_ACCESS_KEY, BACKUP_SECRET_KEY, BACKUP_PASSPHRASE];

/// The kind `backup`.
pub struct Backup;

/// Whether this is the spec of a backup container.
#[must_use]
pub fn is_backup(spec: &ServiceSpec) -> bool {
    spec.kind.as_str() == KIND
}

/// Whether a backup container must keep up on a busy host. A restore ends an outage, and WAL or binary logs that are not
/// archived fill the database's disk.
#[must_use]
pub fn is_urgent(spec: &ServiceSpec) -> bool {
    is_backup(spec) && {
        let Settings { role, method, .. } = Settings::of(spec);
        matches!(
            (role, method),
            (Role::Restore, _) | (Role::Backup, Some(Method::Postgres | Method::Mariadb))
        )
    }
}

/// The stored name of one of [`SECRETS`].
fn declared(name: &str) -> String {
    declared_secret(&parts::known_name(name))
}

impl Kind for Backup {
    fn name(&self) -> &'static str {
        KIND
    }

    fn class(&self) -> Class {
        Class::Background
    }

    fn validate(&self, name: &Name, _spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        if name.as_str() == BACKUP_SERVICE && platform.backup.is_some() {
            return Vec::new();
        }
        parts::refuse_standalone(
            name,
            platform,
            KIND,
            "remove this service, and write `backup:` at the top level",
        )
    }

    fn policy(&self, spec: &ServiceSpec) -> Policy {
        let settings = Settings::of(spec);
        let affinity = match (settings.role, settings.mounts_slot) {
            (Role::Platform, _) => Affinity::Coordinator,
            (Role::Backup, _) if settings.mounts_owner() => Affinity::Bound,
            (_, Some(slot)) => Affinity::PlacedAt(slot),
            (Role::Restore, None) => Affinity::PlacedNear,
            (Role::Backup | Role::Verify | Role::Rehearsal, None) => Affinity::Anywhere,
        };
        Policy {
            sidecar: true,
            auxiliary: true,
            independent_members: true,
            // The members of a restored service inherit the worker's volumes.
            disposable_volumes: settings.role != Role::Restore,
            affinity,
            ..Policy::DEFAULT
        }
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        let settings = Settings::of(spec);
        // Only a worker runs a database. The others are idle most of the time, and must fit on a full host.
        let limits = match settings.role {
            Role::Verify | Role::Restore | Role::Rehearsal => settings.limits.clone(),
            Role::Backup | Role::Platform => Limits { memory_bytes: 0, cpu_millis: 0, ..settings.limits },
        };
        Layout {
            slots: settings.slots.len() as u32,
            numbers: settings.slots.clone(),
            apart: Vec::new(),
            networks: vec![settings.network.clone()],
            limits,
            one_per_host: settings.one_per_host,
            never_with: Vec::new(),
            host_ports: Vec::new(),
            has_data: false,
            exclusive: false,
        }
    }

    /// Only a sidecar has a key generated. A worker needs the key that the backups were written with.
    fn secrets(&self, _name: &Name, spec: &ServiceSpec) -> Vec<SecretNeed> {
        let settings = Settings::of(spec);
        let source = settings.source.iter().filter(|_| settings.role == Role::Backup);
        source.map(|source| SecretNeed { name: key_secret(source) }).collect()
    }

    fn uses(&self, spec: &ServiceSpec) -> Vec<Name> {
        let settings = Settings::of(spec);
        settings.service.iter().filter(|_| settings.role == Role::Backup || settings.loads).cloned().collect()
    }

    fn startup_secrets(&self, spec: &ServiceSpec, _platform: &PlatformSpec) -> BTreeSet<String> {
        let own = Settings::of(spec).source.as_ref().map_or_else(|| declared(BACKUP_PASSPHRASE), key_secret);
        BTreeSet::from([declared(BACKUP_ACCESS_KEY), declared(BACKUP_SECRET_KEY), own])
    }

    /// The files are read for each use, so a new key interrupts no backup.
    fn live_secrets(&self, spec: &ServiceSpec, platform: &PlatformSpec) -> BTreeSet<String> {
        self.startup_secrets(spec, platform)
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        render::render(context, Settings::of(context.spec))
    }

    fn try_render(&self, context: &RenderContext<'_>) -> Option<Rendered> {
        render::has_inputs(context, Settings::of(context.spec)).then(|| self.render(context))
    }

    fn interpret(&self, _spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        report::interpret(status)
    }

    fn carry_over(&self, last: &Observed, new: Observed) -> Observed {
        report::carry_over(last, new)
    }

    /// At worst degraded, because no client depends on it.
    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        let mut health = parts::stateless_health(service);
        if matches!(health.word, HealthWord::Critical | HealthWord::Down) {
            health.word = HealthWord::Degraded;
        }
        health
    }

    fn survivability(&self, _service: &ServiceFacts<'_>) -> Survivability {
        Survivability::default()
    }
}

impl Lifecycle for Backup {
    /// A sidecar leaves a new member's volumes alone until that member has started.
    fn may_start(&self, service: &ServiceFacts<'_>, slot: u32) -> Result<(), Reason> {
        let settings = Settings::of(service.spec);
        let Some(owner) = settings.service.as_ref().filter(|_| settings.mounts_owner()) else {
            return Ok(());
        };
        let has_volumes =
            service.owner_members.iter().any(|it| it.slot == slot && (it.started || it.had_data));
        let waits = || reason::member_not_ready(&format!("{owner}/{slot}"), &reason::not_started());
        has_volumes.then_some(()).ok_or_else(waits)
    }

    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        let outdated = service.members.iter().find(|member| !member.current && member.started);
        outdated.map_or(UpdateStep::Done, |member| UpdateStep::Recreate(member.member))
    }

    fn may_stop(&self, _service: &ServiceFacts<'_>, _member: MemberId) -> Result<(), Reason> {
        Ok(())
    }
}
