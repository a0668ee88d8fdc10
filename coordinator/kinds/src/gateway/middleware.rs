//! The Traefik middleware of one route.

use std::collections::BTreeMap;

use muster_model::spec::{AddressRange, ForwardAuth, RateLimit, RouteSpec};
use serde_json::{Value, json};

use super::document::duration;
use super::render::secret_path;
use super::{cookie_filter, login, routes};
use crate::kind::routing::{Route, Upstream};

/// Headers that describe the request to a `forward_auth` service, and that a load balancer may pass on from a client.
const DESCRIBING_HEADERS: [&str; 4] =
    ["X-Forwarded-Host", "X-Forwarded-Method", "X-Forwarded-Prefix", "X-Forwarded-Uri"];
/// Longest response of a `forward_auth` service, such as a login page.
const AUTH_RESPONSE_MAX: u64 = 1 << 20;
/// Event streams and gRPC are not listed, because compression would buffer them.
const COMPRESSIBLE: [&str; 13] = [
    "application/atom+xml",
    "application/javascript",
    "application/json",
    "application/rss+xml",
    "application/wasm",
    "application/xml",
    "image/svg+xml",
    "text/css",
    "text/csv",
    "text/html",
    "text/javascript",
    "text/plain",
    "text/xml",
];

/// Middleware in the order in which a request passes it, each with a name that is unique within its route.
pub type Chain = Vec<(String, Value)>;

/// Responds with a fixed text.
pub fn respond(status: u16, body: &str) -> Value {
    json!({ "plugin": { "respond": { "status": status, "body": body } } })
}

/// The middleware that decides by the client's address. `proxies` are those that reported it in `X-Forwarded-For`;
/// without any, it is the address of the connection.
pub fn admission(route: &RouteSpec, proxies: &[AddressRange], ipv6: bool) -> Chain {
    let strategy = (!proxies.is_empty()).then(|| json!({ "excludedIPs": proxies }));
    let mut chain = Chain::new();
    if let Some(ranges) = &route.allow {
        let mut allow = json!({ "sourceRange": ranges });
        if let Some(strategy) = &strategy {
            allow["ipStrategy"] = strategy.clone();
        }
        chain.push(("allow".to_owned(), json!({ "ipAllowList": allow })));
    }
    if let Some(limit) = &route.rate_limit {
        let period = duration(period_ms(limit));
        let mut limit = json!({ "average": limit.average, "burst": limit.burst.unwrap_or(limit.average), "period": period });
        // A client can choose any address of its /64.
        if let Some(strategy) = strategy.or_else(|| ipv6.then(|| json!({ "ipv6Subnet": 64 }))) {
            limit["sourceCriterion"] = json!({ "ipStrategy": strategy });
        }
        chain.push(("limit".to_owned(), json!({ "rateLimit": limit })));
    }
    chain
}

/// The period of a rate limit.
pub fn period_ms(limit: &RateLimit) -> u64 {
    limit.period.map_or(1_000, |period| period.0.0)
}

/// The middleware between admission and the backend. `auth_origin` is where `forward_auth` requests go.
/// `hides_cookies` tells whether a service must not receive the login's cookies.
pub fn forwarding(
    route: &Route,
    auth_origin: &str,
    proxied: bool,
    hides_cookies: impl Fn(&Upstream) -> bool,
) -> Chain {
    let mut chain = Chain::new();
    let mut add = |name: &str, middleware| chain.push((name.to_owned(), middleware));
    let spec = &route.spec;
    if spec.compress {
        add(
            "compress",
            json!({ "compress": { "includedContentTypes": COMPRESSIBLE, "encodings": ["gzip", "br"] } }),
        );
    }
    if !spec.headers.response.is_empty() {
        add("response-headers", json!({ "headers": { "customResponseHeaders": spec.headers.response } }));
    }
    if let Some(users) = &route.users {
        // Traefik reads the file only when the configuration changes, so the version is part of the name.
        let auth = json!({ "usersFile": secret_path(users), "realm": spec.host, "removeHeader": true });
        add(&format!("users-v{}", users.version), json!({ "basicAuth": auth }));
    }
    let hidden_from_auth = route.auth.as_ref().is_some_and(&hides_cookies);
    if hidden_from_auth {
        add("cookies", cookie_filter::middleware());
    }
    let copied = spec.forward_auth.as_ref().map_or(&[][..], |auth| &auth.response_headers);
    if spec.forward_auth.is_some() || spec.login_groups().is_some() {
        let forged = forgeable_headers(copied, proxied);
        if !forged.is_empty() {
            add("forged-headers", json!({ "headers": { "customRequestHeaders": forged } }));
        }
        let mut auth = forward_auth(spec.forward_auth.as_ref(), auth_origin, proxied);
        if let Some(groups) = spec.login_groups() {
            login::require(&mut auth, groups);
        }
        add("auth", auth);
    }
    if !hidden_from_auth && hides_cookies(&route.upstream) {
        add("cookies", cookie_filter::middleware());
    }
    if let Some(url) = routes::redirect_url(spec) {
        let stripped =
            if spec.strip_prefix { routes::prefix(spec).replace('.', r"\.") } else { String::new() };
        // The target always ends its host with a slash, so that no request can extend the host name.
        let (regex, replacement) = (format!("^[a-z]+://[^/]+(?:{stripped})?/?(.*)$"), format!("{url}/$1"));
        add(
            "redirect",
            json!({ "redirectRegex": { "regex": regex, "replacement": replacement, "permanent": true } }),
        );
    }
    if spec.strip_prefix {
        add("strip", json!({ "stripPrefix": { "prefixes": [routes::prefix(spec)] } }));
    }
    if !spec.headers.request.is_empty() {
        add("request-headers", json!({ "headers": { "customRequestHeaders": spec.headers.request } }));
    }
    chain
}

/// Headers to remove from the client's request. CGI-style servers read `X_User` as `X-User`.
fn forgeable_headers(copied: &[String], proxied: bool) -> BTreeMap<String, &'static str> {
    let copied = copied.iter().filter(|name| !is_credential(name));
    let aliases = copied.flat_map(|name| [name.replace('_', "-"), name.replace('-', "_")]);
    let describing = DESCRIBING_HEADERS.iter().filter(|_| proxied).map(|name| (*name).to_owned());
    aliases.chain(describing).map(|name| (name, "")).collect()
}

/// The authentication service must see these. Traefik replaces them afterwards.
fn is_credential(header: &str) -> bool {
    ["authorization", "cookie"].iter().any(|name| header.eq_ignore_ascii_case(name))
}

fn forward_auth(auth: Option<&ForwardAuth>, origin: &str, proxied: bool) -> Value {
    let mut middleware = json!({
        "address": format!("{origin}{}", auth.and_then(|auth| auth.path.as_deref()).unwrap_or("/")),
        "trustForwardHeader": proxied,
        "preserveLocationHeader": true,
        "maxResponseBodySize": AUTH_RESPONSE_MAX,
    });
    if let Some(auth) = auth.filter(|auth| !auth.response_headers.is_empty()) {
        middleware["authResponseHeaders"] = json!(auth.response_headers);
    }
    json!({ "forwardAuth": middleware })
}
