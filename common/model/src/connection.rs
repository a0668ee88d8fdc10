//! What `muster conn` and `muster tunnel` show. These views contain passwords, so they do not implement `Debug`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Name;
use crate::view::ConnView;

/// The agent feature that carries tunnels.
pub const TUNNEL_FEATURE: &str = "tunnels";

/// The parameters of a connection to a single host name or address.
#[derive(Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct ConnectionView {
    /// Values by part: `url`, `host`, `port` and so on.
    pub parts: BTreeMap<String, String>,
    /// What the user of the URL must know.
    pub notes: Vec<String>,
}

/// All ways to connect to a service.
#[derive(Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct ConnDetails {
    /// The kind of service, such as `postgres`.
    pub kind: Name,
    /// The connection strings that list the addresses of all proxies.
    pub endpoints: Vec<ConnView>,
    /// The connection by the service's name, for clients inside the platform.
    pub by_name: Option<ConnectionView>,
    /// The connections through the published port, one for each name or host.
    pub published: Vec<ConnectionView>,
}

/// A tunnel that was opened.
#[derive(Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct TunnelView {
    /// The kind of service, such as `postgres`.
    pub kind: Name,
    /// The port of the service.
    pub port: u16,
    /// The proxy or member that receives the connections, as `SERVICE/SLOT`.
    pub through: String,
    /// The connection through the local port; absent if the port serves no database driver.
    pub connection: Option<ConnectionView>,
}
