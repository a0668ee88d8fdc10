//! The backup containers of a `redis` service. They reach its members over the network, as Muster's own user.

use muster_model::ids::Name;
use muster_model::plan::{Limits, OnChange, Rendered, VolumeSpec};
use muster_model::spec::ServiceSpec;
use muster_state::model::backup::BACKUP_ROLE;
use serde_json::{Value, json};

use super::Subject;
use crate::kind::parts;
use crate::redis::settings::{Flavour, Mode, Settings};
use crate::redis::{PORT, render};

const PASSWORD_FILE: &str = "/muster/secrets/admin";
/// Memory for `muster-backup` and restic.
const TOOLS_MEMORY: u64 = 384 * parts::MIB;

pub fn image(spec: &ServiceSpec) -> String {
    let settings = Settings::of(spec);
    let version =
        settings.engine.version.map_or_else(|| settings.flavour.versions().default, |version| version.name);
    format!("muster/backup:3-{}-{version}", engine(settings))
}

/// None: RDB files are held in `/work`.
pub const fn volumes(_spec: &ServiceSpec) -> Vec<VolumeSpec> {
    Vec::new()
}

/// A worker also holds one shard in a private server, and copies of its largest value.
pub fn limits(spec: &ServiceSpec, role: &str) -> Limits {
    let shard = if role == BACKUP_ROLE { 0 } else { parts::limits(spec, &render::LIMITS).memory_bytes };
    Limits { memory_bytes: TOOLS_MEMORY.saturating_add(shard), pids: 200, ..render::LIMITS }
}

pub fn network(spec: &ServiceSpec) -> Option<Name> {
    Some(Settings::of(spec).network.clone())
}

const fn engine(settings: &Settings) -> &'static str {
    match settings.flavour {
        Flavour::Redis => "redis",
        Flavour::Valkey => "valkey",
    }
}

/// The owner's parameters, for the private servers.
fn parameters(settings: &Settings) -> Value {
    let at_start = settings.parameters.at_start.iter().filter(|(name, _)| name != "loadmodule");
    let at_start = at_start.map(|(name, words)| (name.clone(), words.join(" ")));
    at_start.chain(settings.parameters.live.clone()).collect()
}

/// The plain port is open to a service's children, even with `tls: required`.
pub fn adjust(subject: &Subject<'_>, rendered: &mut Rendered) -> Value {
    let settings = Settings::of(subject.spec);
    let modules = settings.parameters.at_start.iter().filter(|(name, _)| name == "loadmodule");
    let mut section = json!({
        "name": engine(settings),
        "server": settings.flavour.server(),
        "modules": modules.map(|(_, words)| words).collect::<Vec<_>>(),
        "cluster": settings.mode == Mode::Cluster,
        "shards": settings.shards,
        "replicas": settings.replicas,
        "databases": if settings.mode == Mode::Cluster { 1 } else { settings.databases() },
        "maxmemory": render::memory(subject.spec, settings),
        "eviction": settings.eviction.name(),
    });
    if subject.role != BACKUP_ROLE {
        section["parameters"] = parameters(settings);
        // One key can fill a shard, and is then in both private servers. Only `limits` is reserved.
        let both = render::memory(subject.spec, settings).saturating_add(TOOLS_MEMORY / 3).saturating_mul(2);
        rendered.limits.memory_bytes = rendered.limits.memory_bytes.max(both);
    }
    if subject.role == BACKUP_ROLE || subject.loads {
        let password = format!("${{secret:{}}}", render::secret(subject.service, "admin"));
        rendered.files.push(parts::file(PASSWORD_FILE, password, 0o400, OnChange::None));
        let address = |peer| format!("{}:{PORT}", parts::address(peer, &settings.network));
        section["members"] = json!(subject.peers.iter().map(address).collect::<Vec<_>>());
        section["user"] = json!(render::ADMIN);
        section["password_file"] = json!(PASSWORD_FILE);
    }
    section
}
