//! The names and single-host connections of a `mariadb` service.

use std::collections::BTreeMap;

use muster_model::ids::Name;

use super::settings::{Mode, Settings};
use super::{PORT, READ_PORT};
use crate::kind::Peer;
use crate::kind::connection::{Connection, Entrance, Login, ServiceAddress, proxies, select_user};
use crate::kind::tls::{self, Tls};

/// All routers listen on the same two ports.
pub fn addresses(
    name: &Name,
    settings: &Settings,
    peers: &[Peer],
    children: &BTreeMap<Name, Vec<Peer>>,
) -> Vec<ServiceAddress> {
    let network = &settings.network;
    match settings.mode {
        Mode::Single => {
            // A growth that is abandoned at the last moment can leave an empty surplus member.
            let peers = &peers[..peers.len().min(1)];
            ServiceAddress::new(name, network, vec![(PORT, PORT)], peers).with_reads(name, vec![(PORT, PORT)])
        }
        Mode::Ha => {
            let ports = vec![(PORT, PORT), (READ_PORT, READ_PORT)];
            ServiceAddress::new(name, network, ports, proxies(children))
                .with_reads(name, vec![(PORT, READ_PORT)])
        }
    }
}

/// The URL has no TLS parameters, because the drivers share none: some refuse those of another driver, and some ignore
/// them and connect without TLS.
pub fn connection(
    name: &Name,
    settings: &Settings,
    user: Option<&str>,
    entrance: Option<Entrance<'_>>,
) -> Option<Connection> {
    let user = select_user(&settings.users, user)?;
    let database = settings.database_of(user)?;
    let login = Login::new(name, PORT, entrance, user, settings.tls);
    let options = match settings.tls {
        Tls::None => String::new(),
        // Connector/J 2 ignores `sslMode`.
        Tls::Optional | Tls::Required => {
            format!("&sslMode=verify-full&useSsl=true&serverSslCert={}", tls::CA)
        }
    };
    let Login { host, port, password, .. } = &login;
    let jdbc = format!("jdbc:mariadb://{host}:{port}/{database}?user={user}&password={password}{options}");
    let connection = login.connection("mysql", &format!("/{database}"), false);
    Some(connection.with("database", database).with("jdbc-url", jdbc))
}
