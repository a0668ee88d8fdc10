//! Collects the routes, backends and certificates that a gateway is rendered from.

use std::net::SocketAddrV4;

use muster_model::ids::Name;
use muster_model::network::{Audience, Protocol};
use muster_model::spec::{RouteCertificate, RouteSpec, ServiceSpec};

use super::certificates::gateway::{self as secrets, Host};
use crate::facts::backends::backends;
use crate::facts::comparisons;
use crate::kind::Peer;
use crate::kind::routing::{Comparison, HttpPort, Route, Routing, SecretVersion, Upstream};
use crate::kinds::gateway::{Settings, login, routes};
use crate::state::State;

/// The routing of a gateway; empty for any other service.
pub fn of(state: &State, service: &Name, spec: &ServiceSpec) -> Routing {
    let Some(platform) = state.spec().filter(|_| routes::is_gateway(spec)) else { return Routing::default() };
    let settings = Settings::of(spec);
    let hosts = secrets::hosts(state, service);
    let resolve = |(name, route)| self::route(state, (service, settings), &hosts, name, route);
    Routing {
        routes: routes::served_by(platform, service).map(resolve).collect(),
        certificates: hosts.iter().filter_map(|host| stored(state, &host.served(state))).collect(),
        default_certificate: stored(state, &secrets::default_certificate(service)),
        acme_thumbprint: secrets::thumbprint(state, service).map(str::to_owned),
        login: login::service(platform).map(|(holder, _)| holder.name.clone()),
    }
}

fn stored(state: &State, name: &str) -> Option<SecretVersion> {
    state.secrets.get(name).map(|row| SecretVersion { name: name.to_owned(), version: row.version })
}

fn route(
    state: &State,
    (gateway, settings): (&Name, &Settings),
    hosts: &[Host<'_>],
    service: &Name,
    spec: &RouteSpec,
) -> Route {
    let users = spec.basic_auth.as_ref().and_then(|auth| {
        let name = secrets::users(gateway, &auth.secret);
        // An invalid new list may have been meant to remove a user, so the previous one is not used either.
        let is_valid = state.route_secrets.get(&name).is_none_or(|row| row.failure.is_none());
        stored(state, &name).filter(|_| is_valid)
    });
    let no_users = spec.basic_auth.as_ref().filter(|_| users.is_none()).map(|auth| &auth.secret);
    let no_certificate =
        hosts.iter().find(|host| host.name == spec.host).and_then(|host| match &host.source {
            RouteCertificate::Own { secret } if !host.is_obtained(state) => Some(secret),
            _ => None,
        });
    // During an update that changes the port, each member is reached on the port of its own revision.
    let port_in = |revision: &ServiceSpec| {
        let same = |old: &&RouteSpec| old.host == spec.host && routes::prefix(old) == routes::prefix(spec);
        revision.routes.iter().find(same).map_or(spec.port, |old| old.port)
    };
    let auth = match spec.login_groups() {
        Some(_) => state
            .spec()
            .and_then(|platform| login::service(platform))
            .map(|(holder, port)| (holder.name, port)),
        None => spec.forward_auth.as_ref().map(|auth| (&auth.service, auth.port)),
    };
    let written = state.spec().and_then(|platform| platform.services.get(service));
    let service_has_login =
        written.is_some_and(|written| written.routes.iter().any(|route| route.login_groups().is_some()));
    let key = comparisons::key(state, service).filter(|_| comparisons::can_compare(state, gateway));
    Route {
        service_has_login,
        spec: spec.clone(),
        upstream: upstream(state, settings, service, key, port_in),
        auth: auth.map(|(service, port)| upstream(state, settings, service, None, |_| port)),
        users,
        unusable_secret: no_users.or(no_certificate).cloned(),
    }
}

/// The backends of a service. `port_in` returns the port to use with one revision of its spec.
fn upstream(
    state: &State,
    gateway: &Settings,
    service: &Name,
    comparison_key: Option<String>,
    port_in: impl Fn(&ServiceSpec) -> Option<u16>,
) -> Upstream {
    let comparison = comparison_key.map(|key| Comparison { key, new: Vec::new() });
    let mut upstream = Upstream {
        service: service.clone(),
        port: 0,
        servers: Vec::new(),
        tls: false,
        check: None,
        comparison,
    };
    let Some(row) = state.services.get(service) else { return upstream };
    let Ok(newest) = routes::target(&row.spec, port_in(&row.spec)) else { return upstream };
    (upstream.port, upstream.tls, upstream.check) = (newest.port, newest.tls, newest.check.clone());
    let child = newest.child.as_ref().and_then(|role| Name::new(format!("{service}-{role}")).ok());
    for peer in backends(state, child.as_ref().unwrap_or(service)) {
        let rendering = state.members.get(&peer.member).and_then(|member| member.rendering.as_ref());
        let revision =
            rendering.filter(|_| child.is_none()).and_then(|rendering| row.spec_at(rendering.revision));
        let own = revision.and_then(|spec| routes::target(spec, port_in(spec)).ok());
        let own = own.as_ref().unwrap_or(&newest);
        let Some(server) = server(state, gateway, &peer, own) else { continue };
        upstream.servers.push(server);
        if let Some(comparison) = &mut upstream.comparison {
            comparison.new.extend(rendering.filter(|it| it.revision == row.revision).map(|_| server));
        }
        // One check applies to all backends, so it must hold for each of them.
        if own.check != newest.check
            || newest.check.as_ref().is_some_and(|check| !is_open(state, &peer, check.port))
        {
            upstream.check = None;
        }
    }
    upstream
}

fn server(state: &State, gateway: &Settings, peer: &Peer, port: &HttpPort) -> Option<SocketAddrV4> {
    let network = gateway.networks.iter().find(|network| port.networks.contains(network))?;
    let address = peer.addresses.get(network).filter(|_| is_open(state, peer, port.port))?;
    Some(SocketAddrV4::new(*address, port.port))
}

/// Whether the firewall lets a gateway reach this port of a member.
fn is_open(state: &State, peer: &Peer, port: u16) -> bool {
    let rendering = state.members.get(&peer.member).and_then(|member| member.rendering.as_ref());
    let mut ports = rendering.into_iter().flat_map(|rendering| &rendering.rendered.ports);
    ports
        .any(|open| open.port == port && open.protocol == Protocol::Tcp && open.audience != Audience::Members)
}
