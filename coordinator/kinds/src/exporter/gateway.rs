//! A gateway's own metrics, which Traefik serves on a port that the firewall opens to nobody but the scraper.

use muster_model::spec::{GATEWAY_KIND, PlatformSpec, ServiceSpec};
use muster_state::model::roles;
use serde_json::{Value, json};

use crate::kind::discovery::{DEFAULT_PATH, KEY, MetricsPage};
use crate::kind::settings::Fields;

const ENTRY_POINT: &str = "metrics";
const PORT: u16 = 8083;

/// Turns metrics on for the gateways of a platform with a scraper, unless they say otherwise. It is part of their stored
/// spec, so that a plan shows the update that it causes.
pub fn wire(platform: &mut PlatformSpec) {
    if roles::holder(platform, roles::METRICS).is_none() {
        return;
    }
    for spec in platform.services.values_mut() {
        if spec.kind.as_str() == GATEWAY_KIND && !spec.settings.contains_key(KEY) {
            spec.settings.insert(KEY.to_owned(), Value::Bool(true));
        }
    }
}

/// Validates the setting.
pub fn read(fields: &mut Fields<'_>) {
    fields.get::<bool>(KEY, "write false to turn the gateway's metrics off");
}

/// The page of a gateway with this spec.
#[must_use]
pub fn page(spec: &ServiceSpec) -> Option<MetricsPage> {
    let is_on = spec.settings.get(KEY) == Some(&Value::Bool(true));
    is_on.then(|| MetricsPage { port: PORT, path: DEFAULT_PATH.to_owned() })
}

/// Adds the exporter to Traefik's static configuration. Requests to the entry point `internal` are not counted.
pub fn configure(configuration: &mut Value, internal: &str) {
    configuration["entryPoints"][ENTRY_POINT] = json!({ "address": format!(":{PORT}") });
    configuration["entryPoints"][internal]["observability"]["metrics"] = json!(false);
    let buckets = [0.01, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0];
    configuration["metrics"] = json!({ "prometheus": { "entryPoint": ENTRY_POINT, "buckets": buckets } });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(scraper: bool) -> Vec<Option<u16>> {
        let mut services =
            json!({ "edge": { "kind": "gateway" }, "quiet": { "kind": "gateway", "metrics": false } });
        if scraper {
            services["scraper"] = json!({ "kind": "app", "provides": { "role": "metrics", "exports": {} } });
        }
        let mut platform = crate::golden::platform_of(services);
        wire(&mut platform);
        platform.services.values().take(2).map(|spec| page(spec).map(|page| page.port)).collect()
    }

    #[test]
    fn a_gateway_has_metrics_only_with_a_scraper_and_unless_it_declines() {
        assert_eq!(ports(false), [None, None]);
        assert_eq!(ports(true), [Some(PORT), None]);
    }
}
