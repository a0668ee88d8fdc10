//! Entry points and certificates.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Name;
use crate::time::Timestamp;

/// Where the clients of a gateway arrive.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct EntryView {
    /// The gateway.
    pub gateway: Name,
    /// Muster moves its DNS records or its floating address.
    pub managed: bool,
    /// The hosts that clients are sent to.
    pub hosts: Vec<String>,
    /// Their public addresses, or the floating one.
    pub addresses: Vec<String>,
    /// The host names of its routes.
    pub names: Vec<String>,
}

/// A certificate in use.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct CertificateView {
    /// `ca`, `host`, `coordinator`, `service` or `route`.
    pub what: String,
    /// Its holder.
    pub name: String,
    /// When it expires.
    pub expires: Timestamp,
    /// When Muster renews it; absent if an operator must.
    pub renews: Option<Timestamp>,
}
