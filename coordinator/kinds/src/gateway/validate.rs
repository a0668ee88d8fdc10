//! Validates the routes of a whole spec: each route's fields, its gateway and target, and conflicts between routes.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::{
    CertificateIssuer, ForwardAuth, PlatformSpec, RateLimit, RouteCertificate, RouteSpec, ServiceSpec,
};
use muster_model::view::Diagnostic;
use muster_spec::Places;

use super::settings::RANGES_MAX;
use super::{Settings, login, routes};
use crate::kind::Problem;
use crate::kind::routing::HttpPort;

/// Most routes of one gateway, and their total size as JSON: a member's files are stored in one log entry.
const ROUTES_MAX: usize = 250;
const ROUTES_BYTES_MAX: usize = 128 * 1024;
/// Most `trusted_proxies`, multiplied by the routes whose configuration repeats them.
const PROXY_RANGES_MAX: usize = 6_000;
const HEADERS_MAX: usize = 32;
const HEADER_VALUE_MAX: usize = 4096;
const PATH_MAX: usize = 255;
/// Headers that frame a message or manage the connection.
const RESERVED_HEADERS: [&str; 4] = ["connection", "content-length", "transfer-encoding", "upgrade"];

/// A route with its place in the spec.
struct Written<'a> {
    at: String,
    route: &'a RouteSpec,
}

/// What is wrong with the routes of a spec whose services are otherwise valid.
#[must_use]
pub fn all(platform: &PlatformSpec, places: &Places) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    let mut by_gateway: BTreeMap<&Name, Vec<Written<'_>>> = BTreeMap::new();
    for (name, service) in &platform.services {
        for (index, route) in service.routes.iter().enumerate() {
            let at = format!("services.{name}.routes.{index}");
            let mut problems = fields(platform, route);
            problems.extend(login::validate(platform, service, route));
            match gateway(platform, route) {
                Ok(gateway) => {
                    problems.extend(targets(platform, (name, service), gateway, route));
                    if problems.is_empty() {
                        problems.extend(login_target(platform, gateway, route).err());
                    }
                    by_gateway.entry(gateway.0).or_default().push(Written { at: at.clone(), route });
                }
                Err(problem) => problems.push(problem),
            }
            found.extend(problems.into_iter().map(|problem| diagnostic(places, &at, problem)));
        }
    }
    for (gateway, written) in &by_gateway {
        if let Some(last) = first_over_limit(written) {
            let message = format!(
                "gateway `{gateway}` is limited to {ROUTES_MAX} routes and 128 KiB of route settings"
            );
            found.push(places.diagnostic(&last.at, message, "use a wildcard host, or a second gateway"));
        } else if let Some(last) = first_over_proxy_limit(&platform.services[*gateway], written) {
            let message = format!(
                "gateway `{gateway}` has too many `trusted_proxies` for this many routes with `allow`, `rate_limit`, `login` or \
                 `forward_auth`; the product of both is limited to {PROXY_RANGES_MAX}"
            );
            found.push(places.diagnostic(&last.at, message, "merge the ranges, or use a second gateway"));
        } else if found.is_empty() {
            let settings = Settings::of(&platform.services[*gateway]);
            for (index, one) in written.iter().enumerate() {
                let problem = conflict(places, one.route, &written[..index]);
                let problem = problem.or_else(|| certificate(settings, gateway, one.route, written));
                found.extend(problem.map(|problem| diagnostic(places, &one.at, problem)));
            }
        }
    }
    found
}

fn diagnostic(places: &Places, at: &str, problem: Problem) -> Diagnostic {
    let path = if problem.path.is_empty() { at.to_owned() } else { format!("{at}.{}", problem.path) };
    places.diagnostic(&path, problem.message, problem.help)
}

fn first_over_proxy_limit<'a>(gateway: &ServiceSpec, written: &'a [Written<'a>]) -> Option<&'a Written<'a>> {
    let most = PROXY_RANGES_MAX.checked_div(Settings::of(gateway).header_proxies().len())?;
    let repeats = |route: &RouteSpec| {
        route.allow.is_some() || route.rate_limit.is_some() || routes::asks_a_service(route)
    };
    written.iter().filter(|one| repeats(one.route)).nth(most)
}

fn first_over_limit<'a>(written: &'a [Written<'a>]) -> Option<&'a Written<'a>> {
    let mut bytes = 0;
    let oversized = written.iter().find(|one| {
        bytes += serde_json::to_vec(one.route).map_or(0, |json| json.len());
        bytes > ROUTES_BYTES_MAX
    });
    oversized.or_else(|| written.get(ROUTES_MAX))
}

