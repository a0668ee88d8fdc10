//! Prometheus metrics: the settings that all kinds share, and how an exporter queries a member.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::plan::FileSpec;
use muster_model::spec::PlatformSpec;

use super::parts;
use super::settings::Fields;

/// The default image of the database exporters.
pub const IMAGE: &str = "muster/exporters:12";
/// The role of the exporters' child service, and the name of their secret without the service prefix.
pub const WHAT: &str = "metrics";
/// The exporters' database user.
pub const USER: &str = "muster_metrics";
/// The path of the password in an exporter's container.
pub const PASSWORD_FILE: &str = "/muster/password";

/// The settings of a service with `metrics: true`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Metrics {
    /// The only network from which the metrics can be scraped.
    pub network: Name,
    /// The exporters' image.
    pub image: String,
}

/// How to run the exporter of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    /// The command, which must serve `/metrics` on the child service's port.
    pub command: Vec<String>,
    /// Must not contain secrets.
    pub env: BTreeMap<String, String>,
    /// Files; one that changes at run time names the action [`crate::exporter::AGAIN`].
    pub files: Vec<FileSpec>,
    /// A health check path that does not query the member. Without one, a TCP check is used.
    pub alive: Option<&'static str>,
}

/// Reads `metrics`, `metrics_network` and `metrics_image`, whose default is `usual`. `None` if metrics are disabled.
pub fn settings(
    fields: &mut Fields<'_>,
    platform: Option<&PlatformSpec>,
    usual: &'static str,
) -> Option<Metrics> {
    let wanted = fields.get("metrics", "write true or false").unwrap_or(false);
    let network = parts::network_at(fields, "metrics_network", "monnet", platform);
    let image = parts::image(fields, "metrics_image", usual);
    wanted.then_some(Metrics { network, image })
}

/// The name of the secret with the exporters' password.
pub fn secret(service: &Name) -> String {
    format!("{service}/{WHAT}")
}
