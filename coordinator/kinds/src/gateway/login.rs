//! Routes with `login`: their validation, and the Traefik middleware that asks the service with the role `login`.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::Name;
use muster_model::spec::{AddressRange, PlatformSpec, RateLimit, RouteLogin, RouteSpec, ServiceSpec};
use muster_state::model::roles::{self, Holder};
use serde_json::{Value, json};

use super::middleware::period_ms;
use super::{Settings, routes};
use crate::kind::Problem;

/// The path prefix that the login service owns on every host with `login`.
pub const PATH: &str = "/.muster/login";
const GROUPS_MAX: usize = 32;

/// The session cookie. One that exceeds 4 kB is split into numbered parts.
pub(super) const COOKIE: &str = "__Host-muster-login";
const COOKIE_PARTS: usize = 4;
/// The headers that name the user, and a pattern for every spelling that a server may take for one of them.
const IDENTITY_HEADERS: [&str; 4] = [
    "X-Auth-Request-User",
    "X-Auth-Request-Email",
    "X-Auth-Request-Groups",
    "X-Auth-Request-Preferred-Username",
];
const IDENTITY_PATTERN: &str = "(?i)^x[^a-z0-9]auth[^a-z0-9]request[^a-z0-9]";

/// Every route with `login`, as manifests see it.
#[must_use]
pub fn collected(platform: &PlatformSpec) -> Vec<Value> {
    let all =
        platform.services.iter().flat_map(|(name, spec)| spec.routes.iter().map(move |route| (name, route)));
    let entry = |(service, route): (&Name, &RouteSpec)| {
        let groups = route.login_groups()?;
        // The route is refused in validation, where the error can name it.
        let origin = routes::origin(platform, route)?;
        let path = route.path.as_deref().unwrap_or("/");
        Some(
            json!({ "service": service, "host": route.host, "origin": origin, "path": path, "groups": groups }),
        )
    };
    all.filter_map(entry).collect()
}

/// The service that checks logins, and its port.
#[must_use]
pub fn service(platform: &PlatformSpec) -> Option<(Holder<'_>, Option<u16>)> {
    let holder = roles::holder(platform, roles::LOGIN)?;
    Some((holder, holder.exports["port"].as_u64().and_then(|port| port.try_into().ok())))
}

/// The errors in a route's `login`.
pub(super) fn validate(platform: &PlatformSpec, service: &ServiceSpec, route: &RouteSpec) -> Option<Problem> {
    let Some(groups) = route.login_groups() else { return public_port(platform, service, route) };
    let refuse = |message: &str, help: &str| Some(Problem::new("login", message, help));
    let Some(provider) = roles::holder(platform, roles::OIDC) else {
        let help = "add a service such as `auth: { kind: keycloak, host: auth.example.com }`";
        return refuse("the spec has no identity provider", help);
    };
    if route.forward_auth.is_some() {
        return refuse("`login` and `forward_auth` exclude each other", "remove one of them");
    }
    if !route.redirect_https {
        return refuse("a login works only over HTTPS", "remove `redirect_https: false`");
    }
    if routes::wildcard_domain(&route.host).is_some() {
        return refuse("a wildcard host cannot have a login", "write one route for each host name");
    }
    if provider.exports["host"] == route.host.as_str() && roles::of(service) == Some(roles::OIDC) {
        return refuse(
            "the identity provider's own pages cannot require a login",
            "restrict them with `allow`",
        );
    }
    if route.login != Some(RouteLogin::Required(true)) && !(1..=GROUPS_MAX).contains(&groups.len()) {
        return refuse(
            &format!("expected 1 to {GROUPS_MAX} groups"),
            "write `login: true` to admit every user",
        );
    }
    groups.iter().find_map(|group| unknown_group(provider, group))
}

fn unknown_group(provider: Holder<'_>, group: &str) -> Option<Problem> {
    // The names are joined with commas in a query.
    if group.is_empty()
        || group.len() > 64
        || !group.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
    {
        let help = "use up to 64 letters, digits and `-._`; for several groups, write a list";
        return Some(Problem::new("login", "invalid group name", help));
    }
    // A provider that exports no groups is trusted to have any.
    let known: Vec<&str> = provider.exports["groups"].as_array()?.iter().filter_map(Value::as_str).collect();
    if known.contains(&group) {
        return None;
    }
    let help = match muster_spec::nearest(group, known) {
        Some(near) => format!("did you mean `{near}`?"),
        None => {
            format!("add it to services.{}.realm.groups; a group that already exists is kept", provider.name)
        }
    };
    Some(Problem::new("login", format!("group `{group}` is not declared"), help))
}

