//! The meaning of a route's fields: its gateway, its target port, its path and its certificate.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::spec::{
    CertificateIssuer, GATEWAY_KIND, PlatformSpec, RouteCertificate, RouteSpec, ServiceSpec,
};

use super::Settings;
use crate::kind::Problem;
use crate::kind::routing::HttpPort;

/// Whether a service is a gateway.
#[must_use]
pub fn is_gateway(spec: &ServiceSpec) -> bool {
    spec.kind.as_str() == GATEWAY_KIND
}

/// The gateways of a platform.
pub fn gateways(platform: &PlatformSpec) -> impl Iterator<Item = (&Name, &ServiceSpec)> {
    platform.services.iter().filter(|(_, spec)| is_gateway(spec))
}

/// The gateway that serves a route: the one that it names, or the platform's only one.
#[must_use]
pub fn gateway_of<'a>(platform: &'a PlatformSpec, route: &RouteSpec) -> Option<(&'a Name, &'a ServiceSpec)> {
    let mut found =
        gateways(platform).filter(|(name, _)| route.gateway.as_ref().is_none_or(|own| own == *name));
    found.next().filter(|_| found.next().is_none())
}

/// The routes of one gateway, each with its service.
pub fn served_by<'a>(
    platform: &'a PlatformSpec,
    gateway: &'a Name,
) -> impl Iterator<Item = (&'a Name, &'a RouteSpec)> {
    let is_default = gateways(platform).map(|(name, _)| name).eq([gateway]);
    let all =
        platform.services.iter().flat_map(|(name, spec)| spec.routes.iter().map(move |route| (name, route)));
    all.filter(move |(_, route)| route.gateway.as_ref().map_or(is_default, |own| own == gateway))
}

/// The port of a service that a route or `forward_auth` leads to.
///
/// # Errors
/// The service has no such HTTP port.
pub fn target(spec: &ServiceSpec, port: Option<u16>) -> Result<HttpPort, Problem> {
    match crate::kind(spec.kind.as_str()).and_then(|kind| kind.routable()) {
        Some(kind) => kind.http_port(spec, port),
        None => Err(Problem::new(
            "",
            format!("a service of kind `{}` has no HTTP port", spec.kind),
            "routes can lead to apps, catalog programs and services of kind `s3`",
        )),
    }
}

/// Whether another service decides on each request of a route.
#[must_use]
pub fn asks_a_service(route: &RouteSpec) -> bool {
    route.forward_auth.is_some() || route.login_groups().is_some()
}

/// The route's path prefix without a trailing slash; empty if it matches every path.
#[must_use]
pub fn prefix(route: &RouteSpec) -> &str {
    route.path.as_deref().unwrap_or_default().trim_end_matches('/')
}

/// The domain of a wildcard host: `example.com` for `*.example.com`.
#[must_use]
pub fn wildcard_domain(host: &str) -> Option<&str> {
    host.strip_prefix("*.")
}

/// Whether a name or wildcard, of a route or in a certificate, matches a route's host.
#[must_use]
pub fn covers(pattern: &str, host: &str) -> bool {
    let parent = host.split_once('.').map(|(_, parent)| parent);
    pattern == host || wildcard_domain(pattern).is_some_and(|domain| parent == Some(domain))
}

/// Where the certificate of a host comes from. One route that says so decides for all routes of that host.
pub fn certificate<'a>(
    settings: &Settings,
    host: &str,
    routes: impl IntoIterator<Item = &'a RouteSpec>,
) -> RouteCertificate {
    let written =
        routes.into_iter().filter(|route| route.host == host).find_map(|route| route.certificate.clone());
    let issuer = if settings.acme.is_some() { CertificateIssuer::Acme } else { CertificateIssuer::Platform };
    written.unwrap_or(RouteCertificate::Managed(issuer))
}

/// The route's public URL.
#[must_use]
pub fn url(settings: &Settings, route: &RouteSpec) -> String {
    let port = if settings.https_port == 443 { String::new() } else { format!(":{}", settings.https_port) };
    format!("https://{}{port}{}", route.host, prefix(route))
}

/// The scheme, host and port under which browsers reach a route; absent for a wildcard, or if it has no gateway.
#[must_use]
pub fn origin(platform: &PlatformSpec, route: &RouteSpec) -> Option<String> {
    let (_, gateway) = gateway_of(platform, route).filter(|_| wildcard_domain(&route.host).is_none())?;
    url(Settings::of(gateway), route).strip_suffix(prefix(route)).map(str::to_owned)
}

/// The distinct origins of a service's routes.
#[must_use]
pub fn origins(platform: &PlatformSpec, service: &ServiceSpec) -> Vec<String> {
    let all = service.routes.iter().filter_map(|route| origin(platform, route));
    Vec::from_iter(all.collect::<BTreeSet<_>>())
}

/// The route's `redirect` as a URL without a trailing slash.
#[must_use]
pub fn redirect_url(route: &RouteSpec) -> Option<String> {
    let target = route.redirect.as_deref()?.trim_end_matches('/');
    Some(if target.contains("://") { target.to_owned() } else { format!("https://{target}") })
}
