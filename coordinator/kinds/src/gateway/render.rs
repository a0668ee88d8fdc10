//! A gateway's container: Traefik's static configuration, the plugins, and the files that are reloaded.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use muster_model::network::Audience;
use muster_model::plan::{Ask, FileSpec, Limits, OnChange, PortSpec, Rendered, StopSpec, UserIds, hash_of};
use muster_model::spec::ServiceSpec;
use muster_state::model::observed::Observed;
use serde_json::{Value, json};

use super::document::{self, duration};
use super::{Settings, plugins, routers};
use crate::exporter::gateway as metrics;
use crate::kind::routing::{Routing, SecretVersion};
use crate::kind::{CA_SECRET, parts};
use crate::tracing::gateway::Tracing;

pub const LIMITS: Limits =
    Limits { memory_bytes: 256 * parts::MIB, cpu_millis: 0, pids: 512, shm_bytes: 16 * parts::MIB };

/// The probe whose response is the id of the loaded configuration, and the fact that keeps it.
pub const PROBE: &str = "loaded";
pub const LOADED: &str = "configuration";

/// The entry points. The internal one serves the readiness probe and balances `forward_auth` requests.
pub const HTTP: &str = "http";
pub const HTTPS: &str = "https";
pub const INTERNAL: &str = "internal";
const HTTP_PORT: u16 = 8080;
pub const HTTPS_PORT: u16 = 8443;
pub const INTERNAL_PORT: u16 = 8082;
pub const LOADED_PATH: &str = "/configuration";
pub const LOOPBACK: &str = "127.0.0.0/8";

pub const STATIC_FILE: &str = "/muster/traefik.yml";
const ID_FILE: &str = "/muster/configuration-id";
/// Traefik reloads when any file here changes, and parses those that end in `.yml`.
const WATCHED: &str = "/muster/dynamic";
pub const CA_FILE: &str = "/muster/dynamic/ca.pem";

#[cfg(test)]
pub fn render(spec: &ServiceSpec, routing: &Routing) -> Rendered {
    render_traced(spec, routing, None)
}

pub fn render_traced(spec: &ServiceSpec, routing: &Routing, tracing: Option<Tracing>) -> Rendered {
    let settings = Settings::of(spec);
    let limits = parts::limits(spec, &LIMITS);
    let public = |port, on_host| PortSpec {
        publish: Some((Ipv4Addr::UNSPECIFIED, on_host).into()),
        ..parts::port(port, Audience::Public)
    };
    let timeout_ms = settings.drain_delay_ms + settings.drain_timeout_ms + 3_000;
    Rendered {
        image: settings.image.clone(),
        content: None,
        command: vec!["traefik".to_owned(), format!("--configFile={STATIC_FILE}")],
        first_command: None,
        // Traefik's heap is small, so Go's default collects garbage very often. Near the memory limit, it collects more often again.
        env: BTreeMap::from([
            ("GOGC".to_owned(), "300".to_owned()),
            ("GOMEMLIMIT".to_owned(), (limits.memory_bytes / 4 * 3).to_string()),
        ]),
        user: UserIds { uid: 65_532, gid: 65_532 },
        files: static_files(spec, tracing).into_iter().chain(dynamic_files(settings, routing)).collect(),
        volumes: Vec::new(),
        tmpfs: Vec::new(),
        limits,
        capabilities: Vec::new(),
        stop: StopSpec { signal: "SIGTERM".to_owned(), timeout_ms },
        ports: vec![
            public(HTTP_PORT, settings.http_port),
            public(HTTPS_PORT, settings.https_port),
            parts::port(INTERNAL_PORT, Audience::Members),
        ],
        probes: vec![parts::probe(
            PROBE,
            500,
            2_000,
            Ask::Http(parts::http("GET", INTERNAL_PORT, LOADED_PATH)),
        )],
        actions: BTreeMap::new(),
        release: None,
        system_id: None,
        options: Default::default(),
    }
}

/// Whether a gateway member was seen serving exactly this rendering's routes and certificates.
#[must_use]
pub fn has_loaded(rendered: &Rendered, seen: &Observed) -> bool {
    let id = rendered.files.iter().find(|file| file.path == ID_FILE);
    id.is_some_and(|id| seen.facts.get(LOADED) == Some(&id.content))
}

