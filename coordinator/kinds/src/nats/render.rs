//! Renders a NATS server's container: its configuration file, ports and probes.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::network::Audience;
use muster_model::plan::{Act, ActionSpec, Ask, Limits, OnChange, Rendered, StopSpec, UserIds, VolumeSpec};

use super::settings::Settings;
use crate::kind::{RenderContext, parts};

const TEMPLATE: &str = include_str!("nats.conf");
pub const CONFIG: &str = "/muster/nats.conf";
pub const CLIENT_PORT: u16 = 4222;
/// The port for connections between servers.
const ROUTE_PORT: u16 = 6222;
/// Health and statistics.
pub const MONITOR_PORT: u16 = 8222;
/// The health check, which includes the server's streams.
pub const HEALTH: &str = "/healthz";
/// User and group of the image.
const USER: UserIds = UserIds { uid: 4222, gid: 4222 };

pub const LIMITS: Limits =
    Limits { memory_bytes: 256 * parts::MIB, cpu_millis: 0, pids: 100, shm_bytes: 16 * parts::MIB };

/// Full name of a secret of the service.
pub fn secret(service: &Name, what: &str) -> String {
    format!("{service}/{what}")
}

pub fn render(context: &RenderContext<'_>) -> Rendered {
    let settings = Settings::of(context.spec);
    let ask = |path: &str| Ask::Http(parts::http("GET", MONITOR_PORT, path));
    // Reloads users and routes without closing connections.
    let reload =
        ActionSpec { guard: None, run: Act::Signal { signal: "SIGHUP".to_owned() }, timeout_ms: 5_000 };
    Rendered {
        image: settings.image.clone(),
        content: None,
        command: ["/usr/sbin/nats-server", "-c", CONFIG].map(str::to_owned).to_vec(),
        first_command: None,
        // A changed storage limit makes a reload fail, so this variable forces a restart instead.
        env: BTreeMap::from([("MUSTER_STORAGE".to_owned(), settings.storage.to_string())]),
        user: USER,
        files: vec![parts::file(
            CONFIG,
            config(context, settings),
            0o400,
            OnChange::Reload("reload".to_owned()),
        )],
        volumes: vec![VolumeSpec {
            name: parts::known_name("data"),
            path: "/data".to_owned(),
            may_be_empty: false,
        }],
        tmpfs: Vec::new(),
        limits: parts::limits(context.spec, &LIMITS),
        capabilities: Vec::new(),
        // Lame duck mode: clients are told to reconnect elsewhere before the server exits.
        stop: StopSpec { signal: "SIGUSR2".to_owned(), timeout_ms: 45_000 },
        ports: vec![
            parts::port(CLIENT_PORT, Audience::Network),
            parts::port(ROUTE_PORT, Audience::Members),
            parts::port(MONITOR_PORT, Audience::Members),
        ],
        probes: vec![
            parts::probe("health", 1_000, 2_000, ask(HEALTH)),
            parts::probe("streams", 2_000, 2_000, ask("/jsz")),
        ],
        actions: BTreeMap::from([("reload".to_owned(), reload)]),
        release: None,
        system_id: None,
        options: Default::default(),
    }
}

fn config(context: &RenderContext<'_>, settings: &Settings) -> String {
    let service = context.service;
    let password = |what: &str| format!("${{secret:{}}}", secret(service, what));
    let user = |user: &String| {
        format!("{{ user: \"{user}\", password: \"{}\" }}", password(&format!("user-{user}")))
    };
    let users: Vec<String> = settings.users.iter().map(user).collect();
    let memory = parts::limits(context.spec, &LIMITS).memory_bytes / 4;
    TEMPLATE
        .replace("@NAME@", &parts::member_name(service, context.me.slot, context.me.member))
        .replace("@SERVICE@", service.as_str())
        .replace("@CLIENT_PORT@", &CLIENT_PORT.to_string())
        .replace("@MONITOR_PORT@", &MONITOR_PORT.to_string())
        .replace("@MEMORY@", &memory.to_string())
        .replace("@STORAGE@", &settings.storage.to_string())
        .replace("@USERS@", &users.join(", "))
        .replace("@CLUSTER@", &cluster(context, settings))
}

/// The `cluster` block. A single server gets none, because it would wait for peers.
fn cluster(context: &RenderContext<'_>, settings: &Settings) -> String {
    if settings.members == 1 {
        return String::new();
    }
    let service = context.service;
    let password = format!("${{secret:{}}}", secret(service, "route"));
    let routes: Vec<String> = context
        .peers
        .iter()
        .map(|peer| {
            let address = parts::address(peer, &settings.network);
            format!("\"nats://route:{password}@{address}:{ROUTE_PORT}\"")
        })
        .collect();
    format!(
        "cluster: {{\n  name: \"{}-{service}\"\n  listen: \"0.0.0.0:{ROUTE_PORT}\"\n  \
         authorization: {{ user: \"route\", password: \"{password}\", timeout: 3 }}\n  routes: [ {} ]\n}}",
        context.platform_id,
        routes.join(", ")
    )
}
