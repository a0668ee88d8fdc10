//! Claims: users and databases that other services ask for in their `uses`.
//!
//! They are copied into the provider's setting `claims`, beside its own `users` and `databases`, so that everything
//! downstream reads one spec.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The provider's setting.
pub const KEY: &str = "claims";

/// A user and its database.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Claim {
    pub user: String,
    /// The database or bucket.
    pub database: String,
}

/// The claims on a provider, each with the path of its entry in `uses`.
#[must_use]
pub fn declared(spec: &PlatformSpec, provider: &Name) -> Vec<(Claim, String)> {
    let mut found = Vec::new();
    for (name, service) in &spec.services {
        let entries = service.settings.get("uses").and_then(Value::as_array).into_iter().flatten();
        for (index, entry) in entries.enumerate().filter(|(_, entry)| entry["service"] == provider.as_str()) {
            let Some(database) = entry["database"].as_str() else { continue };
            let user = entry["user"].as_str().unwrap_or(database).to_owned();
            found.push((
                Claim { user, database: database.to_owned() },
                format!("services.{name}.uses.{index}"),
            ));
        }
    }
    found
}

/// The claims in a provider's settings; `None` if the setting is malformed.
#[must_use]
pub fn stored(service: &ServiceSpec) -> Option<Vec<Claim>> {
    service.settings.get(KEY).map_or(Some(Vec::new()), |value| Vec::deserialize(value).ok())
}

/// Copies all claims to their providers. Repeating it changes nothing.
///
/// A stored claim that is no longer declared stays, unless a declared one has its user or database. A file has no
/// stored claims, so only an apply, whose plan warns of it, takes a user away.
pub fn merge(spec: &mut PlatformSpec) {
    let names: Vec<Name> = spec.services.keys().cloned().collect();
    for name in names {
        let declared: Vec<Claim> = declared(spec, &name).into_iter().map(|(claim, _)| claim).collect();
        let Some(provider) = spec.services.get_mut(&name).filter(|_| !declared.is_empty()) else { continue };
        let Some(stored) = stored(provider) else { continue };
        let replaced =
            |old: &Claim| declared.iter().any(|new| new.user == old.user || new.database == old.database);
        let all: BTreeSet<&Claim> = stored.iter().filter(|old| !replaced(old)).chain(&declared).collect();
        provider.settings.insert(KEY.to_owned(), json!(all));
    }
}

/// An earlier spec of a provider with the claims of the present one: they belong to other services.
#[must_use]
pub fn carried_over(earlier: &ServiceSpec, present: &ServiceSpec) -> ServiceSpec {
    let mut spec = earlier.clone();
    match present.settings.get(KEY) {
        Some(claims) => spec.settings.insert(KEY.to_owned(), claims.clone()),
        None => spec.settings.remove(KEY),
    };
    spec
}

/// Whether two specs of a provider differ in their claims and in nothing else.
#[must_use]
pub fn differ_only_in_claims(earlier: &ServiceSpec, present: &ServiceSpec) -> bool {
    earlier != present && carried_over(earlier, present) == *present
}
