//! Traces of apps, gateways and Muster itself, read back from Jaeger.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Registry;
use serde_json::{Value, json};

use crate::clock::{by_chance, now_ms, step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::gateway::https::Client;
use crate::specs;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "traces",
    what: "spans of an app and a gateway reach Jaeger, and one apply is one trace from the CLI to the container",
    images: &["jaeger", "traefik"],
    act: run,
    ..Scenario::DEFAULT
}];

const SOON: Duration = Duration::from_secs(60);
const BUSYBOX: &str = "muster/busybox:1.35";
const STORE: &str = "traces";
const SITE: &str = "traced.muster.test";

/// A span as Jaeger returns it.
#[derive(Debug)]
struct Span {
    id: String,
    parent: Option<String>,
    program: String,
    name: String,
}

/// Reads one trace. The request comes from the store's own host, which has an address in its network.
fn read_trace(platform: &Platform, store: &str, id: &str) -> Result<Vec<Span>> {
    let (host, address) = store_address(platform, store)?;
    let url = format!("http://{address}:16686/api/traces/{id}");
    let body =
        exec(&platform.testbed.host(&host)?, &["curl", "-fsS", "--noproxy", "*", "--max-time", "10", &url])?;
    let trace = &serde_json::from_str::<Value>(&body)?["data"][0];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let span = |span: &Value| Span {
        id: text(&span["spanID"]),
        parent: span["references"][0]["spanID"].as_str().map(str::to_owned),
        program: text(&trace["processes"][text(&span["processID"])]["serviceName"]),
        name: text(&span["operationName"]),
    };
    Ok(trace["spans"].as_array().context("no spans")?.iter().map(span).collect())
}

/// The name of the store's host, and its address.
fn store_address(platform: &Platform, store: &str) -> Result<(String, String)> {
    let service = platform.service(store)?;
    let member = service.members.first().context("the store has no member")?;
    Ok((
        member.host.to_string(),
        member.addresses.values().next().context("the store has no address")?.clone(),
    ))
}

fn new_trace_id() -> String {
    format!("f{:015x}{:016x}", now_ms(), by_chance(1 << 30))
}

fn wait_for_span(platform: &Platform, store: &str, trace: &str, program: &str) -> Result<()> {
    wait(&format!("a span of {program}"), SOON, || {
        let spans = read_trace(platform, store, trace)?;
        ensure!(spans.iter().any(|span| span.program == program), "the trace has {spans:?}");
        Ok(())
    })
}

/// Each member of `app` sends a span to the endpoint in its variables, and cannot reach the store itself. The app needs
/// `tracing: true`, and BusyBox's `sh` and `wget`.
pub fn app_span_arrives(platform: &Platform, store: &str, app: &str) -> Result<()> {
    let query = format!("http://{}:16686/api/services", store_address(platform, store)?.1);
    for member in platform.service(app)?.members {
        let (slot, trace, time) = (member.slot.to_string(), new_trace_id(), format!("{}000000", now_ms()));
        let inside = |words: &[&str]| platform.cli.run(&[&["exec", slot.as_str(), "--"], words].concat());
        let name = inside(&["sh", "-c", "printf %s \"$OTEL_SERVICE_NAME\""])?;
        let body = json!({ "resourceSpans": [{
            "resource": { "attributes": [{ "key": "service.name", "value": { "stringValue": name } }] },
            "scopeSpans": [{ "spans": [{
                "traceId": trace, "spanId": "00000000000000a1", "name": "checkout",
                "startTimeUnixNano": time, "endTimeUnixNano": time,
            }] }],
        }] });
        let send = "wget -qO- --header 'Content-Type: application/json' --post-data \"$0\" \
                    \"$OTEL_EXPORTER_OTLP_ENDPOINT/v1/traces\"";
        wait("the OTLP endpoint", SOON, || inside(&["sh", "-c", send, &body.to_string()]))?;
        wait_for_span(platform, store, &trace, app)?;
        ensure!(
            inside(&["timeout", "2", "wget", "-qO-", &query]).is_err(),
            "{slot} reaches the store's query port"
        );
    }
    Ok(())
}

/// A request for `url` through each member of `gateway` has a span. The route needs a certificate of the platform's CA.
pub fn gateway_span_arrives(platform: &Platform, store: &str, gateway: &str, url: &str) -> Result<()> {
    let client = Client::of_platform(platform)?;
    for member in platform.service(gateway)?.members {
        let (address, trace) = (platform.testbed.host(member.host.as_str())?.address(), new_trace_id());
        // A sampled parent overrides the gateway's sample rate.
        let header = format!("traceparent: 00-{trace}-00000000000000a1-01");
        wait("the route", SOON, || client.request(address, url, &["--header", &header]))?;
        wait_for_span(platform, store, &trace, gateway)?;
    }
    Ok(())
}