fn gateway<'a>(
    platform: &'a PlatformSpec,
    route: &RouteSpec,
) -> Result<(&'a Name, &'a ServiceSpec), Problem> {
    routes::gateway_of(platform, route).ok_or_else(|| {
        let names: Vec<&str> = routes::gateways(platform).map(|(name, _)| name.as_str()).collect();
        let choose = format!("write `gateway:` with one of {}", names.join(", "));
        match &route.gateway {
            _ if names.is_empty() => Problem::new(
                "",
                "the spec has no gateway to serve this route",
                "add a service such as `edge: { kind: gateway }`",
            ),
            Some(name) => Problem::new("gateway", format!("`{name}` is not a gateway"), choose),
            None => Problem::new("", "the spec has several gateways, and this route names none", choose),
        }
    })
}

/// The problems of a single route.
fn fields(platform: &PlatformSpec, route: &RouteSpec) -> Vec<Problem> {
    let mut problems: Vec<Problem> = host(&route.host).into_iter().collect();
    if route.path.as_deref().is_some_and(|path| !is_prefix(path)) {
        let help = "write a prefix of letters, digits and `-._~/`, for example /api; it also matches everything below it";
        problems.push(Problem::new("path", "invalid path prefix", help));
    }
    if route.strip_prefix && routes::prefix(route).is_empty() {
        problems.push(Problem::new(
            "strip_prefix",
            "there is no prefix to strip",
            "add `path`, or remove this field",
        ));
    }
    problems.extend(redirect(route));
    problems.extend(headers("headers.request", &route.headers.request));
    problems.extend(headers("headers.response", &route.headers.response));
    problems.extend(route.rate_limit.iter().flat_map(rate_limit));
    if route.allow.as_ref().is_some_and(|ranges| !(1..=RANGES_MAX).contains(&ranges.len())) {
        let message = format!("expected 1 to {RANGES_MAX} address ranges");
        problems.push(Problem::new(
            "allow",
            message,
            "list the allowed clients, or remove `allow` to allow all",
        ));
    }
    problems.extend(route.forward_auth.iter().flat_map(forward_auth));
    problems.extend(
        route.basic_auth.iter().filter_map(|auth| secret(platform, "basic_auth.secret", &auth.secret)),
    );
    if let Some(RouteCertificate::Own { secret: name }) = &route.certificate {
        problems.extend(secret(platform, "certificate.secret", name));
    }
    problems
}

pub(super) fn host(host: &str) -> Option<Problem> {
    let name = routes::wildcard_domain(host).unwrap_or(host);
    let is_label = |label: &str| {
        let plain = label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        plain && (1..=63).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-')
    };
    let is_numeric =
        name.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    let help = if !name.is_ascii() {
        "write an international name in its xn-- form".to_owned()
    } else if host.len() > 253 || !name.split('.').all(is_label) {
        "write a DNS name without scheme, port or path, such as shop.example.com or *.example.com".to_owned()
    } else if is_numeric {
        "write a DNS name; a route cannot match an IP address".to_owned()
    } else if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        format!("write it in lower case: {}", host.to_ascii_lowercase())
    } else {
        return None;
    };
    Some(Problem::new("host", "invalid host name", help))
}

fn redirect(route: &RouteSpec) -> Option<Problem> {
    let url = routes::redirect_url(route)?;
    let (scheme, rest) = url.split_once("://")?;
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (name, port) = authority.split_once(':').unwrap_or((authority, "443"));
    let is_host = host(name).is_none() && !name.starts_with('*') && port.parse::<u16>().is_ok();
    if !["http", "https"].contains(&scheme) || !is_host || !(path.is_empty() || is_prefix(path)) {
        let help = "write a host name or a URL without a query, for example https://example.com/shop";
        return Some(Problem::new("redirect", "invalid redirect target", help));
    }
    let kept = if route.strip_prefix { "" } else { routes::prefix(route) };
    let loops = authority == route.host
        && format!("{path}{kept}/").starts_with(&format!("{}/", routes::prefix(route)));
    loops.then(|| Problem::new("redirect", "the route would redirect to itself", "name another host or path"))
}

/// Only unreserved characters: Traefik matches those in one form, however a client encodes them.
fn is_prefix(path: &str) -> bool {
    let is_segment = |segment: &str| {
        !["", ".", ".."].contains(&segment)
            && segment.chars().all(|c| c.is_ascii_alphanumeric() || "-._~".contains(c))
    };
    let segments = path.strip_suffix('/').unwrap_or(path).split('/').skip(1);
    path.starts_with('/') && path.len() <= PATH_MAX && segments.into_iter().all(is_segment)
}

