//! The single-host connections of a service, with placeholders for passwords and the CA's path.

use muster_model::connection::ConnectionView;
use muster_model::ids::Name;
use muster_model::spec::PlatformSpec;

use crate::facts::{child_peers, kind_of, peers_of};
use crate::kind::connection::{Connection, Entrance};
use crate::kind::publish;
use crate::kinds;
use crate::state::State;

/// The connection by the service's name, or by its name for reads.
#[must_use]
pub fn by_name(state: &State, name: &Name, user: Option<&str>, read: bool) -> Option<ConnectionView> {
    let service = state.services.get(name)?;
    let provider = kind_of(service)?.provider()?;
    if !read {
        return provider.connection_at(name, &service.spec, user, None).map(|connection| view(&connection));
    }
    let address = provider.addresses(name, &service.spec, &[], &Default::default()).pop()?;
    let (port, target_port) = *address.ports.first()?;
    at(state, name, user, Entrance { host: &address.name, port, target_port })
}

/// The connection through a tunnel or a published port.
#[must_use]
pub fn at(state: &State, name: &Name, user: Option<&str>, entrance: Entrance<'_>) -> Option<ConnectionView> {
    let service = state.services.get(name)?;
    let connection =
        kind_of(service)?.provider()?.connection_at(name, &service.spec, user, Some(entrance))?;
    Some(view(&connection))
}

/// The connections through the published port: by the names in the spec, then by the hosts' addresses.
#[must_use]
pub fn published(state: &State, name: &Name, user: Option<&str>) -> Vec<ConnectionView> {
    let Some(service) = state.services.get(name) else { return Vec::new() };
    let Some(publish) = kind_of(service).and_then(|kind| kind.provider()?.published(&service.spec)) else {
        return Vec::new();
    };
    let (peers, children) = (peers_of(state, name), child_peers(state, name));
    let entrance = |host: &String| {
        at(state, name, user, Entrance { host, port: publish.port, target_port: publish.target_port })
    };
    publish::hosts(state, publish, &peers, &children).iter().filter_map(entrance).collect()
}

fn view(connection: &Connection) -> ConnectionView {
    let tls = connection.url_omits_tls().then(|| match (connection.part("tls"), connection.part("tls-url")) {
        (Some("required"), _) => {
            "the service requires TLS, which this URL cannot select: enable TLS in the driver and give it the CA file"
        }
        (_, Some(_)) => "this URL does not use TLS; for TLS, use `tls-url` and give the driver the CA file",
        (_, None) => "this URL does not use TLS; see docs/guides/connect.md for the driver's TLS settings",
    });
    let cluster = (connection.part("cluster") == Some("true")).then_some(
        "the client must support Redis Cluster, and is redirected to addresses that are reachable only inside the platform",
    );
    ConnectionView {
        parts: connection.parts.iter().map(|(part, value)| ((*part).to_owned(), value.clone())).collect(),
        notes: tls.into_iter().chain(cluster).map(str::to_owned).collect(),
    }
}

/// Warns of new or changed services that are given a URL without TLS, although its service offers TLS.
#[must_use]
pub fn plan_warnings(state: &State, spec: &PlatformSpec) -> Vec<String> {
    let changed =
        |name: &Name| state.spec().is_none_or(|old| old.services.get(name) != spec.services.get(name));
    let mut warnings = Vec::new();
    for (name, service) in &spec.services {
        let Some(kind) = kinds::kind(service.kind.as_str()) else { continue };
        let text = serde_json::to_string(&service.settings).unwrap_or_default();
        for used in kind.uses(service).into_iter().filter(|used| changed(name) || changed(used)) {
            let connection = spec.services.get(&used).and_then(|provider| {
                kinds::kind(provider.kind.as_str())?.provider()?.connection_at(&used, provider, None, None)
            });
            let Some(connection) = connection.filter(Connection::url_omits_tls) else { continue };
            let mut references =
                ["url", "read-url", "endpoint"].into_iter().map(|part| format!("${{uses:{used}.{part}}}"));
            let Some(reference) = references.find(|reference| text.contains(reference)) else { continue };
            let effect = match connection.part("tls") {
                Some("required") => {
                    format!("`{used}` refuses the connection unless the app enables TLS itself")
                }
                _ => "only the mesh encrypts the connection, between hosts".to_owned(),
            };
            warnings.push(format!(
                "{name}: `{reference}` does not select TLS, so {effect}; see docs/guides/connect.md"
            ));
        }
    }
    warnings
}
