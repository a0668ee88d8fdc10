//! The setting `tracing` of apps and gateways: they send OTLP to their own loopback device, where their agent relays it.

pub mod app;
pub mod gateway;
#[cfg(test)]
mod tests;

use muster_model::plan::{FileSpec, OTLP_FILE, OTLP_HTTP_PORT, OnChange};
use muster_model::spec::PlatformSpec;
use muster_state::model::roles;
use serde_json::Value;

use crate::kind::parts;

const KEY: &str = "tracing";

fn endpoint(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// The file for which the agent opens the endpoint.
fn endpoint_file() -> FileSpec {
    parts::file(OTLP_FILE, endpoint(OTLP_HTTP_PORT), 0o444, OnChange::Restart)
}

/// Names the services whose spans would be lost. This is not an error, because a later apply can add the store.
#[must_use]
pub fn warning(platform: &PlatformSpec) -> Option<String> {
    let is_on = |value: &Value| *value != Value::Bool(false);
    let traced = platform.services.iter().filter(|(_, spec)| spec.settings.get(KEY).is_some_and(is_on));
    let names: Vec<&str> = traced.map(|(name, _)| name.as_str()).collect();
    (!names.is_empty() && roles::holder(platform, roles::TRACES).is_none()).then(|| {
        format!(
            "{}: `tracing` is set, but the platform has no trace store, so spans are lost; add a service of \
             kind `tempo` or `jaeger`",
            names.join(", ")
        )
    })
}
