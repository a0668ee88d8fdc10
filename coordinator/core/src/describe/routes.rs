//! What `plan` and `status` show about routes and their certificates.

use muster_model::ids::Name;
use muster_model::spec::{
    CertificateIssuer, PlatformSpec, RouteCertificate, RouteProtocol, RouteSpec, declared_secret,
};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{PlanSection, PlanView};

use crate::facts::backends::may_receive;
use crate::kind::Kind as _;
use crate::kind::routing::{Route, Upstream};
use crate::kinds::gateway::{Gateway, Settings, cookie_filter, routes};
use crate::placement::scheduler::not_allowed;
use crate::plan::certificates::gateway::{self as secrets, Host};
use crate::plan::routing;
use crate::state::{RouteSecretFailure, State};

const DAY_MS: u64 = 86_400_000;

/// Adds what a spec opens to the internet to its plan.
pub fn review(state: &State, platform: &PlatformSpec, view: &mut PlanView) {
    exposure(platform).into_iter().for_each(|line| view.note(PlanSection::OPEN, line));
    view.warnings.extend(warnings(state, platform));
    view.warnings.extend(cookie_filter::warnings(state.spec().map(AsRef::as_ref), platform));
}

/// One line for each gateway and each route.
fn exposure(platform: &PlatformSpec) -> Vec<String> {
    let mut lines = Vec::new();
    for (gateway, spec) in routes::gateways(platform) {
        let settings = Settings::of(spec);
        lines.push(format!(
            "{gateway}: TCP ports {} and {} of its hosts{}",
            settings.http_port,
            settings.https_port,
            if settings.ipv6 { ", over IPv4 and IPv6" } else { "" }
        ));
        let all: Vec<_> = routes::served_by(platform, gateway).collect();
        for (service, route) in &all {
            let port = routes::target(&platform.services[*service], route.port)
                .map_or_else(|_| String::new(), |target| format!(":{}", target.port));
            let certificate =
                match routes::certificate(settings, &route.host, all.iter().map(|(_, route)| *route)) {
                    RouteCertificate::Managed(CertificateIssuer::Acme) => "ACME certificate".to_owned(),
                    RouteCertificate::Managed(CertificateIssuer::Platform) => {
                        "certificate from the platform's CA".to_owned()
                    }
                    RouteCertificate::Own { secret } => format!("certificate from secret `{secret}`"),
                };
            let notes: Vec<String> = std::iter::once(certificate).chain(restrictions(route)).collect();
            lines.push(format!("{} -> {service}{port} ({})", routes::url(settings, route), notes.join("; ")));
        }
    }
    lines
}

fn restrictions(route: &RouteSpec) -> impl Iterator<Item = String> {
    let ranges = route.allow.iter().flatten().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let notes = [
        routes::redirect_url(route).map(|url| format!("redirects to {url}")),
        (route.protocol == RouteProtocol::Grpc).then(|| "gRPC".to_owned()),
        (!route.redirect_https).then(|| "also over plain HTTP".to_owned()),
        route.allow.as_ref().map(|_| format!("only from {ranges}")),
        route.basic_auth.as_ref().map(|_| "basic auth".to_owned()),
        route.forward_auth.as_ref().map(|auth| format!("authenticated by {}", auth.service)),
        route.login_groups().map(|groups| match groups {
            [] => "login".to_owned(),
            _ => format!("login as a member of {}", groups.join(" or ")),
        }),
        route.rate_limit.as_ref().map(|_| "rate limit".to_owned()),
    ];
    notes.into_iter().flatten()
}

/// Warns of gateways that can move to a host which DNS does not name.
fn warnings(state: &State, platform: &PlatformSpec) -> Vec<String> {
    let movable = routes::gateways(platform).filter(|(_, spec)| {
        let allowed = state.hosts.values().filter(|host| not_allowed(&spec.place, host).is_none());
        allowed.count() > Settings::of(spec).members(spec) as usize
            && !Gateway.policy(spec).keeps_hosts
            && !Settings::of(spec).entry.is_managed()
    });
    let line = |(name, _)| {
        format!(
            "{name}: its members can move to other hosts; set `place.hosts` to those that DNS or the load balancer names"
        )
    };
    movable.map(line).collect()
}

