//! The settings of a `postgres` service: reading, judging, defaults. Renders nothing.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{PORT, WRITE_PORT, parameters};
use crate::kind::accounts::{self, Database, Reserved};
use crate::kind::defaults::Defaults;
use crate::kind::engine_version::{Engine, Version, Versions};
use crate::kind::metrics::{self, Metrics};
use crate::kind::publish::{self, Publish};
use crate::kind::settings::Fields;
use crate::kind::tls::{self, Tls};
use crate::kind::{Problem, parts};
use crate::kinds::{etcd, haproxy};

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
/// Names of members are cut by the server at 63 bytes and must stay different.
const SERVICE_NAME_MAX: usize = 40;
/// Names that belong to the server or the platform.
const RESERVED: Reserved = Reserved {
    users: &["postgres", "public", "none"],
    prefixes: &["pg_", "muster_"],
    databases: &["postgres", "template0", "template1"],
};
const PARAMETERS_MAX: usize = 200;
const EXTENSIONS_MAX: usize = 100;
/// What Debian's server brings along, without what reads the server's files or looks into its pages and its log.
const EXTENSIONS: [&str; 37] = [
    "amcheck",
    "bloom",
    "btree_gin",
    "btree_gist",
    "citext",
    "cube",
    "dblink",
    "dict_int",
    "dict_xsyn",
    "earthdistance",
    "fuzzystrmatch",
    "hstore",
    "insert_username",
    "intagg",
    "intarray",
    "isn",
    "lo",
    "ltree",
    "moddatetime",
    "pg_buffercache",
    "pg_freespacemap",
    "pg_prewarm",
    "pg_stat_statements",
    "pg_trgm",
    "pg_visibility",
    "pgcrypto",
    "pgrowlocks",
    "pgstattuple",
    "postgres_fdw",
    "seg",
    "tablefunc",
    "tcn",
    "tsm_system_rows",
    "tsm_system_time",
    "unaccent",
    "uuid-ossp",
    "xml2",
];

/// The locales of our own image. With another one the server that runs goes on, and none starts any more.
const LOCALES: [&str; 4] = ["C", "POSIX", "C.UTF-8", "C.utf8"];

/// What the service, Patroni or the safety of acknowledged rows depends on.
const FORBIDDEN: [&str; 30] = [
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
    "wal_level",
    "wal_log_hints",
    "zero_damaged_pages",
];

/// How many members, and what for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Survives the loss of a host.
    #[default]
    Ha,
    /// One member. Run by Patroni with one etcd all the same: the same data becomes `ha` by adding members to it.
    Single,
}

/// The settings.
#[derive(Debug, Clone)]
pub struct Settings {
    /// How many members, and what for.
    pub mode: Mode,
    /// Members.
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
    /// An acknowledged row is on two hosts.
    pub synchronous: bool,
    /// Writes stop while no second member has them.
    pub strict: bool,
    /// Parameters of the server, beside ours.
    pub parameters: BTreeMap<String, Value>,
    /// TLS of clients.
    pub tls: Tls,
    /// The port for clients outside the platform.
    pub publish: Option<Publish>,
    /// Exporters beside the members.
    pub metrics: Option<Metrics>,
    /// Users, at least one.
    pub users: Vec<String>,
    /// Databases, at least one.
    pub databases: Vec<Database>,
    /// Extensions that are made where they are missing; never removed.
    pub extensions: Vec<Extension>,
}

/// An extension of a database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Extension {
    /// Its name, as the server knows it.
    pub name: String,
    /// The database that has it.
    pub database: String,
}