fn header_name(at: &str, name: &str) -> Option<Problem> {
    let plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    if !plain || !(1..=128).contains(&name.len()) {
        return Some(Problem::new(at, "invalid header name", "use up to 128 letters, digits, `-` and `_`"));
    }
    let reserved = RESERVED_HEADERS.contains(&name.to_ascii_lowercase().as_str());
    reserved.then(|| {
        Problem::new(
            at,
            format!("the gateway manages `{name}` itself"),
            "remove it; WebSocket needs no headers",
        )
    })
}

fn headers(at: &str, headers: &BTreeMap<String, String>) -> Vec<Problem> {
    if headers.len() > HEADERS_MAX {
        return vec![Problem::new(
            at,
            format!("more than {HEADERS_MAX} headers"),
            "set the others in the application",
        )];
    }
    let check = |(name, value): (&String, &String)| {
        let at = format!("{at}.{}", name.chars().take(128).collect::<String>());
        if value.len() > HEADER_VALUE_MAX || !value.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
            let help = format!(
                "write one line of up to {HEADER_VALUE_MAX} ASCII characters; in YAML, fold lines with `>-`"
            );
            return Some(Problem::new(&at, "invalid header value", help));
        }
        if value.contains("${secret:") {
            return Some(Problem::new(
                &at,
                "a header cannot refer to a secret",
                "pass the secret to the application instead",
            ));
        }
        if headers.keys().any(|other| other < name && other.eq_ignore_ascii_case(name)) {
            return Some(Problem::new(&at, "the header is listed twice", "remove one of them"));
        }
        header_name(&at, name)
    };
    headers.iter().filter_map(check).collect()
}

fn rate_limit(limit: &RateLimit) -> Vec<Problem> {
    let counts = [("rate_limit.average", Some(limit.average)), ("rate_limit.burst", limit.burst)];
    let count = |(at, count): (&str, Option<u32>)| {
        let count = count.filter(|count| !(1..=1_000_000).contains(count))?;
        Some(Problem::new(at, format!("{count} is out of range"), "write a whole number from 1 to 1000000"))
    };
    let period = limit.period.filter(|period| !(1_000..=86_400_000).contains(&period.0.0));
    let period = period.map(|period| {
        Problem::new("rate_limit.period", format!("{period} is out of range"), "write 1s to 1d")
    });
    counts.into_iter().filter_map(count).chain(period).collect()
}

fn forward_auth(auth: &ForwardAuth) -> Vec<Problem> {
    let mut problems = Vec::new();
    let is_target = |path: &str| {
        let plain = path.chars().all(|c| c.is_ascii_alphanumeric() || "-._~/?=&%:@+,".contains(c));
        let is_escape =
            |rest: &str| rest.len() >= 2 && rest.bytes().take(2).all(|byte| byte.is_ascii_hexdigit());
        plain && path.starts_with('/') && path.len() <= 1024 && path.split('%').skip(1).all(is_escape)
    };
    if auth.path.as_deref().is_some_and(|path| !is_target(path)) {
        let help = "write a percent-encoded path with an optional query, for example /auth";
        problems.push(Problem::new("forward_auth.path", "invalid request path", help));
    }
    let at = "forward_auth.response_headers";
    if auth.response_headers.len() > HEADERS_MAX {
        problems.push(Problem::new(
            at,
            format!("more than {HEADERS_MAX} headers"),
            "list only those that the service reads",
        ));
    }
    let names = auth.response_headers.iter().take(HEADERS_MAX).enumerate();
    problems.extend(names.filter_map(|(index, name)| header_name(&format!("{at}.{index}"), name)));
    problems
}

fn secret(platform: &PlatformSpec, at: &str, name: &Name) -> Option<Problem> {
    let message = match platform.secrets.get(name) {
        Some(secret) if secret.external => return None,
        Some(_) => format!("secret `{name}` is generated, so it cannot hold this content"),
        None => format!("secret `{name}` is not declared"),
    };
    let help =
        format!("write `{name}: {{ external: true }}` under `secrets:`, then run `muster secret set {name}`");
    Some(Problem::new(at, message, help))
}

