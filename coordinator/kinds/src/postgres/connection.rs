//! The names and single-host connections of a `postgres` service.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use muster_model::ids::Name;
use muster_model::plan::Election;

use super::settings::{Mode, Settings};
use super::{PORT, READ_PORT, WRITE_PORT, defaults_1};
use crate::haproxy;
use crate::kind::connection::{Connection, Entrance, Login, ServiceAddress, proxies, select_user};
use crate::kind::tls::{self, Tls};
use crate::kind::{Peer, accounts, parts};

pub fn addresses(
    name: &Name,
    settings: &Settings,
    peers: &[Peer],
    children: &BTreeMap<Name, Vec<Peer>>,
) -> Vec<ServiceAddress> {
    let network = &settings.network;
    match settings.mode {
        Mode::Single => {
            ServiceAddress::new(name, network, vec![(PORT, PORT)], peers).with_reads(name, vec![(PORT, PORT)])
        }
        Mode::Ha => {
            let ports = vec![(PORT, WRITE_PORT), (WRITE_PORT, WRITE_PORT), (READ_PORT, READ_PORT)];
            ServiceAddress::new(name, network, ports, proxies(children))
                .with_reads(name, vec![(PORT, READ_PORT)])
        }
    }
}

pub fn election(settings: &Settings, peers: &[Peer]) -> Option<Election> {
    let candidates =
        peers.iter().map(|peer| SocketAddrV4::new(parts::address(peer, &settings.network), PORT));
    let is_safe = settings.mode == Mode::Ha
        && settings.synchronous
        && !defaults_1::lacks_direct_path(settings.defaults);
    is_safe.then(|| Election { port: haproxy::HEALTH_PORT, candidates: candidates.collect() })
}

/// The URL has no parameters but `sslmode` and `sslrootcert`: drivers without libpq send unknown ones to the server,
/// which refuses them.
pub fn connection(
    name: &Name,
    settings: &Settings,
    user: Option<&str>,
    entrance: Option<Entrance<'_>>,
) -> Option<Connection> {
    let user = select_user(&settings.users, user)?;
    let database = accounts::database_of(&settings.databases, user)?;
    let login = Login::new(name, PORT, entrance, user, settings.tls);
    let encrypts = settings.tls != Tls::None;
    let (sslmode, options) = match encrypts {
        true => ("verify-full", format!("sslmode=verify-full&sslrootcert={}", tls::CA)),
        // lib/pq requires TLS unless it is told otherwise.
        false => ("disable", "sslmode=disable".to_owned()),
    };
    let Login { host, port, password, .. } = &login;
    let jdbc =
        format!("jdbc:postgresql://{host}:{port}/{database}?user={user}&password={password}&{options}");
    let connection = login.connection("postgresql", &format!("/{database}?{options}"), encrypts);
    let connection = super::pool::with_parts(connection, settings, &login, &format!("/{database}?{options}"));
    // postgres.js 3 sends `sslrootcert` to the server. It takes the CA from NODE_EXTRA_CA_CERTS.
    let without_ca = login.url("postgresql", host, *port, &format!("/{database}?sslmode={sslmode}"));
    let connection = connection.with("node-url", without_ca);
    Some(connection.with("database", database).with("sslmode", sslmode).with("jdbc-url", jdbc))
}
