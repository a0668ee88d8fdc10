//! Finds the references to other services that would become empty text. `apply` rejects them, but an earlier revision was
//! validated against an earlier platform.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::spec::{PlatformSpec, ServiceSpec};

use crate::kinds::{empty_references, kind};

/// What a service refers to and the platform does not have, as it is named in messages.
#[must_use]
pub fn missing(spec: &ServiceSpec, platform: &PlatformSpec) -> BTreeSet<String> {
    let Some(own) = kind(spec.kind.as_str()) else { return BTreeSet::new() };
    let required = own.configurable().map(|own| own.requires(spec)).unwrap_or_default();
    let services = required.iter().filter(|name| !platform.services.contains_key(*name));
    let logins = own.logins(spec).into_iter().filter(|(used, _)| required.contains(used));
    let users = logins.filter_map(|(name, user)| {
        let (used, user) = platform.services.get(&name).zip(user)?;
        let provider = kind(used.kind.as_str())?.provider()?;
        let connection = provider.connection(&name, used, &[], &BTreeMap::new(), Some(&user));
        connection.is_none().then(|| format!("user `{user}` of `{name}`"))
    });
    let mut missing: BTreeSet<String> = services.map(|name| format!("`{name}`")).chain(users).collect();
    if missing.is_empty() && !required.is_empty() && own.policy(spec).independent_members {
        missing.extend(empty_references(spec, platform));
    }
    if own.policy(spec).changes_networks {
        let networks = own.layout(&spec.kind, spec).networks.into_iter();
        missing.extend(
            networks.filter(|name| platform.network(name).is_none()).map(|name| format!("network `{name}`")),
        );
    }
    missing
}