/// The lines on a service's status page: all routes of a gateway, or the service's own.
#[must_use]
pub fn details(state: &State, name: &Name, now: Timestamp) -> Vec<String> {
    let mut lines = Vec::new();
    let is_routed = state.services.get(name).is_some_and(|row| !row.spec.routes.is_empty());
    for (gateway, row) in secrets::gateways(state).filter(|(gateway, _)| is_routed || *gateway == name) {
        let mut own = routing::of(state, gateway, &row.spec).routes;
        own.retain(|route| gateway == name || route.upstream.service == *name);
        for route in &own {
            let (url, upstream) = (routes::url(Settings::of(&row.spec), &route.spec), &route.upstream);
            let backends = match ready_backends(state, upstream) {
                0 => "no ready backend".to_owned(),
                1 => "1 backend".to_owned(),
                count => format!("{count} backends"),
            };
            let unset =
                route.unusable_secret.iter().filter(|it| !state.secrets.contains_key(&declared_secret(it)));
            let hint = String::from_iter(unset.map(|secret| format!("; run `muster secret set {secret}`")));
            let condition = disabled(state, gateway, route)
                .map(|why| why + &hint)
                .or_else(|| Some(format!("redirects to {}", routes::redirect_url(&route.spec)?)))
                .unwrap_or(backends);
            lines.push(format!("route {url} -> {}:{}: {condition}", upstream.service, upstream.port));
        }
        let hosts = secrets::hosts(state, gateway);
        let shown = hosts.iter().filter(|host| own.iter().any(|route| route.spec.host == host.name));
        lines.extend(shown.map(|host| certificate(state, host, now)));
    }
    lines
}

/// While no member is ready, the gateways try all of them. Those do not count.
fn ready_backends(state: &State, upstream: &Upstream) -> usize {
    let members = state.family(&upstream.service).flat_map(|(name, _)| state.members.of(name));
    let ready = members.filter(|(_, row)| may_receive(state, row)).flat_map(|(_, row)| &row.addresses);
    ready.filter(|own| upstream.servers.iter().any(|server| *server.ip() == own.address)).count()
}

/// Why a route responds with 503, unless that is for lack of backends.
pub(crate) fn disabled(state: &State, gateway: &Name, route: &Route) -> Option<String> {
    let Some(secret) = &route.unusable_secret else {
        let auth = route.auth.as_ref().filter(|auth| auth.servers.is_empty())?;
        return Some(format!("disabled: its authentication service `{}` has no ready member", auth.service));
    };
    if !state.secrets.contains_key(&declared_secret(secret)) {
        return Some(format!("disabled: secret `{secret}` is not set"));
    }
    let copy = match route.spec.basic_auth.is_some() && route.users.is_none() {
        true => secrets::users(gateway, secret),
        false => secrets::hosts(state, gateway).iter().find(|host| host.name == route.spec.host)?.obtained(),
    };
    Some(match failure(state, &copy) {
        Some(failure) => format!("disabled: secret `{secret}` is invalid: {}", failure.error),
        None => format!("disabled until secret `{secret}` has been validated"),
    })
}

fn failure<'a>(state: &'a State, secret: &str) -> Option<&'a RouteSecretFailure> {
    state.route_secrets.get(secret)?.failure.as_ref()
}

fn last_failure<'a>(state: &'a State, host: &Host<'_>) -> Option<&'a RouteSecretFailure> {
    match host.source {
        RouteCertificate::Managed(CertificateIssuer::Platform) => None,
        RouteCertificate::Managed(CertificateIssuer::Acme) => {
            let account =
                secrets::thumbprint(state, host.gateway).is_none().then(|| secrets::account(host.gateway));
            // Only failed ACME requests are retried; any other failure is from a previous `certificate` setting.
            let order = || failure(state, &host.obtained()).filter(|failure| failure.retry.is_some());
            account.and_then(|account| failure(state, &account)).or_else(order)
        }
        RouteCertificate::Own { .. } => failure(state, &host.obtained()),
    }
}

/// The last error in obtaining a host's certificate.
pub(crate) fn failure_of(state: &State, host: &Host<'_>, now: Timestamp) -> Option<String> {
    let failure = last_failure(state, host)?;
    Some(match &host.source {
        RouteCertificate::Own { secret } => format!("secret `{secret}` is invalid: {}", failure.error),
        RouteCertificate::Managed(_) => match failure.retry.filter(|retry| *retry > now) {
            Some(retry) => {
                format!("ACME failed: {}; next attempt in {}", failure.error, span(retry.since(now)))
            }
            None => format!("ACME failed: {}; the next attempt is due", failure.error),
        },
    })
}

/// The issuer and expiry of a host's certificate, and the last error in obtaining it.
fn certificate(state: &State, host: &Host<'_>, now: Timestamp) -> String {
    let served = host.served(state);
    let mut line = format!("certificate for {}: ", host.name);
    line += &match state.route_secrets.get(&served) {
        Some(row) => format!("issued by {}", row.label),
        None if host.is_obtained(state) => "issuer unknown".to_owned(),
        None if host.source == RouteCertificate::Managed(CertificateIssuer::Platform) => {
            "issued by the platform's CA".to_owned()
        }
        None => "temporary, issued by the platform's CA".to_owned(),
    };
    match secrets::note(state, &served).map(|note| note.expires) {
        Some(expires) if expires > now => line += &format!(", expires in {}", span(expires.since(now))),
        Some(expires) => line += &format!(", expired {} ago", span(now.since(expires))),
        None => {}
    }
    line.extend(failure_of(state, host, now).map(|failure| format!("; {failure}")));
    line
}

fn span(span: Millis) -> String {
    if span.0 >= 2 * DAY_MS { format!("{} days", span.0 / DAY_MS) } else { span.to_string() }
}
