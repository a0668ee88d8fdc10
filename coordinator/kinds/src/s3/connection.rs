//! The name and single-host connections of an `s3` service.

use std::collections::BTreeMap;

use muster_model::ids::Name;

use super::settings::{Mode, Settings};
use super::{CONSOLE_PORT, CONSOLE_TLS_PORT, PORT, TLS_PORT};
use crate::kind::Peer;
use crate::kind::connection::{Connection, Entrance, Login, ServiceAddress, proxies};
use crate::kind::tls::Tls;

/// The region that the servers expect in signatures.
const REGION: &str = "us-east-1";

/// Every server takes reads and writes, so there is one name. With `tls: required` the standard port serves TLS.
pub fn addresses(
    name: &Name,
    settings: &Settings,
    peers: &[Peer],
    children: &BTreeMap<Name, Vec<Peer>>,
) -> Vec<ServiceAddress> {
    let plain = [(PORT, PORT), (CONSOLE_PORT, CONSOLE_PORT)];
    let secured = [(TLS_PORT, TLS_PORT), (CONSOLE_TLS_PORT, CONSOLE_TLS_PORT)];
    let ports = match settings.tls {
        Tls::None => plain.to_vec(),
        Tls::Optional => [plain, secured].concat(),
        Tls::Required => [(PORT, TLS_PORT)].into_iter().chain(secured).collect(),
    };
    let targets = if settings.mode == Mode::Single { peers } else { proxies(children) };
    vec![ServiceAddress::new(name, &settings.network, ports, targets)]
}

/// No SDK takes the CA from a URL, so `endpoint` selects TLS only where the service requires it.
pub fn connection(
    name: &Name,
    settings: &Settings,
    user: Option<&str>,
    entrance: Option<Entrance<'_>>,
) -> Option<Connection> {
    let user = settings.users.iter().find(|known| user.is_none_or(|user| user == known.name))?;
    let encrypts = match entrance.map(|entrance| entrance.target_port) {
        None => settings.tls == Tls::Required,
        Some(PORT) => false,
        Some(TLS_PORT) => true,
        Some(_) => return None,
    };
    let login = Login::new(name, PORT, entrance, &user.name, settings.tls).with_one_name();
    let scheme = if encrypts { "https" } else { "http" };
    let path = format!("/{}", user.bucket.as_deref().unwrap_or_default());
    let mut connection = login
        .connection(scheme, &path, encrypts)
        .with("endpoint", format!("{scheme}://{}:{}", login.host, login.port))
        .with("access-key", &user.name)
        .with("secret-key", &login.password)
        .with("region", REGION);
    if let Some(bucket) = &user.bucket {
        connection = connection.with("bucket", bucket);
    }
    if settings.tls == Tls::None || entrance.is_some() {
        return Some(connection);
    }
    Some(
        connection
            .with("tls-url", login.url("https", login.host, TLS_PORT, &path))
            .with("tls-endpoint", format!("https://{name}:{TLS_PORT}"))
            .with("tls-port", TLS_PORT),
    )
}
