//! The spec that a rollback restores.

use muster_model::spec::{RouteSpec, ServiceSpec};
use serde::{Deserialize, Serialize};

use super::claims;

/// How much of an earlier revision is restored. Before state format 4, it is always all.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// Everything that removes no access restriction.
    #[default]
    Restricted,
    /// Everything.
    All,
    /// Only the image.
    Image,
}

impl Scope {
    /// Whether it is the default.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::Restricted
    }

    /// The spec after a rollback from `present` to `earlier`.
    #[must_use]
    pub fn restored(self, earlier: &ServiceSpec, present: &ServiceSpec) -> ServiceSpec {
        let mut spec = claims::carried_over(earlier, present);
        match self {
            Self::All => {}
            Self::Image => {
                spec = present.clone();
                copy("image", earlier, &mut spec);
            }
            Self::Restricted => {
                if present.routes.iter().any(is_restricted) {
                    spec.routes = restricted(&earlier.routes, &present.routes);
                }
                if public_ports(earlier) > public_ports(present) {
                    copy("ports", present, &mut spec);
                }
            }
        }
        // It describes the next deploy, not what runs.
        copy("build", present, &mut spec);
        spec
    }
}

fn copy(key: &str, from: &ServiceSpec, to: &mut ServiceSpec) {
    match from.settings.get(key) {
        Some(value) => to.settings.insert(key.to_owned(), value.clone()),
        None => to.settings.remove(key),
    };
}

/// The number of ports that are published on other addresses than loopback.
fn public_ports(spec: &ServiceSpec) -> usize {
    let ports = spec.settings.get("ports").and_then(|ports| ports.as_array()).into_iter().flatten();
    let addresses = ports.filter_map(|port| port["publish"].as_str()?.parse::<std::net::SocketAddr>().ok());
    addresses.filter(|address| !address.ip().is_loopback()).count()
}

fn is_restricted(route: &RouteSpec) -> bool {
    route.allow.is_some()
        || route.basic_auth.is_some()
        || route.forward_auth.is_some()
        || route.login_groups().is_some()
}

/// The earlier routes with the present restrictions. No removed route returns, because it could bypass them.
fn restricted(earlier: &[RouteSpec], present: &[RouteSpec]) -> Vec<RouteSpec> {
    let is_same =
        |a: &RouteSpec, b: &RouteSpec| a.host == b.host && a.path == b.path && a.gateway == b.gateway;
    // An added route may have replaced a removed one, and the site must not lose both.
    let has_removed = earlier.iter().any(|old| present.iter().all(|route| !is_same(old, route)));
    let one = |route: &RouteSpec| {
        let old = earlier.iter().find(|old| is_same(old, route));
        if !is_restricted(route) {
            return old.or_else(|| has_removed.then_some(route)).cloned();
        }
        let RouteSpec { allow, basic_auth, forward_auth, login, .. } = route.clone();
        Some(RouteSpec { allow, basic_auth, forward_auth, login, ..old.unwrap_or(route).clone() })
    };
    present.iter().filter_map(one).collect()
}