/// Whether the gateway can reach the route's service, and the service that authenticates its requests.
fn targets(
    platform: &PlatformSpec,
    (name, service): (&Name, &ServiceSpec),
    gateway: (&Name, &ServiceSpec),
    route: &RouteSpec,
) -> Vec<Problem> {
    let own = routes::target(service, route.port).and_then(|port| reachable(gateway, name, &port));
    let auth = route.forward_auth.as_ref().and_then(|auth| auth_target(platform, gateway, auth).err());
    let auth = auth.map(|problem| {
        let field = if problem.path.is_empty() { "service" } else { &problem.path };
        Problem { path: format!("forward_auth.{field}"), ..problem }
    });
    own.err().filter(|_| route.redirect.is_none() || route.port.is_some()).into_iter().chain(auth).collect()
}

fn auth_target(
    platform: &PlatformSpec,
    gateway: (&Name, &ServiceSpec),
    auth: &ForwardAuth,
) -> Result<(), Problem> {
    let name = &auth.service;
    let unknown =
        || Problem::new("", format!("service `{name}` is not defined"), "name a service in this spec");
    let service = platform.services.get(name).ok_or_else(unknown)?;
    let port = routes::target(service, auth.port)?;
    if !port.listed && !service.routes.iter().any(|route| route.port == Some(port.port)) {
        let message = format!("`{name}` does not open port {}", port.port);
        return Err(Problem::new("port", message, format!("add it to services.{name}.ports")));
    }
    reachable(gateway, name, &port)
}

fn login_target(
    platform: &PlatformSpec,
    gateway: (&Name, &ServiceSpec),
    route: &RouteSpec,
) -> Result<(), Problem> {
    if route.login_groups().is_none() {
        return Ok(());
    }
    let help = "add a service such as `login: { kind: oauth2-proxy }`";
    let missing = || Problem::new("login", "the spec has no service that checks logins", help);
    let (service, port) = login::service(platform).ok_or_else(missing)?;
    let reached = routes::target(service.spec, port).and_then(|port| reachable(gateway, service.name, &port));
    reached.map_err(|problem| Problem { path: "login".to_owned(), ..problem })
}

fn reachable((gateway, spec): (&Name, &ServiceSpec), service: &Name, port: &HttpPort) -> Result<(), Problem> {
    if port.networks.iter().any(|network| Settings::of(spec).networks.contains(network)) {
        return Ok(());
    }
    let networks: Vec<&str> = port.networks.iter().map(Name::as_str).collect();
    let message = format!("`{service}` serves this port in none of the networks of gateway `{gateway}`");
    let help = format!(
        "add {} to services.{gateway}.networks, or put `{service}` in one of those",
        networks.join(" or ")
    );
    Err(Problem::new("", message, help))
}

fn conflict(places: &Places, route: &RouteSpec, earlier: &[Written<'_>]) -> Option<Problem> {
    let place = |other: &Written<'_>| match places.line_of(&other.at) {
        Some(line) => format!("`{}` on line {line}", other.at),
        None => format!("`{}`", other.at),
    };
    let mut same_host = earlier.iter().filter(|other| other.route.host == route.host);
    if let Some(other) = same_host.clone().find(|other| routes::prefix(other.route) == routes::prefix(route))
    {
        let message =
            format!("{}{} is already routed by {}", route.host, routes::prefix(route), place(other));
        return Some(Problem::new("host", message, "use another host, or give one of the routes a `path`"));
    }
    let own = route.certificate.as_ref()?;
    let other = same_host.find(|other| other.route.certificate.as_ref().is_some_and(|other| other != own))?;
    let message = format!("{} has another certificate in {}", route.host, place(other));
    Some(Problem::new("certificate", message, "a host has one certificate: set it on only one of its routes"))
}

fn certificate(
    settings: &Settings,
    gateway: &Name,
    route: &RouteSpec,
    all: &[Written<'_>],
) -> Option<Problem> {
    let source = routes::certificate(settings, &route.host, all.iter().map(|one| one.route));
    if source != RouteCertificate::Managed(CertificateIssuer::Acme) {
        return None;
    }
    if settings.acme.is_none() {
        let help = format!("add `acme: {{ email: ADDRESS }}` to services.{gateway}");
        let message = format!("gateway `{gateway}` has no `acme` setting");
        return route.certificate.is_some().then(|| Problem::new("certificate", message, help));
    }
    let message = match routes::wildcard_domain(&route.host) {
        Some(_) if settings.entry.dns.is_some() => return None,
        Some(_) => "ACME cannot validate a wildcard over HTTP, and the gateway has no `entry.dns`",
        None if !route.host.contains('.') => "ACME needs a fully qualified name",
        None => return None,
    };
    Some(Problem::new(
        "host",
        message,
        "add `certificate: { secret: NAME }` or `certificate: platform` to the route",
    ))
}
