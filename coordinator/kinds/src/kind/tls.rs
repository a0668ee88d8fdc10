//! TLS for client connections: the setting, the secret and the file that all kinds share.

use muster_model::ids::Name;
use muster_model::plan::{FileSpec, OnChange};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::settings::Fields;
use super::{Peer, parts};

/// The file with a member's private key and then its certificate. A single file keeps the two consistent.
pub const FILE: &str = "/muster/tls.pem";
/// The placeholder for the CA certificate's path in a connection string. The string's consumer replaces it.
pub const CA: &str = "${ca}";
/// The pseudo-secret through which agents receive the CA certificate.
pub const CA_SECRET: &str = "/ca";

/// The path of the CA certificate in a container.
pub const CA_FILE: &str = "/muster/ca.pem";

/// Whether clients are served over TLS, with a certificate of the platform's CA.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Tls {
    /// Clients connect without TLS.
    None,
    /// Clients may connect with or without TLS. Traffic between hosts is encrypted either way.
    #[default]
    Optional,
    /// Clients must connect with TLS.
    Required,
}

/// The setting `tls`.
pub fn setting(fields: &mut Fields<'_>) -> Tls {
    fields.get("tls", "write `optional`, `required` or `none`").unwrap_or_default()
}

/// The name of the certificate's secret, without the service prefix.
pub const WHAT: &str = "tls";

/// Name of the secret with a service's key and certificate.
pub fn secret(service: &Name) -> String {
    format!("{service}/{WHAT}")
}

/// The file with the key and certificate. A change runs the action named by `reload`.
pub fn file(service: &Name, reload: &str) -> FileSpec {
    let content = format!("${{secret:{}}}", secret(service));
    parts::file(FILE, content, 0o400, OnChange::Reload(reload.to_owned()))
}

/// The CA certificate's file, if any of `files` refers to it.
pub fn ca_file(files: &[FileSpec], on_change: OnChange) -> Option<FileSpec> {
    let named = files.iter().any(|file| file.content.contains(CA_FILE));
    named.then(|| FileSpec { on_change, ..own_ca_file() })
}

/// The CA certificate's file for a member's own client tools.
pub fn own_ca_file() -> FileSpec {
    parts::file(CA_FILE, format!("${{secret:{CA_SECRET}}}"), 0o444, OnChange::None)
}

/// Whether TLS is enabled and all members have a certificate. One rendered before TLS was supported has none.
pub fn offered(tls: Tls, members: &[Peer]) -> bool {
    tls != Tls::None && members.iter().all(|member| member.tls)
}
