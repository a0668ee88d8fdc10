//! The specs of backup containers. Muster writes them; operators cannot.

use muster_model::ids::Name;
use muster_model::plan::Limits;
use muster_model::spec::{BACKUP_SERVICE, FailureDomain, PlaceSpec, ServiceSpec};
use muster_state::model::backup::{
    BACKUP_ROLE, Method, REHEARSAL_ROLE, RESTORE_ROLE, VERIFY_ROLE, WorkerNeed,
};
use muster_state::state::ChildOrder;
use serde::{Deserialize, Serialize};

use super::images::Generation;
use super::platform;
use super::subject::{engine, method};
use crate::kind;
use crate::kind::{Child, Layout, parts};

/// The network of the backup containers that connect to nothing but the repository. No client is in it.
pub const NETWORK: &str = BACKUP_SERVICE;

/// What a backup container is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Role {
    Backup,
    Verify,
    Restore,
    Rehearsal,
    Platform,
}

impl Role {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Backup => BACKUP_ROLE,
            Self::Verify => VERIFY_ROLE,
            Self::Restore => RESTORE_ROLE,
            Self::Rehearsal => REHEARSAL_ROLE,
            Self::Platform => "platform",
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Settings {
    pub role: Role,
    /// Absent for `muster-backup`, like `service` and `source`.
    pub method: Option<Method>,
    /// The owner.
    pub service: Option<Name>,
    /// The service whose key it has.
    pub source: Option<Name>,
    pub image: String,
    pub network: Name,
    pub limits: Limits,
    pub slots: Vec<u32>,
    pub one_per_host: bool,
    /// A worker's [`WorkerNeed::spec`]. A sidecar reads its owner's.
    pub subject: Option<ServiceSpec>,
    pub upgrade_from: Option<ServiceSpec>,
    pub mounts_slot: Option<u32>,
    pub loads: bool,
    /// A sidecar of PostgreSQL archives the open WAL segment.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tails: bool,
}

/// The settings of `muster-backup`, whose spec has at most `image`.
impl Default for Settings {
    fn default() -> Self {
        Self {
            role: Role::Platform,
            method: None,
            service: None,
            source: None,
            image: Generation::First.image().to_owned(),
            network: parts::known_name(NETWORK),
            limits: platform::LIMITS,
            slots: vec![1],
            one_per_host: false,
            subject: None,
            upgrade_from: None,
            mounts_slot: None,
            loads: false,
            tails: false,
        }
    }
}

impl Settings {
    pub fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::deserialize(&*spec.settings).unwrap_or_default())
    }

    /// Whether it is a sidecar that mounts the volumes of its owner's member.
    pub fn mounts_owner(&self) -> bool {
        self.role == Role::Backup && self.method.is_some_and(Method::is_local)
    }

    fn new(owner: &Name, role: Role, method: Method, spec: &ServiceSpec) -> Self {
        let engine = engine(method);
        let own_image = spec.backup_overrides().and_then(|overrides| overrides.image.clone());
        // A member cannot change its network, so a worker that may have to load joins the owner's from the start.
        let connects = role == Role::Backup || role == Role::Restore && !method.is_local();
        let network = (engine.network)(spec).filter(|_| connects);
        Self {
            role,
            method: Some(method),
            service: Some(owner.clone()),
            source: Some(owner.clone()),
            image: own_image.unwrap_or_else(|| (engine.image)(spec)),
            network: network.unwrap_or_else(|| parts::known_name(NETWORK)),
            limits: (engine.limits)(spec, role.name()),
            ..Self::default()
        }
    }

    fn into_child(self, owner: &ServiceSpec) -> Child {
        // Restored members stay on the worker's hosts, so these must be spread as the owner's are.
        let spread = if self.role == Role::Restore { owner.place.spread } else { FailureDomain::Host };
        let role = parts::known_name(self.role.name());
        let fields = serde_json::to_value(self).ok().and_then(|value| serde_json::from_value(value).ok());
        let spec = ServiceSpec {
            place: PlaceSpec { spread, ..owner.place.clone() },
            settings: fields.unwrap_or_default(),
            ..platform::spec()
        };
        Child { role, spec, order: ChildOrder::AfterOwner }
    }
}

pub(super) fn layout(name: &Name, spec: &ServiceSpec) -> Option<Layout> {
    Some(kind(spec.kind.as_str())?.layout(name, spec))
}

/// The child `SVC-backup`, if the service is backed up.
#[must_use]
pub fn sidecar(owner: &Name, spec: &ServiceSpec) -> Option<Child> {
    spec.is_backed_up().then_some(())?;
    let mut settings = Settings::new(owner, Role::Backup, method(spec)?, spec);
    if settings.mounts_owner() {
        settings.slots = layout(owner, spec)?.indexes();
    }
    Some(settings.into_child(spec))
}

/// The temporary child `SVC-verify`, `SVC-restore` or `SVC-rehearsal`.
#[must_use]
pub fn worker(owner: &Name, role: &str, need: &WorkerNeed<'_>) -> Child {
    let role =
        [Role::Verify, Role::Rehearsal].into_iter().find(|it| it.name() == role).unwrap_or(Role::Restore);
    let method = method(need.spec).unwrap_or(Method::Volumes);
    let mut settings = Settings {
        source: Some(need.source.clone()),
        subject: Some(need.spec.clone()),
        upgrade_from: need.upgrade_from.cloned(),
        mounts_slot: need.mounts_slot,
        loads: need.loads,
        ..Settings::new(owner, role, method, need.spec)
    };
    if let Some(layout) = layout(owner, need.spec).filter(|_| method == Method::Volumes) {
        settings.slots = layout.indexes();
        settings.one_per_host = role == Role::Restore && layout.one_per_host;
    }
    // pg_upgrade needs the old version's server too.
    if let Some(tag) = settings.image.strip_prefix("muster/backup:")
        && method == Method::Postgres
        && need.upgrade_from.is_some()
    {
        settings.image = format!("muster/upgrade:{tag}");
    }
    settings.into_child(need.spec)
}