/// The provider's issuer URL must name the port on which its gateway serves HTTPS.
fn public_port(platform: &PlatformSpec, service: &ServiceSpec, route: &RouteSpec) -> Option<Problem> {
    let provider =
        roles::holder(platform, roles::OIDC).filter(|_| roles::of(service) == Some(roles::OIDC))?;
    let exported =
        provider.exports["https_port"].as_u64().filter(|_| provider.exports["host"] == *route.host)?;
    let (name, gateway) = routes::gateway_of(platform, route)?;
    let port = Settings::of(gateway).https_port;
    (exported != u64::from(port)).then(|| {
        let message =
            format!("gateway `{name}` serves HTTPS on port {port}, but the issuer URL has port {exported}");
        Problem::new("", message, format!("set services.{}.https_port to {port}", provider.name))
    })
}

/// The restrictions of the login pages that a host's routes with `login` share. They admit the clients of any of these
/// routes, and give none a higher rate than some route that admits it.
pub(super) fn pages(routes: &[&RouteSpec]) -> Option<RouteSpec> {
    let lists: Option<Vec<_>> = routes.iter().map(|route| route.allow.as_ref()).collect();
    let ranges = lists.map(|lists| lists.into_iter().flatten().map(|range| range.0).collect::<BTreeSet<_>>());
    let fastest = routes.iter().filter_map(|route| {
        routes.iter().filter(|other| admits_clients_of(other, route)).max_by(|a, b| by_rate(a, b))
    });
    Some(RouteSpec {
        allow: ranges.map(|ranges| ranges.into_iter().map(AddressRange).collect()),
        ..RouteSpec::clone(fastest.min_by(|a, b| by_rate(a, b))?)
    })
}

fn admits_clients_of(route: &RouteSpec, other: &RouteSpec) -> bool {
    let Some(own) = &route.allow else { return true };
    let is_covered = |range: &AddressRange| own.iter().any(|own| own.0.contains(&range.0));
    other.allow.as_ref().is_some_and(|ranges| ranges.iter().all(is_covered))
}

/// Orders routes by their rate, and then by their burst. No limit is the highest.
fn by_rate(a: &RouteSpec, b: &RouteSpec) -> Ordering {
    let scaled = |limit: &RateLimit, other: &RateLimit| {
        (u128::from(limit.average) * u128::from(period_ms(other)), limit.burst.unwrap_or(limit.average))
    };
    match (&a.rate_limit, &b.rate_limit) {
        (Some(a), Some(b)) => scaled(a, b).cmp(&scaled(b, a)),
        (a, b) => a.is_none().cmp(&b.is_none()),
    }
}

/// Turns a `forwardAuth` middleware into one that requires a login. The service redirects a browser without a session,
/// and responds with 403 if the user is in none of the groups.
pub(super) fn require(forward_auth: &mut Value, groups: &[String]) {
    let settings = &mut forward_auth["forwardAuth"];
    if !groups.is_empty() {
        let address = settings["address"].as_str().unwrap_or_default();
        settings["address"] = format!("{address}?allowed_groups={}", groups.join(",")).into();
    }
    // Traefik removes the client's headers that match, and then copies those of the response.
    settings["authResponseHeadersRegex"] = IDENTITY_PATTERN.into();
    let parts = (0..COOKIE_PARTS).map(|part| format!("{COOKIE}_{part}"));
    settings["addAuthCookiesToResponse"] = parts.chain([COOKIE.to_owned()]).collect();
}

/// Removes the identity headers, also in the spellings with `_` and `.` that CGI-style servers treat as the same.
pub(super) fn without_identity() -> Value {
    let spellings = |header: &str| {
        header.split('-').fold(Vec::new(), |starts: Vec<String>, word| match starts.as_slice() {
            [] => vec![word.to_owned()],
            _ => starts
                .iter()
                .flat_map(|start| ['-', '_', '.'].map(|mark| format!("{start}{mark}{word}")))
                .collect(),
        })
    };
    let removed: BTreeMap<String, &str> =
        IDENTITY_HEADERS.into_iter().flat_map(spellings).map(|name| (name, "")).collect();
    json!({ "headers": { "customRequestHeaders": removed } })
}
