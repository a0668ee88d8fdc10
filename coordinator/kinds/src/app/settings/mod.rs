//! Parses and validates the settings of an `app`. Each subject has a module of its own.

mod build;
pub mod command;
mod container;
pub mod env;
mod files;
mod host;
mod lifecycle;
mod metrics;
mod network;
mod paths;
mod standby;
mod unsupported;
mod user;
mod uses;
mod volumes;

pub use self::lifecycle::check_strategy;
pub use host::check_host;
pub use standby::check_standby;
pub use user::User;
pub use volumes::{AppVolume, check_shared};

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::Name;
use muster_model::plan::{Limits, PortSpec, StopSpec};
use muster_model::spec::{PlatformSpec, ServiceSpec, declared_name};
use serde_json::{Map, Value, json};

use self::command::read_argv;
use self::container::{Container, read_container};
use self::env::read_env;
use self::files::{AppFile, read_files, read_secrets};
use self::host::{HostAccess, read_host};
use self::lifecycle::{read_probe, read_stop};
use self::network::{read_networks, read_ports};
use self::paths::Mounts;
use self::user::read_user;
use self::uses::read_uses;
use self::volumes::read_volumes;
use super::oidc::{self, Oidc};
use super::references::{Scope, has_reference, undeclared};
use super::render::LIMITS;
use crate::kind::settings::Fields;
use crate::kind::{HostPort, Layout, Problem, Standby, parts};

const REPLICAS_MAX: u64 = 100;
const LIST_MAX: usize = 64;
const DEFAULT_NETWORK: &str = "proxy";

/// An application's readiness probe.
#[derive(Debug, Clone)]
pub enum AppProbe {
    Http { port: u16, path: String, origin: super::probe::Origin },
    Tcp { port: u16 },
    Exec { argv: Vec<String> },
}

/// An entry of `uses`: a service, and the user that logs in to it.
#[derive(Debug, Clone)]
pub struct Use {
    pub service: Name,
    pub user: Option<String>,
}

#[derive(Debug, Clone)]
pub struct Settings {
    pub image: String,
    pub command: Vec<String>,
    pub env: BTreeMap<String, String>,
    /// Those of `files`, then those of `secrets`.
    pub files: Vec<AppFile>,
    pub ports: Vec<PortSpec>,
    pub networks: Vec<Name>,
    pub volumes: Vec<AppVolume>,
    pub standby: Option<Standby>,
    pub replicas: u32,
    pub user: User,
    pub container: Container,
    pub host: HostAccess,
    pub probe: Option<(AppProbe, u64, u64)>,
    pub uses: Vec<Use>,
    pub oidc: Option<Oidc>,
    pub stop: StopSpec,
    /// Saves the reconcilers from searching large files again and again.
    has_references: bool,
}

