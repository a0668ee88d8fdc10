//! Renders an application's container.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use muster_model::network::{Audience, Protocol};
use muster_model::plan::{
    Ask, ContainerOptions, FileSpec, HttpAsk, Limits, OnChange, PortSpec, Rendered, SharedVolume, VolumeSpec,
};

use super::interim::{interim_logins, with_interim_users};
use super::references::Scope;
use super::settings::{AppProbe, AppVolume, Settings, Use};
use crate::kind;
use crate::kind::correction::{Part, Severity};
use crate::kind::{CONSOLE, Correction, RenderContext, parts, tls};

pub const LIMITS: Limits =
    Limits { memory_bytes: 256 * parts::MIB, cpu_millis: 0, pids: 200, shm_bytes: 64 * parts::MIB };

/// Earlier versions sent `SIGTERM` to every app without `stop.signal`.
pub const IMAGE_STOP_SIGNAL: Correction = Correction {
    code: "app-stop-signal",
    summary: "a member is stopped with its image's STOPSIGNAL",
    severity: Severity::Normal,
    is_in: |rendered| rendered.stop.signal.is_empty(),
    parts: &[Part::Stop],
};

const HOSTS: &str = "/etc/hosts";

pub fn render(context: &RenderContext<'_>) -> Rendered {
    render_with(context, Settings::of(context.spec))
}

/// Renders a container from these settings, which may be those of a job.
pub fn render_with(context: &RenderContext<'_>, settings: &Settings) -> Rendered {
    let probes = settings.probe.iter().map(|(probe, every_ms, timeout_ms)| {
        let ask = match probe.clone() {
            AppProbe::Http { port, path, origin } => Ask::Http(HttpAsk {
                headers: origin.headers(context.spec, port),
                ..parts::http("GET", port, &path)
            }),
            AppProbe::Tcp { port } => Ask::Tcp { port },
            AppProbe::Exec { argv } => Ask::Exec { argv },
        };
        parts::probe("ready", *every_ms, *timeout_ms, ask)
    });
    let Templates { mut files, env, secret_env, needs_ca } = Templates::resolve(context, settings);
    files.extend(settings.uses.iter().flat_map(|used| connection_files(context, used)));
    files.extend(tls::ca_file(&files, OnChange::None).or_else(|| needs_ca.then(tls::own_ca_file)));
    if let Some(names) = names(context, settings, &files) {
        files.push(names);
        // A file outside `/muster` is mounted only when the container is created, so this marker forces a re-creation.
        files.push(parts::file("/muster/names", format!("{HOSTS}\n"), 0o444, OnChange::Restart));
    }
    let mut rendered = Rendered {
        image: settings.image.clone(),
        content: None,
        command: settings.command.clone(),
        first_command: None,
        env,
        user: settings.user.ids(),
        files,
        volumes: settings
            .own_volumes()
            .map(|volume| VolumeSpec {
                name: volume.name.clone(),
                path: volume.path.clone(),
                may_be_empty: true,
            })
            .collect(),
        tmpfs: settings.container.tmpfs.clone(),
        limits: settings.limits(context.spec),
        capabilities: settings.container.capabilities.iter().cloned().collect(),
        stop: settings.stop.clone(),
        ports: ports(context, settings),
        probes: probes.collect(),
        actions: BTreeMap::new(),
        release: None,
        system_id: None,
        options: ContainerOptions { secret_env, ..options(context, settings) },
    };
    crate::tracing::app::render(context, &mut rendered);
    rendered
}

/// The environment and the application's own files, with their references resolved.
#[derive(Default)]
struct Templates {
    files: Vec<FileSpec>,
    env: BTreeMap<String, String>,
    /// Variables that contain a secret, and therefore must not pass through Docker.
    secret_env: BTreeMap<String, String>,
    needs_ca: bool,
}

impl Templates {
    fn resolve(context: &RenderContext<'_>, settings: &Settings) -> Self {
        let logins = interim_logins(context.spec, context.secret_versions);
        let scope =
            Scope::new(&settings.uses, settings.oidc.as_ref(), context.platform).with_interim(&logins);
        let resolve = |variable, text| scope.resolve(&with_interim_users(settings, &logins, variable, text));
        let mut all = Self::default();
        for file in &settings.files {
            all.files.push(parts::file(
                &file.path,
                resolve(None, &file.content).text,
                file.mode,
                OnChange::Restart,
            ));
        }
        for (name, value) in &settings.env {
            let resolved = resolve(Some(name), value);
            all.needs_ca |= resolved.needs_ca;
            let env = if resolved.secrets.is_empty() { &mut all.env } else { &mut all.secret_env };
            env.insert(name.clone(), resolved.text);
        }
        all
    }
}