/// The file that holds a secret.
pub fn secret_path(secret: &SecretVersion) -> String {
    format!("{WATCHED}/{}.secret", hash_of(&secret.name))
}

/// Files that Traefik reads only at start.
fn static_files(spec: &ServiceSpec, tracing: Option<Tracing>) -> Vec<FileSpec> {
    let mut configuration = static_configuration(Settings::of(spec));
    if metrics::page(spec).is_some() {
        metrics::configure(&mut configuration, INTERNAL);
    }
    let endpoint = tracing.map(|tracing| {
        configuration["tracing"] = tracing.section;
        // The readiness probe would fill the store.
        configuration["entryPoints"][INTERNAL]["observability"]["tracing"] = json!(false);
        tracing.file
    });
    let mut files = Vec::new();
    for plugin in plugins::of(Settings::of(spec)) {
        configuration["experimental"]["localPlugins"][plugin.name] = json!({ "moduleName": plugin.module() });
        files.extend(plugin.files());
    }
    std::iter::once((STATIC_FILE.to_owned(), document::write(&configuration, 3)))
        .chain(files)
        .map(|(path, content)| parts::file(&path, content, 0o444, OnChange::Restart))
        .chain(endpoint)
        .collect()
}

fn static_configuration(settings: &Settings) -> Value {
    let entry_point = |port: u16| {
        json!({
            "address": format!(":{port}"),
            "transport": {
                // The default of 60 s covers the whole request body, and would cut off uploads and streams.
                "respondingTimeouts": { "readTimeout": "0s", "idleTimeout": "180s" },
                "lifeCycle": {
                    "requestAcceptGraceTimeout": duration(settings.drain_delay_ms),
                    "graceTimeOut": duration(settings.drain_timeout_ms),
                },
            },
        })
    };
    let public = |port| {
        let mut entry = entry_point(port);
        if !settings.trusted_proxies.is_empty() {
            let key = if settings.proxy_protocol { "proxyProtocol" } else { "forwardedHeaders" };
            entry[key] = json!({ "trustedIPs": settings.trusted_proxies });
        }
        entry
    };
    let mut internal = entry_point(INTERNAL_PORT);
    internal["forwardedHeaders"] = json!({ "trustedIPs": [LOOPBACK], "notAppendXForwardedFor": true });
    let mut configuration = json!({
        "global": { "checkNewVersion": false, "sendAnonymousUsage": false },
        "log": { "level": "WARN", "noColor": true },
        "ping": { "manualRouting": true },
        "entryPoints": { HTTP: public(HTTP_PORT), HTTPS: public(HTTPS_PORT), INTERNAL: internal },
        "providers": { "providersThrottleDuration": "100ms", "file": { "directory": WATCHED, "watch": true } },
        "experimental": { "localPlugins": {} },
    });
    if settings.access_log {
        configuration["accessLog"] = json!({ "format": "common" });
    }
    configuration
}

/// The agent writes files in this order, so the routes never refer to a file that does not exist yet.
fn dynamic_files(settings: &Settings, routing: &Routing) -> Vec<FileSpec> {
    let users = routing.routes.iter().filter_map(|route| route.users.as_ref());
    let secrets = routing.certificates.iter().chain(&routing.default_certificate).chain(users);
    let mut secrets: BTreeMap<String, &str> =
        secrets.map(|secret| (secret_path(secret), secret.name.as_str())).collect();
    let mut upstreams = routing.routes.iter().flat_map(|route| route.auth.iter().chain([&route.upstream]));
    if upstreams.any(|upstream| upstream.tls) {
        secrets.insert(CA_FILE.to_owned(), CA_SECRET);
    }
    let secret_file = |(path, name): (&String, &&str)| {
        parts::file(path, format!("${{secret:{name}}}"), 0o400, OnChange::None)
    };
    let mut files: Vec<FileSpec> = secrets.iter().map(secret_file).collect();
    let id = hash_of(&(routing, settings.https_port, settings.header_proxies()));
    let routes = document::write(&routers::configuration(settings, routing, &id), 3);
    files.push(parts::file(&format!("{WATCHED}/routes.yml"), routes, 0o444, OnChange::None));
    files.push(parts::file(ID_FILE, id, 0o444, OnChange::None));
    files
}