impl Settings {
    /// The settings of a spec that was accepted.
    pub fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }

    /// Parses and validates the settings.
    pub fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let mut settings = Self::from_fields(&mut fields, platform);
        settings.probe = settings.probe.take().or_else(|| lifecycle::route_probe(spec, &settings.ports));
        (settings, fields.finish().into_iter().map(unsupported::explain).collect())
    }

    /// Reads every setting. The JSON schema is derived from these calls.
    pub fn from_fields(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Self {
        let image = read_image(fields);
        let command = read_argv(fields, "command").unwrap_or_default();
        let env = read_env(fields);
        let networks = read_networks(fields, platform);
        let uses = read_uses(fields, platform, &networks);
        let oidc = oidc::read(fields, platform);
        let scope = platform.map(|platform| (Scope::new(&uses, oidc.as_ref(), platform), platform));
        let check = |fields: &mut Fields<'_>, key: &str, text: &str| {
            if let Some((scope, platform)) = &scope {
                check_references(fields, key, text, scope, platform);
            }
        };
        for (name, value) in &env {
            check(fields, &env::path_of(name), value);
        }
        super::jobs::Rollout::from_fields(fields, platform);
        crate::tracing::app::read(fields);
        metrics::check_metrics(fields);
        build::check_build(fields);
        let mut mounts = Mounts::default();
        let mut files = read_files(fields, &mut mounts, check);
        files.extend(read_secrets(fields, &mut mounts, platform));
        let texts = env.values().chain(files.iter().map(|file| &file.content));
        let has_references = texts.map(String::as_str).any(has_reference);
        Self {
            has_references,
            image,
            command,
            env,
            files,
            volumes: read_volumes(fields, &mut mounts),
            standby: standby::read_standby(fields),
            container: read_container(fields, &mut mounts),
            host: read_host(fields, &mut mounts, platform),
            ports: read_ports(fields),
            replicas: fields.number("replicas", 1, REPLICAS_MAX).unwrap_or(1) as u32,
            user: read_user(fields),
            probe: read_probe(fields),
            uses,
            oidc,
            stop: read_stop(fields),
            networks,
        }
    }

    /// What its members need from hosts.
    pub fn layout(&self, spec: &ServiceSpec) -> Layout {
        let published = self.ports.iter().filter_map(|port| {
            port.publish.map(|address| HostPort { port: address.port(), protocol: port.protocol })
        });
        let host_ports: Vec<HostPort> = published.collect();
        let has_data = self.own_volumes().next().is_some();
        Layout {
            slots: self.replicas,
            numbers: Vec::new(),
            apart: Vec::new(),
            networks: self.networks.clone(),
            limits: self.limits(spec),
            one_per_host: !host_ports.is_empty(),
            never_with: Vec::new(),
            host_ports,
            has_data,
            exclusive: has_data,
        }
    }

    pub fn limits(&self, spec: &ServiceSpec) -> Limits {
        let shm_bytes = self.container.shm_bytes.unwrap_or(LIMITS.shm_bytes);
        parts::limits(spec, &Limits { shm_bytes, ..LIMITS })
    }

    pub fn used_services(&self) -> Vec<Name> {
        self.uses.iter().map(|used| used.service.clone()).collect()
    }

    /// The values of `env` and the contents of files that contain a reference.
    pub fn templates(&self) -> impl Iterator<Item = &str> {
        let texts = self.env.values().chain(self.files.iter().map(|file| &file.content));
        texts.map(String::as_str).filter(|text| has_reference(text))
    }

    /// The stored names of the secrets in its environment and files.
    pub fn startup_secrets(&self, platform: &PlatformSpec) -> BTreeSet<String> {
        if !self.has_references {
            return BTreeSet::new();
        }
        let scope = Scope::new(&self.uses, self.oidc.as_ref(), platform);
        self.templates().flat_map(|text| scope.resolve(text).secrets).collect()
    }

    pub fn own_volumes(&self) -> impl Iterator<Item = &AppVolume> {
        self.volumes.iter().filter(|volume| volume.from.is_none())
    }

    /// The services whose volumes it mounts.
    pub fn volume_owners(&self) -> Vec<Name> {
        Vec::from_iter(self.volumes.iter().filter_map(|volume| volume.from.clone()).collect::<BTreeSet<_>>())
    }

    /// The setting `volumes` with which another service mounts all that this one, called `owner`, mounts.
    pub fn volumes_from(&self, owner: &Name) -> Value {
        let shared = |volume: &AppVolume| {
            let from = volume.from.as_ref().unwrap_or(owner);
            json!({ "name": volume.name, "path": volume.path, "from": from, "read_only": volume.read_only })
        };
        self.volumes.iter().map(shared).collect()
    }
}

/// The long form of a list entry.
fn mapping<const N: usize>(fields: [(&str, Value); N]) -> Map<String, Value> {
    fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Reports the first invalid reference in the field `key`.
fn check_references(fields: &mut Fields<'_>, key: &str, text: &str, scope: &Scope, platform: &PlatformSpec) {
    let resolved = scope.resolve(text);
    let declared = resolved.secrets.iter().filter_map(|stored| declared_name(stored));
    let mut mistakes =
        resolved.mistakes.into_iter().chain(declared.filter_map(|name| undeclared(&name, platform)));
    if let Some(mistake) = mistakes.next() {
        fields.problem(key, mistake.message, mistake.help);
    }
}

fn read_image(fields: &mut Fields<'_>) -> String {
    let help = "write name:tag of an image in a registry or on a host";
    // With `build`, it is filled in when the file is read.
    let image: String = fields.required_unless("image", "build", help).unwrap_or_default();
    if fields.has("image") && !parts::is_valid_image(&image) {
        fields.problem("image", "invalid image name", help);
    }
    image
}