fn options(context: &RenderContext<'_>, settings: &Settings) -> ContainerOptions {
    let container = &settings.container;
    let shared = |volume: &AppVolume| {
        let owners = &context.uses.get(volume.from.as_ref()?)?.peers;
        let owner = owners.iter().find(|owner| owner.host == context.me.host)?.member;
        let (path, read_only) = (volume.path.clone(), volume.read_only);
        Some(SharedVolume { owner, volume: volume.name.clone(), path, read_only })
    };
    ContainerOptions {
        entrypoint: container.entrypoint.clone(),
        working_dir: container.working_dir.clone(),
        writable_root: container.writable_root,
        user: settings.user.in_image().cloned(),
        init: container.init,
        ulimits: container.ulimits.clone(),
        secret_versions: context.secret_versions.clone(),
        seeded_volumes: settings.own_volumes().filter(|it| it.seeded).map(|it| it.name.clone()).collect(),
        shared_volumes: settings.volumes.iter().filter_map(shared).collect(),
        host_mounts: muster_state::model::host_mounts::resolve(context.platform, context.spec),
        egress: settings.host.egress,
        ..ContainerOptions::default()
    }
}

/// The listed ports, and those that only a route names.
fn ports(context: &RenderContext<'_>, settings: &Settings) -> Vec<PortSpec> {
    let mut ports = settings.ports.clone();
    for port in context.spec.routes.iter().filter_map(|route| route.port) {
        if ports.iter().all(|listed| (listed.port, listed.protocol) != (port, Protocol::Tcp)) {
            ports.push(parts::port(port, Audience::Network));
        }
    }
    ports
}

/// One file per role of the used service, `/muster/SERVICE/write` and so on: the connection string with its password.
///
/// A changed address restarts nothing: the string's other addresses stay valid, and the application reads the new one at its
/// next start.
fn connection_files(context: &RenderContext<'_>, using: &Use) -> Vec<FileSpec> {
    let Some(used) = context.uses.get(&using.service) else { return Vec::new() };
    let Some(kind) = kind(used.spec.kind.as_str()) else { return Vec::new() };
    let interim = interim_logins(context.spec, context.secret_versions);
    kind.endpoints(&using.service, used.spec, &used.peers, &used.children, using.user.as_deref())
        .into_iter()
        .filter(|endpoint| endpoint.role != CONSOLE)
        .map(|endpoint| {
            let path = format!("/muster/{}/{}", using.service, endpoint.role);
            let url = interim.iter().fold(endpoint.url, |url, login| login.part("url", &url));
            parts::file(&path, url.replace(tls::CA, tls::CA_FILE), 0o400, OnChange::None)
        })
        .collect()
}

/// The hosts file, with the member itself and the client addresses of the services that it uses. It is updated in place.
///
/// Unlike a DNS server, a file works without coordinators and agents, and resolves only declared services. `None` if the
/// application uses no service or supplies its own file.
fn names(context: &RenderContext<'_>, settings: &Settings, files: &[FileSpec]) -> Option<FileSpec> {
    if settings.uses.is_empty() || files.iter().any(|file| file.path == HOSTS) {
        return None;
    }
    let mut lines = vec!["127.0.0.1 localhost".to_owned()];
    let own = settings.networks.iter().find_map(|network| context.me.addresses.get(network));
    lines.extend(own.map(|own| format!("{own} {}-{}", context.service, context.me.slot)));
    for using in &settings.uses {
        let Some(used) = context.uses.get(&using.service) else { continue };
        let Some(kind) = kind(used.spec.kind.as_str()) else { continue };
        // The service's proxies may join other networks only to serve a console there.
        let mut common = kind.layout(&using.service, used.spec).networks;
        common.retain(|network| settings.networks.contains(network));
        if kind.policy(used.spec).changes_networks {
            // During its update, some members are still in the networks of an earlier revision.
            common.extend_from_slice(&settings.networks);
        }
        let servers = used.children.get(&parts::known_name("proxy")).unwrap_or(&used.peers);
        let addresses: BTreeSet<Ipv4Addr> = servers
            .iter()
            .filter_map(|peer| common.iter().find_map(|network| peer.addresses.get(network).copied()))
            .collect();
        lines.extend(addresses.iter().map(|address| format!("{address} {}", using.service)));
    }
    Some(parts::file(HOSTS, lines.join("\n") + "\n", 0o444, OnChange::None))
}
