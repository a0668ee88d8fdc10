//! The secrets that a spec declares: who uses them, and which have no value yet.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::Name;
use muster_model::reason::Reason;
use muster_model::spec::{BACKUP_SERVICE, PlatformSpec, ServiceSpec, declared_name, declared_secret};

use super::{kind_of, reason};
use crate::kinds::gateway::Settings;
use crate::kinds::gateway::routes::is_gateway;
use crate::kinds::kind;
use crate::model::backup::key_owner;
use crate::state::State;

/// The stored names of generated secrets that have no value yet.
pub fn to_generate(state: &State) -> impl Iterator<Item = String> {
    let declared = state.spec().into_iter().flat_map(|spec| &spec.secrets);
    let generated = declared.filter(|(_, secret)| secret.generate.is_some());
    generated.map(|(name, _)| declared_secret(name)).filter(|name| !state.secrets.contains_key(name))
}

/// The services whose backup keys this service is given: all that have one for `muster-backup`, and none otherwise.
#[must_use]
pub fn backup_keys(state: &State, service: &Name) -> Vec<Name> {
    if service.as_str() != BACKUP_SERVICE {
        return Vec::new();
    }
    state.secrets.keys().filter_map(|secret| key_owner(secret)).collect()
}

/// The stored names of the secrets that a service needs in order to start, and that have no value.
#[must_use]
pub fn missing_at_startup(state: &State, service: &Name) -> Vec<String> {
    let needed = state.services.get(service).zip(state.spec());
    let needed = needed.and_then(|(row, spec)| Some(kind_of(row)?.startup_secrets(&row.spec, spec)));
    needed.into_iter().flatten().filter(|name| !state.secrets.contains_key(name)).collect()
}

/// Why a service is held until an operator sets a secret: one reason for each.
#[must_use]
pub fn not_set(state: &State, service: &Name) -> Vec<Reason> {
    let missing = missing_at_startup(state, service).into_iter().filter_map(|name| declared_name(&name));
    let is_generated = |name: &Name| {
        state.spec().and_then(|spec| spec.secrets.get(name)).is_some_and(|secret| secret.generate.is_some())
    };
    missing.filter(|name| !is_generated(name)).map(|name| reason::secret_not_set(&name)).collect()
}

/// For each declared secret that is in use, the services that use it themselves, in a child service or in a route.
#[must_use]
pub fn users_of(platform: &PlatformSpec) -> BTreeMap<Name, BTreeSet<Name>> {
    let at_startup = |spec: &ServiceSpec| {
        let names = kind(spec.kind.as_str()).map(|kind| kind.startup_secrets(spec, platform));
        names.into_iter().flatten().filter_map(|name| declared_name(&name))
    };
    let mut users: BTreeMap<Name, BTreeSet<Name>> = BTreeMap::new();
    for (name, spec) in &platform.services {
        let children = kind(spec.kind.as_str()).map(|kind| kind.children(name, spec)).unwrap_or_default();
        let of_children = children.iter().flat_map(|child| at_startup(&child.spec));
        let of_routes = spec.routes.iter().flat_map(|route| route.secrets()).cloned();
        let of_entry =
            is_gateway(spec).then(|| Settings::of(spec).entry.secrets()).into_iter().flatten().cloned();
        for secret in at_startup(spec).chain(of_children).chain(of_routes).chain(of_entry) {
            users.entry(secret).or_default().insert(name.clone());
        }
    }
    users
}