/// Applies a spec that gives `service` a new container, and checks its trace. Returns the names of the trace's spans.
pub fn apply_is_one_trace(
    platform: &Platform,
    store: &str,
    yaml: &str,
    service: &str,
) -> Result<BTreeSet<String>> {
    let path = platform.write_spec("spec.yaml", yaml)?;
    let applied: Value = platform.cli.json(&["--yes", "apply", &path.to_string_lossy()])?;
    let trace = applied["trace_id"].as_str().context("apply printed no trace id")?;
    let expected = [
        "muster-agent: start container".to_owned(),
        format!("muster-coordinator: member {service}/"),
        format!("muster-coordinator: rollout {service}"),
        "muster-coordinator: commit".to_owned(),
        "muster-coordinator: Control/Apply".to_owned(),
        "muster: muster apply".to_owned(),
    ];
    wait("the trace of the apply", SOON, || {
        let spans = read_trace(platform, store, trace)?;
        let paths: Vec<Vec<String>> = spans.iter().map(|span| ancestry(&spans, span)).collect();
        ensure!(
            paths.iter().all(|path| path.last() == expected.last()),
            "not all spans are connected: {paths:#?}"
        );
        let is_expected = |path: &Vec<String>| {
            path.len() == expected.len()
                && path.iter().zip(&expected).all(|(name, start)| name.starts_with(start))
        };
        ensure!(paths.iter().any(is_expected), "no path leads from the CLI to a container: {paths:#?}");
        Ok(spans.into_iter().map(|span| span.name).collect())
    })
}

/// `PROGRAM: NAME` of a span and its ancestors.
fn ancestry(spans: &[Span], span: &Span) -> Vec<String> {
    let parent = |span: &&Span| spans.iter().find(|other| Some(&other.id) == span.parent.as_ref());
    let path = std::iter::successors(Some(span), parent).take(spans.len());
    path.map(|span| format!("{}: {}", span.program, span.name)).collect()
}

/// Pushes an image with new content, which no host keeps; returns its name.
fn publish(platform: &Platform, registry: &Registry) -> Result<String> {
    let host = platform.hosts()?.pop().context("no host")?;
    host.docker(&["run", "--name", "maker", "--network", "none", BUSYBOX, "touch", "/tmp/new"], SOON)?;
    host.docker(&["commit", "maker", "maker:1"], SOON)?;
    host.docker(&["rm", "maker"], SOON)?;
    let pushed = registry.push(|words| host.docker_command(words), "maker:1", "team/traced:1");
    host.docker(&["rmi", "maker:1"], SOON)?;
    pushed
}

fn spec(platform: &Platform, image: &str) -> String {
    let app = specs::app(&platform.settings, 2, "traced").replace(BUSYBOX, image)
        + &format!("    tracing: true\n    routes: [{{ host: {SITE} }}]\n");
    let edge = "  edge: { kind: gateway, drain: { delay: 0s, timeout: 1s } }\n".to_owned();
    specs::platform(&platform.settings, &[edge, format!("  {STORE}: {{ kind: jaeger }}\n"), app])
}

fn run(platform: &Platform) -> Result<Value> {
    let app = platform.settings.app.as_str();
    step("the apply that creates the store is traced", || {
        apply_is_one_trace(platform, STORE, &spec(platform, BUSYBOX), app)
    })?;
    step("an app's span arrives", || app_span_arrives(platform, STORE, app))?;
    step("a gateway's span arrives", || {
        gateway_span_arrives(platform, STORE, "edge", &format!("https://{SITE}/"))
    })?;
    let registry = platform.testbed.registry(5001, None)?;
    let image = publish(platform, &registry)?;
    let spans = step("a rolling update is one trace", || {
        let spans = apply_is_one_trace(platform, STORE, &spec(platform, &image), app)?;
        ensure!(!spans.contains("rollout edge"), "an unchanged service has a span: {spans:?}");
        for name in ["pull image", "create container", "stop container"] {
            ensure!(spans.contains(name), "no span `{name}` in {spans:?}");
        }
        Ok(spans)
    })?;
    registry.stop()?;
    for service in [app, "edge", STORE] {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    Ok(json!({ "spans": spans }))
}
