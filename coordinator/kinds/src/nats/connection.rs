//! The name and single-host connections of a `nats` service.

use muster_model::ids::Name;

use super::render::CLIENT_PORT;
use super::settings::Settings;
use crate::kind::Peer;
use crate::kind::connection::{Connection, Entrance, Login, ServiceAddress, select_user};
use crate::kind::tls::Tls;

/// Every server takes publishers and subscribers, so there is one name.
pub fn addresses(name: &Name, settings: &Settings, peers: &[Peer]) -> Vec<ServiceAddress> {
    vec![ServiceAddress::new(name, &settings.network, vec![(CLIENT_PORT, CLIENT_PORT)], peers)]
}

pub fn connection(
    name: &Name,
    settings: &Settings,
    user: Option<&str>,
    entrance: Option<Entrance<'_>>,
) -> Option<Connection> {
    let user = select_user(&settings.users, user)?;
    Some(
        Login::new(name, CLIENT_PORT, entrance, user, Tls::None)
            .with_one_name()
            .connection("nats", "", false),
    )
}
