//! The spec that a rollback restores.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use muster_model::spec::{RouteSpec, ServiceSpec};
use serde::{Deserialize, Serialize};
use serde_json::Value;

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
        let mut spec = self.restored_in_format_4(earlier, present);
        if self == Self::Restricted {
            keep_publish(present, &mut spec);
            if earlier.settings.contains_key("ports") {
                let ports = restricted_ports(ports(earlier), ports(present));
                match ports == self::ports(present) {
                    true => copy("ports", present, &mut spec),
                    false => drop(spec.settings.insert("ports".to_owned(), ports.into())),
                }
            }
        }
        spec
    }

    /// The same as coordinators of 0.3 compute it, which keep only the routes' restrictions and the number of ports.
    #[must_use]
    pub fn restored_in_format_4(self, earlier: &ServiceSpec, present: &ServiceSpec) -> ServiceSpec {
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
    ports(spec).iter().filter_map(address).filter(|address| !address.ip().is_loopback()).count()
}

fn ports(spec: &ServiceSpec) -> &[Value] {
    spec.settings.get("ports").and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn address(port: &Value) -> Option<SocketAddr> {
    port["publish"].as_str()?.parse().ok()
}

/// The earlier ports of an app, of which none is open to more clients than now.
fn restricted_ports(earlier: &[Value], present: &[Value]) -> Vec<Value> {
    let is_udp = |port: &Value| port["protocol"] == "udp";
    let same_inside = |a: &Value, b: &Value| a["port"] == b["port"] && is_udp(a) == is_udp(b);
    let same_outside = |a: &Value, b: &Value| {
        is_udp(a) == is_udp(b) && address(a).zip(address(b)).is_some_and(|(a, b)| a.port() == b.port())
    };
    // An added port may have replaced a removed one, which the earlier image needs.
    let has_added = present.iter().any(|port| earlier.iter().all(|old| !same_inside(old, port)));
    let one = |old: &Value| {
        let now = present
            .iter()
            .find(|it| same_inside(old, it))
            .or_else(|| present.iter().find(|it| same_outside(old, it)));
        let is_closed = now.is_some_and(|now| now["audience"] == "members");
        let mut port = old.as_object()?.clone();
        match (address(old), now.and_then(address)) {
            _ if is_closed => {
                port.remove("publish");
                port.insert("audience".to_owned(), "members".into());
            }
            (None, _) => {}
            (Some(then), _) if then.ip().is_loopback() => {}
            (Some(then), Some(now)) if covers(now.ip(), then.ip()) => {}
            (Some(then), Some(mut narrower)) => {
                if earlier.iter().filter_map(address).any(|other| other.port() == narrower.port()) {
                    narrower.set_port(then.port());
                }
                port.insert("publish".to_owned(), narrower.to_string().into());
            }
            (Some(_), None) if now.is_none() && !has_added => return None,
            (Some(_), None) => port.retain(|key, _| key != "publish" && key != "audience"),
        }
        Some(Value::Object(port))
    };
    earlier.iter().filter_map(one).collect()
}

/// Whether a port on `listener` is also open on `other`.
fn covers(listener: IpAddr, other: IpAddr) -> bool {
    listener == other || listener.is_unspecified() && listener.is_ipv4() == other.is_ipv4()
}

/// A database is published only if it is now, and to no source that is not allowed now.
fn keep_publish(present: &ServiceSpec, spec: &mut ServiceSpec) {
    let sources = |spec: &ServiceSpec| -> Vec<IpNet> {
        let list = spec.settings.get("publish").and_then(|it| it["allow"].as_array()).into_iter().flatten();
        let parse = |text: &str| text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).ok();
        list.filter_map(|source| parse(source.as_str()?)).collect()
    };
    let allowed = sources(present);
    if !sources(spec).iter().all(|source| allowed.iter().any(|net| net.contains(source))) {
        copy("publish", present, spec);
    }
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
