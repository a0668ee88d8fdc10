//! Entry points and certificates.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Name;
use crate::time::Timestamp;

/// Where the clients of a gateway arrive.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct EntryView {
    /// The name of the gateway service.
    pub gateway: Name,
    /// Whether Muster moves the gateway's DNS records or floating address.
    pub managed: bool,
    /// The hosts that clients are sent to.
    pub hosts: Vec<String>,
    /// The public addresses of the hosts that clients are sent to, or the floating address.
    pub addresses: Vec<String>,
    /// The host names of the gateway's routes.
    pub names: Vec<String>,
}

/// A certificate in use.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct CertificateView {
    /// The type of holder: `ca`, `host`, `coordinator`, `service` or `route`.
    pub what: String,
    /// The name of the certificate's holder.
    pub name: String,
    /// When the certificate expires.
    pub expires: Timestamp,
    /// When Muster renews the certificate; absent if an operator must.
    pub renews: Option<Timestamp>,
}
