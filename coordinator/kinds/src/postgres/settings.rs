//! Parses and validates the settings of a `postgres` service, and applies their defaults.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::databases::{self, Options};
use super::extensions::{self, Extension};
use super::logical::Logical;
use super::roles::Role;
use super::{PORT, WRITE_PORT, memory, parameters};
use crate::kind::accounts::{self, Database, Reserved};
use crate::kind::clone::CloneSettings;
use crate::kind::defaults::Defaults;
use crate::kind::engine_version::{Engine, Version, Versions};
use crate::kind::metrics::{self, Metrics};
use crate::kind::publish::{self, Publish};
use crate::kind::settings::Fields;
use crate::kind::tls::{self, Tls};
use crate::kind::{Problem, activity, parts};
use crate::pgbouncer::Pool;
use crate::{etcd, haproxy};

/// The major versions that Muster has images for.
pub static VERSIONS: Versions = Versions {
    engine: "PostgreSQL",
    all: &[
        Version { name: "15", image: "muster/postgres:15", preview: false },
        Version { name: "17", image: "muster/postgres:17", preview: false },
        Version { name: "18", image: "muster/postgres:18", preview: true },
    ],
    default: "17",
};
/// The server truncates member names to 63 bytes, and they must remain distinct.
const SERVICE_NAME_MAX: usize = 40;
/// Names that belong to the server or the platform.
pub const RESERVED: Reserved = Reserved {
    users: &["postgres", "public", "none"],
    prefixes: &["pg_", "muster_"],
    databases: &["postgres", "template0", "template1"],
};
const PARAMETERS_MAX: usize = 200;

/// Parameters that a spec cannot set, because Muster, Patroni or the durability of acknowledged writes depends on them.
const FORBIDDEN: [&str; 29] = [
    "archive_cleanup_command",
    "cluster_name",
    "config_file",
    "data_directory",
    "db_user_namespace",
    "external_pid_file",
    "fsync",
    "full_page_writes",
    "hba_file",
    "hot_standby",
    "ident_file",
    "include",
    "include_dir",
    "include_if_exists",
    "listen_addresses",
    "log_destination",
    "logging_collector",
    "password_encryption",
    "port",
    "primary_conninfo",
    "primary_slot_name",
    "promote_trigger_file",
    "restore_command",
    "ssl",
    "synchronous_commit",
    "synchronous_standby_names",
    "unix_socket_directories",
    "wal_log_hints",
    "zero_damaged_pages",
];

/// Whether the service is a replicated cluster or a single server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// A primary with replicas, which survives the loss of a host.
    #[default]
    Ha,
    /// One server. It also runs under Patroni, with one etcd member, so that it can be changed to `ha` with its data.
    Single,
}

/// The parsed settings of a `postgres` service.
#[derive(Debug, Clone)]
pub struct Settings {
    /// High availability or a single member.
    pub mode: Mode,
    /// The number of members.
    pub members: u32,
    /// The network that clients and members are in.
    pub network: Name,
    /// The generation of Muster's configuration.
    pub defaults: Defaults,
    /// Image and version of the members.
    pub engine: Engine,
    /// Image of the etcd child.
    pub etcd_image: String,
    /// Image of the proxy child.
    pub proxy_image: String,
    /// Every acknowledged write is on two hosts.
    pub synchronous: bool,
    /// Writes block while there is no synchronous standby.
    pub strict: bool,
    /// The spec's server parameters, which override Muster's defaults.
    pub parameters: BTreeMap<String, Value>,
    /// The TLS mode for clients.
    pub tls: Tls,
    /// The port for clients outside the platform.
    pub publish: Option<Publish>,
    /// Exporters beside the members.
    pub metrics: Option<Metrics>,
    /// The server collects the statistics of statements.
    pub query_statistics: bool,
    /// Users, at least one.
    pub users: Vec<String>,
    /// The attributes of the spec's users, by name.
    pub roles: BTreeMap<String, Role>,
    /// Databases, at least one.
    pub databases: Vec<Database>,
    /// The options of the spec's databases, by name.
    pub database_options: BTreeMap<String, Options>,
    /// The size of `/dev/shm` in bytes, if the spec sets it.
    pub shm_size: Option<u64>,
    /// Extensions to create if they are missing. They are never dropped.
    pub extensions: Vec<Extension>,
    /// The members may connect to the internet although their network denies it.
    pub egress: bool,
    /// Logical replication.
    pub logical: Logical,
    /// The connection pool.
    pub pool: Option<Pool>,
}

/// The defaults and engine that the other settings are validated against.
pub struct Target<'a> {
    /// The generation of Muster's configuration.
    pub defaults: Defaults,
    /// Image and version.
    pub engine: &'a Engine,
}

impl Target<'_> {
    fn major(&self) -> Option<u32> {
        self.engine.version?.name.parse().ok()
    }

    /// The major version, if the image is Muster's. With a custom image, the server validates extensions, locales and
    /// parameters.
    pub fn known_major(&self) -> Option<u32> {
        self.major().filter(|_| self.engine.is_ours)
    }

    /// Whether the server is known to be older than this major version.
    pub fn is_before(&self, major: u32) -> bool {
        self.major().is_some_and(|own| own < major)
    }
}

