//! The writer that measures a service: a database client, or an HTTP client of an app's gateway.

use muster_model::ids::{HostId, Name};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, RouteProtocol, RouteSpec, ServiceSpec};
use serde_json::json;

use super::reason;
use crate::facts::{kind_of, reason as general};
use crate::kinds::gateway::{HTTPS_PORT, routes};
use crate::model::drill::{DrillSpec, is_request_path};
use crate::state::State;

/// What the writer requests from an app.
#[derive(Debug)]
pub struct Request<'a> {
    /// The gateway that serves the route.
    pub gateway: &'a Name,
    host: String,
    path: String,
}

/// How a service is measured.
#[derive(Debug, Clone, Copy)]
pub struct Load<'a> {
    pub service: &'a Name,
    /// For an app, the path to request; absent = the default.
    pub path: Option<&'a str>,
    /// Writes or requests per second.
    pub rate: u32,
    /// Bytes per second of background writes.
    pub background: Option<u64>,
}

impl<'a> Load<'a> {
    /// That of a drill's own service.
    #[must_use]
    pub fn of(drill: &'a DrillSpec) -> Self {
        Self {
            service: &drill.service,
            path: drill.path.as_deref(),
            rate: drill.writes_per_second,
            background: drill.load.map(|size| size.0),
        }
    }
}

/// The request that measures a drill's own service.
pub(super) fn main_request<'a>(state: &'a State, drill: &DrillSpec) -> Result<Request<'a>, Reason> {
    request(state, Load::of(drill))
}

fn request<'a>(state: &'a State, load: Load<'_>) -> Result<Request<'a>, Reason> {
    let written = state.spec().and_then(|platform| Some((platform, platform.services.get(load.service)?)));
    let routed = written.filter(|(_, spec)| !spec.routes.is_empty());
    let (platform, spec) = routed.ok_or_else(|| reason::no_route(load.service))?;
    let found = spec.routes.iter().filter(|route| is_open(route, load.rate)).find_map(|route| {
        let (gateway, _) = routes::gateway_of(platform, route)?;
        let host = route.host.replacen('*', "muster-drill", 1);
        let paths = load.path.map_or_else(|| default_paths(spec, route), |path| vec![path.to_owned()]);
        let usable =
            |path: &String| is_request_path(path) && serving(platform, gateway, &host, path) == Some(route);
        let path = paths.into_iter().find(usable)?;
        Some(Request { gateway, host, path })
    });
    found.ok_or_else(|| match load.path {
        Some(path) => reason::path_not_routed(path, load.service),
        None => reason::no_open_route(load.service, load.rate),
    })
}

/// Whether the gateway passes the writer's requests on. Its own refusals would say nothing about the app.
fn is_open(route: &RouteSpec, rate: u32) -> bool {
    let limited = route.rate_limit.as_ref().is_some_and(|limit| {
        let period_ms = limit.period.map_or(1_000, |period| period.0.0);
        u64::from(limit.average) * 1_000 < u64::from(rate).saturating_mul(period_ms)
    });
    let restricted = route.allow.is_some() || route.basic_auth.is_some() || routes::asks_a_service(route);
    route.protocol == RouteProtocol::Http && !limited && !restricted
}

/// The app's HTTP probe if it uses the route's port, and then the route's own path.
fn default_paths(spec: &ServiceSpec, route: &RouteSpec) -> Vec<String> {
    let prefix = routes::prefix(route);
    let port = routes::target(spec, route.port).ok();
    let check = port.and_then(|port| port.check.filter(|check| check.port == port.port));
    let probe =
        check.map(|check| if route.strip_prefix { format!("{prefix}{}", check.path) } else { check.path });
    probe.into_iter().chain([format!("{prefix}/")]).collect()
}

/// The route that the gateway selects: an exact host before a wildcard, and then the longest prefix.
fn serving<'a>(
    platform: &'a PlatformSpec,
    gateway: &'a Name,
    host: &str,
    path: &str,
) -> Option<&'a RouteSpec> {
    let matches = |route: &&RouteSpec| {
        let rest = path.strip_prefix(routes::prefix(route));
        routes::covers(&route.host, host)
            && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
    };
    let all = routes::served_by(platform, gateway).map(|(_, route)| route);
    all.filter(matches).max_by_key(|route| (route.host == host, routes::prefix(route).len()))
}

/// The spec of a writer that runs on one of `hosts`. An HTTP writer connects to the gateway member on `first` before the others,
/// so that it is a client of the host that fails.
///
/// # Errors
/// The service cannot be measured.
pub fn spec(state: &State, load: Load<'_>, first: &HostId, hosts: &[Name]) -> Result<ServiceSpec, Reason> {
    let row =
        state.services.get(load.service).ok_or_else(|| general::drill_service_not_found(load.service))?;
    let request = match kind_of(row).and_then(|kind| kind.drillable()) {
        Some(database) => database.writes_as(&row.spec).map(|_| None)?,
        None => Some(request(state, load)?),
    };
    let server = request.as_ref().map_or(load.service, |request| request.gateway);
    let mut members: Vec<_> = state.members_of(server).into_values().map(|(_, member)| member).collect();
    members.sort_by_key(|member| member.host != *first);
    let network = members.iter().find_map(|member| Some(&member.addresses.first()?.network));
    let network = network.ok_or_else(|| reason::no_members(server))?;
    let mut spec = json!({
        "kind": "writer",
        "place": { "hosts": hosts },
        "target": load.service,
        "network": network,
        "writes_per_second": load.rate,
    });
    if let Some(bytes) = load.background {
        spec["load"] = bytes.into();
    }
    if let Some(Request { host, path, .. }) = &request {
        let places =
            members.iter().flat_map(|member| &member.addresses).filter(|place| place.network == *network);
        let gateways: Vec<String> = places.map(|place| format!("{}:{HTTPS_PORT}", place.address)).collect();
        spec["url"] = format!("https://{host}@{}{path}", gateways.join(",")).into();
    }
    serde_json::from_value(spec).map_err(|error| general::drill_file_invalid(&error.to_string()))
}
