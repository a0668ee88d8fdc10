//! What `tracing` renders and refuses.

use muster_model::plan::Rendered;

use super::{gateway, warning};
use crate::golden::{alone, peer, platform, problems, refused};

const STORE: &str = r#"{"kind":"app","image":"store:1","provides":{"role":"traces","exports":{}}}"#;
const GATEWAY: &str = r#"{"kind":"gateway"}"#;

fn app(settings: &str) -> String {
    format!(r#"{{"kind":"app","image":"web:1",{settings}}}"#)
}

fn render(json: &str) -> Rendered {
    alone(json, vec![peer(1, 1, 18)]).render(0)
}

#[test]
fn an_app_gets_the_endpoint_and_the_variables_that_it_does_not_set() {
    let plain = render(&app(r#""tracing":false"#));
    assert!(plain.env.is_empty() && !plain.has_otlp_endpoint());

    let traced = render(&app(r#""tracing":true"#));
    assert!(traced.has_otlp_endpoint());
    assert_eq!(traced.env["OTEL_EXPORTER_OTLP_ENDPOINT"], "http://127.0.0.1:4318");
    assert_eq!(traced.env["OTEL_SERVICE_NAME"], "bus");
    assert_eq!(traced.env["OTEL_METRICS_EXPORTER"], "none");
    assert!(traced.env["OTEL_RESOURCE_ATTRIBUTES"].ends_with(",service=bus,slot=bus/1,host=host-b"));

    let env = r#""OTEL_EXPORTER_OTLP_PROTOCOL":"grpc","OTEL_RESOURCE_ATTRIBUTES":"service.name=shop",
        "OTEL_EXPORTER_OTLP_LOGS_ENDPOINT":"http://collector:4317""#;
    let own = render(&app(&format!(r#""tracing":true,"env":{{{env}}}"#))).env;
    assert_eq!(own["OTEL_EXPORTER_OTLP_ENDPOINT"], "http://127.0.0.1:4317");
    assert_eq!(own["OTEL_EXPORTER_OTLP_PROTOCOL"], "grpc");
    assert_eq!(own["OTEL_RESOURCE_ATTRIBUTES"], "service.name=shop");
    assert!(!own.contains_key("OTEL_SERVICE_NAME") && !own.contains_key("OTEL_LOGS_EXPORTER"));
}

#[test]
fn bad_settings_and_ports_in_use_are_refused() {
    refused(&app(r#""tracing":"yes""#), "tracing");
    refused(&app(r#""tracing":true,"ports":[4318]"#), "tracing");
    refused(&app(r#""tracing":true,"probe":{"tcp":{"port":4317}}"#), "tracing");
    assert_eq!(problems(&app(r#""tracing":false,"ports":[4318]"#), &[]), []);
    refused(r#"{"kind":"gateway","tracing":{"sample_rate":10}}"#, "tracing.sample_rate");
    refused(r#"{"kind":"gateway","tracing":{"sample_rate":1,"rate":1}}"#, "tracing");
}

#[test]
fn a_gateway_traces_by_default_only_with_a_store() {
    let off = r#"{"kind":"gateway","tracing":false}"#;
    let wired = |services: &[(&str, &str)]| {
        let mut spec = platform(services);
        gateway::wire(&mut spec);
        spec
    };
    assert_eq!(wired(&[("edge", GATEWAY)]), platform(&[("edge", GATEWAY)]));
    let expected = platform(&[("a", r#"{"kind":"gateway","tracing":true}"#), ("b", off), ("store", STORE)]);
    assert_eq!(wired(&[("a", GATEWAY), ("b", off), ("store", STORE)]), expected);

    assert_eq!(render(off), render(GATEWAY));
    let traced = render(r#"{"kind":"gateway","tracing":{"sample_rate":0.25}}"#);
    let configuration = &traced.files.iter().find(|file| file.path == "/muster/traefik.yml").unwrap().content;
    assert!(traced.has_otlp_endpoint() && configuration.contains(r#""sampleRate": 0.25"#), "{configuration}");
}

#[test]
fn tracing_without_a_store_is_a_warning() {
    let (on, off) = (app(r#""tracing":true"#), app(r#""tracing":false"#));
    assert!(warning(&platform(&[("web", &on), ("api", &off)])).unwrap().starts_with("web: "));
    assert_eq!(warning(&platform(&[("api", &off)])), None);
    assert_eq!(warning(&platform(&[("web", &on), ("store", STORE)])), None);
}
