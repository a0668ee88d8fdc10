//! Conflicts over host ports, between services and with Muster's own ports.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use muster_model::ids::Name;
use muster_model::network::Protocol;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::{CoordinatorView, Diagnostic};
use muster_spec::Places;

use crate::kind::{HostPort, publish};
use crate::kinds;
use crate::placement::scheduler::not_allowed;
use crate::state::State;

const OTHER_PORT: &str = "publish on another port";

/// Host ports that a spec uses twice. Each is reported at its second use, with the line of the first.
#[must_use]
pub fn clashes(spec: &PlatformSpec, places: &Places) -> Vec<Diagnostic> {
    let mesh = HostPort { port: spec.mesh.port, protocol: Protocol::Udp };
    let mut taken: BTreeMap<HostPort, Vec<&Name>> = BTreeMap::new();
    let mut found = Vec::new();
    for (name, service) in &spec.services {
        for port in published(name, service) {
            let path = publisher(name, service, port);
            if port == mesh {
                let message =
                    format!("host port {port} is used by the mesh; see {}", place(places, "mesh.port"));
                found.push(places.diagnostic(&path, message, OTHER_PORT));
            }
            let others = taken.entry(port).or_default();
            let other = others.iter().find(|other| may_meet(service, &spec.services[**other]));
            if let Some(other) = other {
                let there = place(places, &publisher(other, &spec.services[*other], port));
                let message = format!("host port {port} is already published by `{other}`; see {there}");
                let help =
                    "publish on another port, or put the two services on different hosts with `place.hosts`";
                found.push(places.diagnostic(&path, message, help));
            }
            others.push(name);
        }
    }
    found
}

/// Published ports that conflict with a coordinator on a host where the service may be placed.
pub fn of_coordinators(
    state: &State,
    spec: &PlatformSpec,
    places: &Places,
    coordinators: &[CoordinatorView],
) -> Vec<Diagnostic> {
    let endpoints = coordinators.iter().filter_map(|one| one.endpoint.parse::<SocketAddr>().ok());
    let listening: Vec<SocketAddr> = endpoints.collect();
    let mut found = Vec::new();
    for (name, service) in &spec.services {
        for port in published(name, service).into_iter().filter(|port| port.protocol == Protocol::Tcp) {
            let allowed = state.hosts.values().filter(|host| not_allowed(&service.place, host).is_none());
            let meets = |address: std::net::IpAddr| {
                listening.iter().find(|one| one.port() == port.port && one.ip() == address)
            };
            let Some((host, endpoint)) = allowed.clone().find_map(|host| Some((host, meets(host.address)?)))
            else {
                continue;
            };
            let message = format!(
                "on host {}, port {port} is used by the coordinator, which listens on {endpoint}",
                host.name
            );
            let help = "publish on another port, or keep the service off that host with `place`";
            found.push(places.diagnostic(&publisher(name, service, port), message, help));
        }
    }
    found
}

fn published(name: &Name, service: &ServiceSpec) -> Vec<HostPort> {
    let Some(kind) = kinds::kind(service.kind.as_str()) else { return Vec::new() };
    // A database's proxies publish its port, and have its `place`.
    let database = kind.provider().and_then(|provider| provider.published(service));
    if database.is_some() { publish::host_ports(database) } else { kind.layout(name, service).host_ports }
}

/// Whether `place.hosts` allows two services to share a host.
fn may_meet(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let (one, other) = (&one.place.hosts, &other.place.hosts);
    one.is_empty() || other.is_empty() || one.iter().any(|host| other.contains(host))
}

/// Names a field for a message, with its line if the file sets it.
fn place(places: &Places, path: &str) -> String {
    match places.line_of(path) {
        Some(line) => format!("`{path}` on line {line}"),
        None => format!("the default of `{path}`"),
    }
}

/// The path of the setting that publishes this host port.
fn publisher(name: &Name, service: &ServiceSpec, port: HostPort) -> String {
    if service.settings.contains_key(publish::KEY) {
        return format!("services.{name}.publish.port");
    }
    let ports = service.settings.get("ports").and_then(|ports| ports.as_array());
    let publishes = |entry: &serde_json::Value| {
        let udp = entry["protocol"].as_str() == Some("udp");
        udp == (port.protocol == Protocol::Udp)
            && entry["publish"].as_str().is_some_and(|address| address.ends_with(&format!(":{}", port.port)))
    };
    match ports.and_then(|ports| ports.iter().position(publishes)) {
        Some(index) => format!("services.{name}.ports.{index}.publish"),
        None => format!("services.{name}.ports"),
    }
}
