//! The names and single-host connections of a `redis` service.

use std::collections::BTreeMap;

use muster_model::ids::Name;

use super::front::{READ_PORT, READ_TLS_PORT};
use super::settings::{Mode, Settings};
use super::{PORT, TLS_PORT};
use crate::kind::Peer;
use crate::kind::connection::{Connection, Entrance, Login, ServiceAddress, proxies, select_user};
use crate::kind::tls::{self, Tls};

pub fn addresses(
    name: &Name,
    settings: &Settings,
    peers: &[Peer],
    children: &BTreeMap<Name, Vec<Peer>>,
) -> Vec<ServiceAddress> {
    let write = ports(settings.tls, PORT, TLS_PORT);
    if settings.mode != Mode::Replicated {
        // A growth that is abandoned at the last moment can leave an empty surplus member.
        let peers = if settings.mode == Mode::Single { &peers[..peers.len().min(1)] } else { peers };
        return ServiceAddress::new(name, &settings.network, write.clone(), peers).with_reads(name, write);
    }
    let plain = (settings.tls != Tls::Required).then_some((READ_PORT, READ_PORT));
    let secured = (settings.tls != Tls::None).then_some((READ_TLS_PORT, READ_TLS_PORT));
    let all = write.into_iter().chain(plain).chain(secured).collect();
    ServiceAddress::new(name, &settings.network, all, proxies(children))
        .with_reads(name, ports(settings.tls, READ_PORT, READ_TLS_PORT))
}

/// With `tls: required` the standard port serves TLS.
fn ports(tls: Tls, plain: u16, secured: u16) -> Vec<(u16, u16)> {
    match tls {
        Tls::None => vec![(PORT, plain)],
        Tls::Optional => vec![(PORT, plain), (TLS_PORT, secured)],
        Tls::Required => vec![(PORT, secured), (TLS_PORT, secured)],
    }
}

/// Only redis-py can take the CA from a URL, so `url` selects TLS only where the service requires it.
pub fn connection(
    name: &Name,
    settings: &Settings,
    user: Option<&str>,
    entrance: Option<Entrance<'_>>,
) -> Option<Connection> {
    let user = select_user(&settings.users, user)?;
    let encrypts = match entrance {
        Some(entrance) => [TLS_PORT, READ_TLS_PORT].contains(&entrance.target_port),
        None => settings.tls == Tls::Required,
    };
    let login = Login::new(name, PORT, entrance, user, settings.tls);
    let secured = format!("/0?ssl_ca_certs={}", tls::CA);
    let (scheme, rest) = if encrypts { ("rediss", secured.as_str()) } else { ("redis", "/0") };
    let connection = login
        .connection(scheme, rest, encrypts)
        .with("database", 0)
        .with("cluster", settings.mode == Mode::Cluster);
    if settings.tls == Tls::None || entrance.is_some() {
        return Some(connection);
    }
    Some(
        connection
            .with("tls-url", login.url("rediss", login.host, TLS_PORT, &secured))
            .with("tls-port", TLS_PORT),
    )
}