impl Settings {
    /// The settings of a spec that was accepted.
    pub fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }

    /// Reads and judges.
    pub fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let settings = Self::from_fields(&mut fields, platform);
        (settings, fields.finish())
    }

    /// A replica that never streamed may not lead: what was written since its copy began would be lost. Where replication is
    /// synchronous Patroni itself lets nobody lead but the standby that has every acknowledged row.
    pub fn holds_newcomers(&self) -> bool {
        self.mode == Mode::Ha && !self.synchronous
    }

    /// The port that the members themselves publish: with proxies, those do.
    pub fn own_publish(&self) -> Option<&Publish> {
        self.publish.as_ref().filter(|_| self.mode == Mode::Single)
    }

    /// Asks for every setting that there is.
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
        let proxy = if defaults >= Defaults::V2 { "muster/haproxy:3.0" } else { haproxy::IMAGE };
        let proxy_image = parts::image(fields, "proxy_image", proxy);
        let synchronous = fields.get("synchronous", "use true or false").unwrap_or(true) && mode == Mode::Ha;
        let strict = fields.get("synchronous_strict", "use true or false").unwrap_or(false);
        if strict && !synchronous {
            let help = "set `mode: ha` and `synchronous: true`, or remove this setting";
            fields.problem("synchronous_strict", "requires synchronous replication", help);
        }
        let tls = tls::setting(fields);
        let publish = publish::setting(fields, tls, if mode == Mode::Ha { WRITE_PORT } else { PORT });
        let metrics = metrics::settings(fields, platform, metrics::IMAGE);
        let parameters = read_parameters(fields, &engine);
        let mut users = accounts::users(fields, &RESERVED);
        let mut databases = accounts::databases(fields, &users, &RESERVED);
        accounts::add_claims(fields, &mut users, &mut databases, &RESERVED);
        let extensions = read_extensions(fields, &databases);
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
            users,
            databases,
            extensions,
        }
    }
}

/// Judges the name of the service.
pub fn judge_name(name: &Name) -> Option<Problem> {
    (name.as_str().len() > SERVICE_NAME_MAX).then(|| Problem {
        path: String::new(),
        message: format!("the name of a postgres service can have at most {SERVICE_NAME_MAX} characters"),
        help: "use a shorter name".to_owned(),
    })
}

fn read_extensions(fields: &mut Fields<'_>, databases: &[Database]) -> Vec<Extension> {
    let mut seen = BTreeSet::new();
    let help = "use a list of `- {name: NAME, database: DATABASE}`";
    fields.list("extensions", EXTENSIONS_MAX, help, |extension| {
        let name: String = extension.required("name", "specify the extension's name, for example pg_trgm")?;
        let database: Option<String> = extension.get("database", "use a name from `databases:`");
        let database = database.or_else(|| Some(databases.first()?.name.clone()))?;
        if !EXTENSIONS.contains(&name.as_str()) {
            let help = format!("use one of {}", EXTENSIONS.join(", "));
            extension.problem("name", "unsupported extension", help);
        } else if !databases.iter().any(|known| known.name == database) {
            let help = "add it to `databases:`, or use a database listed there";
            extension.problem("database", "no such database in this service", help);
        } else if !seen.insert((name.clone(), database.clone())) {
            extension.problem("name", format!("`{name}` is listed twice"), "remove one of them");
        }
        Some(Extension { name, database })
    })
}

fn read_parameters(fields: &mut Fields<'_>, engine: &Engine) -> BTreeMap<String, Value> {
    let help = "use a mapping of PostgreSQL parameters, for example work_mem: 8MB";
    let Some(parameters) = fields.get::<BTreeMap<String, Value>>("parameters", help) else {
        return BTreeMap::new();
    };
    if parameters.len() > PARAMETERS_MAX {
        fields.problem("parameters", format!("more than {PARAMETERS_MAX} parameters"), help);
        return BTreeMap::new();
    }
    let ours = engine.is_ours;
    let known = |value: &Value| value.as_str().is_some_and(|locale| LOCALES.contains(&locale));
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
        } else if ours && name.starts_with("lc_") && !known(value) {
            let help = format!("use one of {}, or remove the parameter", LOCALES.join(", "));
            fields.problem(&path, "the image has no such locale, so PostgreSQL would not start", help);
        } else if let Some((message, help)) = parameters::judge(name, value) {
            fields.problem(&path, message, help);
        }
    }
    parameters
}
