//! The scrape targets from which the service with the role `metrics` is rendered.

use std::collections::BTreeMap;

use muster_model::spec::ServiceSpec;
use serde::Serialize;
use serde_json::Value;

/// The setting by which a service declares its metrics.
pub const KEY: &str = "metrics";
/// The path of a page, unless the setting says otherwise.
pub const DEFAULT_PATH: &str = "/metrics";
/// The longest path, in bytes.
pub const PATH_LEN_MAX: usize = 256;

/// Where a member serves metrics over HTTP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetricsPage {
    pub port: u16,
    /// The path, with its query.
    pub path: String,
}

impl MetricsPage {
    /// The page that an app or a catalog service declares: `PORT` or `{port, path}`. An engine's `true` is none.
    #[must_use]
    pub fn of(spec: &ServiceSpec) -> Option<Self> {
        let written = spec.settings.get(KEY)?;
        let port = u16::try_from(written.get("port").unwrap_or(written).as_u64()?).ok()?;
        Some(Self {
            port,
            path: written.get("path").and_then(Value::as_str).unwrap_or(DEFAULT_PATH).to_owned(),
        })
    }
}

/// One entry of a Prometheus `file_sd_configs` file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TargetGroup {
    /// `ADDRESS:PORT` of each target.
    pub targets: Vec<String>,
    /// Their labels, including `job` and `__metrics_path__`.
    pub labels: BTreeMap<String, String>,
}
