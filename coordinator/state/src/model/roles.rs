//! The roles that catalog programs fill, such as the store for logs. Other services find them by role, not by name.

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use serde_json::Value;

/// The stored setting of a catalog service that has a role: `{ role, exports }`.
pub const KEY: &str = "provides";

/// The OpenID Connect provider.
pub const OIDC: &str = "oidc";
/// The proxy that routes with `login` ask.
pub const LOGIN: &str = "login";
/// The scraper of metrics.
pub const METRICS: &str = "metrics";
/// The store for logs.
pub const LOGS: &str = "logs";
/// The store for traces.
pub const TRACES: &str = "traces";

/// The service that fills a role.
#[derive(Debug, Clone, Copy)]
pub struct Holder<'a> {
    pub name: &'a Name,
    pub spec: &'a ServiceSpec,
    /// What its manifest tells other services, such as ports and paths.
    pub exports: &'a Value,
}

/// The role of a service, if it has one.
#[must_use]
pub fn of(spec: &ServiceSpec) -> Option<&str> {
    spec.settings.get(KEY)?.get("role")?.as_str()
}

/// The service with this role. A platform has at most one.
#[must_use]
pub fn holder<'a>(platform: &'a PlatformSpec, role: &str) -> Option<Holder<'a>> {
    let (name, spec) = platform.services.iter().find(|(_, spec)| of(spec) == Some(role))?;
    Some(Holder { name, spec, exports: &spec.settings.get(KEY)?["exports"] })
}