impl Settings {
    /// The settings of a spec that was accepted.
    pub fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }

    /// Parses and validates the settings.
    pub fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let settings = Self::from_fields(&mut fields, platform);
        (settings, fields.finish())
    }

    /// Whether a new replica is excluded from failover until it has streamed. Promoting it would lose the writes since
    /// its clone started. In synchronous mode, Patroni already promotes only the synchronous standby.
    pub fn holds_newcomers(&self) -> bool {
        self.mode == Mode::Ha && !self.synchronous
    }

    /// The port that the members publish directly. With `mode: ha`, the proxies publish it instead.
    pub fn own_publish(&self) -> Option<&Publish> {
        self.publish.as_ref().filter(|_| self.mode == Mode::Single)
    }

    /// Reads every setting. The schema is derived from these reads.
    pub fn from_fields(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Self {
        let mode: Mode = fields.get("mode", "use `ha` or `single`").unwrap_or_default();
        let members = match mode {
            Mode::Ha => fields.number("members", 2, 7).unwrap_or(3) as u32,
            Mode::Single => fields.number("members", 1, 1).unwrap_or(1) as u32,
        };
        let network = parts::network(fields, "dbnet", platform);
        let defaults = Defaults::read(fields);
        let engine = VERSIONS.read(fields);
        let etcd_image = parts::image(fields, "etcd_image", etcd::IMAGE);
        let proxy = haproxy::image(defaults);
        let proxy_image = parts::image(fields, "proxy_image", proxy);
        let synchronous = fields.get("synchronous", "use true or false").unwrap_or(true) && mode == Mode::Ha;
        let strict = fields.get("synchronous_strict", "use true or false").unwrap_or(false);
        if strict && !synchronous {
            let help = "set `mode: ha` and `synchronous: true`, or remove this setting";
            fields.problem("synchronous_strict", "requires synchronous replication", help);
        }
        let tls = tls::setting(fields);
        let publish = publish::setting(fields, tls, if mode == Mode::Ha { WRITE_PORT } else { PORT });
        CloneSettings::read(fields);
        let metrics = metrics::settings(fields, platform, metrics::IMAGE);
        let target = Target { defaults, engine: &engine };
        let parameters = read_parameters(fields, &target);
        let shm_size = memory::read_shm(fields);
        let (mut users, roles) = accounts::users_with(fields, &RESERVED, |user| Role::read(user, &target));
        let (mut databases, database_options) =
            accounts::databases_with(fields, &users, &RESERVED, |entry| {
                Options::read(entry, &users, &target)
            });
        accounts::add_claims(fields, &mut users, &mut databases, &RESERVED);
        let extensions = extensions::read(fields, &databases, &target);
        let logical = Logical::read(fields, (defaults, &engine, members), &parameters, &databases);
        let pool = super::pool::read(fields, mode, &parameters);
        Self {
            mode,
            members,
            network,
            defaults,
            engine,
            etcd_image,
            proxy_image,
            synchronous,
            strict,
            parameters,
            tls,
            publish,
            metrics,
            query_statistics: activity::setting(fields),
            users,
            roles,
            databases,
            database_options,
            shm_size,
            extensions,
            egress: fields
                .get("egress", "use true to let the members connect to a server outside the platform")
                == Some(true),
            logical,
            pool,
        }
    }
}

/// Checks the length of the service's name.
pub fn validate_name(name: &Name) -> Option<Problem> {
    (name.as_str().len() > SERVICE_NAME_MAX).then(|| Problem {
        path: String::new(),
        message: format!("the name of a postgres service can have at most {SERVICE_NAME_MAX} characters"),
        help: "use a shorter name".to_owned(),
    })
}

fn read_parameters(fields: &mut Fields<'_>, target: &Target<'_>) -> BTreeMap<String, Value> {
    let help = "use a mapping of PostgreSQL parameters, for example work_mem: 8MB";
    let Some(parameters) = fields.get::<BTreeMap<String, Value>>("parameters", help) else {
        return BTreeMap::new();
    };
    if parameters.len() > PARAMETERS_MAX {
        fields.problem("parameters", format!("more than {PARAMETERS_MAX} parameters"), help);
        return BTreeMap::new();
    }
    for (name, value) in &parameters {
        let short: String = name.chars().take(80).collect();
        let path = format!("parameters.{short}");
        if name.len() > 63 {
            fields.problem(&path, "invalid parameter name", "use a-z, 0-9, `_` and `.`");
        } else if name == "synchronous_commit" || name == "synchronous_standby_names" {
            fields.problem(
                &path,
                "cannot be set directly: it controls the durability of acknowledged writes",
                "set `synchronous:` instead",
            );
        } else if FORBIDDEN.contains(&name.as_str())
            || name.starts_with("recovery_")
            || name.starts_with("ssl_")
        {
            fields.problem(&path, "this parameter is managed by Muster", "remove it");
        } else if let Some(help) = missing_locale(name, value, target) {
            fields.problem(&path, "the image has no such locale, so PostgreSQL would not start", help);
        } else if let Some((message, help)) = parameters::validate(name, value, target.known_major()) {
            fields.problem(&path, message, help);
        }
    }
    parameters
}

fn missing_locale(name: &str, value: &Value, target: &Target<'_>) -> Option<String> {
    name.starts_with("lc_").then(|| databases::missing_locale(value.as_str().unwrap_or_default(), target))?
}
