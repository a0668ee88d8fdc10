//! `tracing: true` on an app: the OpenTelemetry variables, and the ports that the app must leave to the agent.

use muster_model::network::Protocol;
use muster_model::plan::{OTLP_GRPC_PORT, OTLP_HTTP_PORT, Rendered};
use muster_model::spec::ServiceSpec;
use serde_json::Value;

use super::{KEY, endpoint, endpoint_file};
use crate::app::settings::{AppProbe, Settings};
use crate::kind::settings::Fields;
use crate::kind::{Problem, RenderContext};

const PROTOCOL: &str = "OTEL_EXPORTER_OTLP_PROTOCOL";
const RESOURCE: &str = "OTEL_RESOURCE_ATTRIBUTES";

/// Validates the setting.
pub(crate) fn read(fields: &mut Fields<'_>) {
    fields.get::<bool>(KEY, "write true to give the app an OTLP endpoint that leads to the trace store");
}

fn is_on(spec: &ServiceSpec) -> bool {
    spec.settings.get(KEY) == Some(&Value::Bool(true))
}

/// Refuses an app that is known to listen on a port of the endpoint.
pub(crate) fn port_conflict(spec: &ServiceSpec, settings: &Settings) -> Option<Problem> {
    let listed = settings.ports.iter().filter(|port| port.protocol == Protocol::Tcp).map(|port| port.port);
    let probed = settings.probe.iter().filter_map(|(probe, ..)| match probe {
        AppProbe::Http { port, .. } | AppProbe::Tcp { port } => Some(*port),
        AppProbe::Exec { .. } => None,
    });
    let mut ports = listed.chain(probed).chain(spec.routes.iter().filter_map(|route| route.port));
    let port = ports.find(|port| [OTLP_HTTP_PORT, OTLP_GRPC_PORT].contains(port)).filter(|_| is_on(spec))?;
    let message = format!("`tracing` needs port {port} in the container, but the app listens on it");
    Some(Problem::new(KEY, message, "move the app to another port, or remove `tracing`"))
}

/// Adds the endpoint, and the variables that the spec does not set.
pub(crate) fn render(context: &RenderContext<'_>, rendered: &mut Rendered) {
    if !is_on(context.spec) {
        return;
    }
    let written = |name: &str| rendered.env.get(name).or_else(|| rendered.options.secret_env.get(name));
    let protocol = written("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL").or_else(|| written(PROTOCOL));
    let port =
        if protocol.is_some_and(|protocol| protocol == "grpc") { OTLP_GRPC_PORT } else { OTLP_HTTP_PORT };
    let (platform, service, me) = (&context.platform.platform, context.service, context.me);
    let mut defaults = vec![
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint(port)),
        (PROTOCOL, "http/protobuf".to_owned()),
        (
            RESOURCE,
            format!("platform={platform},service={service},slot={service}/{},host={}", me.slot, me.host),
        ),
        ("OTEL_TRACES_EXPORTER", "otlp".to_owned()),
    ];
    // A trace store rejects the other signals. An endpoint from the spec may accept them.
    for signal in ["METRICS", "LOGS"] {
        let own = ["OTEL_EXPORTER_OTLP_ENDPOINT".to_owned(), format!("OTEL_EXPORTER_OTLP_{signal}_ENDPOINT")];
        if own.iter().all(|name| written(name).is_none()) {
            let exporter = if signal == "LOGS" { "OTEL_LOGS_EXPORTER" } else { "OTEL_METRICS_EXPORTER" };
            defaults.push((exporter, "none".to_owned()));
        }
    }
    // The variable would take precedence over the attribute.
    if !written(RESOURCE).is_some_and(|attributes| attributes.contains("service.name=")) {
        defaults.push(("OTEL_SERVICE_NAME", service.to_string()));
    }
    defaults.retain(|(name, _)| written(name).is_none());
    rendered.env.extend(defaults.into_iter().map(|(name, value)| (name.to_owned(), value)));
    rendered.files.push(endpoint_file());
}
