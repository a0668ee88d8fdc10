//! A gateway's own traces.

use muster_model::plan::{FileSpec, OTLP_HTTP_PORT};
use muster_model::spec::{GATEWAY_KIND, PlatformSpec};
use muster_state::model::roles;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{KEY, endpoint, endpoint_file};
use crate::kind::RenderContext;
use crate::kind::settings::Fields;

/// Stores limit spans by age and not by size, so not every request is traced by default.
const SAMPLE_RATE: f64 = 0.1;
const HELP: &str = "write false, true, or {sample_rate: RATE} with a rate from 0 to 1";

/// Whether a gateway traces requests.
#[derive(Deserialize, JsonSchema)]
#[serde(untagged, deny_unknown_fields, expecting = "expected a boolean or {sample_rate}")]
enum Setting {
    Switch(bool),
    Sampled {
        /// The share of requests that start a trace.
        #[schemars(range(min = 0, max = 1))]
        sample_rate: f64,
    },
}

impl Setting {
    fn sample_rate(self) -> Option<f64> {
        match self {
            Self::Switch(on) => on.then_some(SAMPLE_RATE),
            Self::Sampled { sample_rate } => Some(sample_rate),
        }
    }
}

/// Turns tracing on for the gateways of a platform with a trace store, unless they say otherwise. It is part of their
/// stored spec, so that a plan shows the update that it causes.
pub fn wire(platform: &mut PlatformSpec) {
    if roles::holder(platform, roles::TRACES).is_none() {
        return;
    }
    for spec in platform.services.values_mut() {
        if spec.kind.as_str() == GATEWAY_KIND && !spec.settings.contains_key(KEY) {
            spec.settings.insert(KEY.to_owned(), Value::Bool(true));
        }
    }
}

/// Validates the setting.
pub(crate) fn read(fields: &mut Fields<'_>) {
    let rate = fields.get(KEY, HELP).and_then(Setting::sample_rate);
    if let Some(rate) = rate.filter(|rate| !(0.0..=1.0).contains(rate)) {
        fields.problem("tracing.sample_rate", format!("{rate} is out of range"), HELP);
    }
}

/// What tracing adds to a gateway's container.
pub(crate) struct Tracing {
    /// The section `tracing` of Traefik's static configuration.
    pub section: Value,
    pub file: FileSpec,
}

/// Absent if tracing is off.
pub(crate) fn render(context: &RenderContext<'_>) -> Option<Tracing> {
    let rate = Setting::deserialize(context.spec.settings.get(KEY)?).ok()?.sample_rate()?;
    let (service, me) = (context.service, context.me);
    let section = json!({
        "serviceName": service,
        "sampleRate": rate,
        "resourceAttributes": {
            "platform": context.platform.platform, "service": service,
            "slot": format!("{service}/{}", me.slot), "host": me.host,
        },
        "otlp": { "http": { "endpoint": format!("{}/v1/traces", endpoint(OTLP_HTTP_PORT)) } },
    });
    Some(Tracing { section, file: endpoint_file() })
}
