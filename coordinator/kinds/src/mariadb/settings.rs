//! Parses and validates the settings of a `mariadb` service.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec, Size};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::collation::Collation;
use super::defaults_1::require_v2;
use super::rights::{self, Grant, Rights};
use super::router::choice::Router;
use crate::haproxy;
use crate::kind::accounts::{self, Database, Reserved};
use crate::kind::clone::CloneSettings;
use crate::kind::defaults::Defaults;
use crate::kind::engine_version::{Engine, Version, Versions};
use crate::kind::metrics::{self, Metrics};
use crate::kind::publish::{self, Publish};
use crate::kind::settings::Fields;
use crate::kind::tls::{self, Tls};
use crate::kind::{Problem, activity, parts};

/// The image if the spec names neither an image nor a version.
pub const IMAGE: &str = "muster/mariadb:10.11";
/// The versions that Muster has images for.
pub static VERSIONS: Versions = Versions {
    engine: "MariaDB",
    all: &[
        Version { name: "10.11", image: IMAGE, preview: false },
        Version { name: "11.8", image: "muster/mariadb:11.8", preview: false },
    ],
    default: "11.8",
};
/// The server truncates member names to 64 bytes, and they must remain unique.
const SERVICE_NAME_MAX: usize = 40;
const PARAMETERS_MAX: usize = 200;
const GCACHE_MIN: u64 = 32 * parts::MIB;
const GCACHE_DEFAULT: u64 = 128 * parts::MIB;
const GCACHE_MAX: u64 = 64 << 30;

/// The cluster size that needs an arbitrator to keep quorum when a member fails.
const WITH_ARBITRATOR: u32 = 2;

/// Names that belong to the server or the platform.
const RESERVED: Reserved = Reserved {
    users: &["mysql", "root", "mariadb_sys"],
    prefixes: &["muster_"],
    databases: &["mysql", "information_schema", "performance_schema", "sys", "muster"],
};

/// Variables that cannot be set, because Muster, Galera or the durability of acknowledged writes depends on
/// them.
const FORBIDDEN: [&str; 31] = [
    "basedir",
    "bind_address",
    "binlog_format",
    "datadir",
    "default_storage_engine",
    "init_connect",
    "init_file",
    "innodb_autoinc_lock_mode",
    "innodb_data_home_dir",
    "innodb_doublewrite",
    "innodb_flush_log_at_trx_commit",
    "innodb_flush_method",
    "innodb_force_recovery",
    "innodb_log_group_home_dir",
    "innodb_read_only",
    "innodb_undo_directory",
    "log_bin",
    "log_error",
    "pid_file",
    "plugin_dir",
    "plugin_load",
    "plugin_load_add",
    "port",
    "read_only",
    "require_secure_transport",
    "skip_grant_tables",
    "skip_networking",
    "skip_ssl",
    "socket",
    "tmpdir",
    "user",
];

/// The Galera variables that may differ between members, and cannot lose or split data.
const TUNABLE: [&str; 9] = [
    "wsrep_auto_increment_control",
    "wsrep_log_conflicts",
    "wsrep_max_ws_rows",
    "wsrep_max_ws_size",
    "wsrep_retry_autocommit",
    "wsrep_slave_threads",
    "wsrep_sync_wait",
    "wsrep_trx_fragment_size",
    "wsrep_trx_fragment_unit",
];
/// The server accepts these before the name of any option.
pub(super) const MODIFIERS: [&str; 6] = ["loose_", "skip_", "enable_", "disable_", "maximum_", "autoset_"];

/// Whether the service is a Galera cluster or a single server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// A Galera cluster that survives the loss of a host.
    #[default]
    Ha,
    /// One member, without Galera.
    Single,
}

/// The parsed settings of a `mariadb` service.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Galera cluster or single server.
    pub mode: Mode,
    /// The number of members that hold data.
    pub members: u32,
    /// The network that clients and members are in.
    pub network: Name,
    /// The generation of the configuration.
    pub defaults: Defaults,
    /// Version and image of the members.
    pub engine: Engine,
    /// The proxy in front of the members.
    pub router: Router,
    /// ProxySQL sends plain `SELECT`s to the members other than the writer.
    pub read_write_split: bool,
    /// Image of the proxy child.
    pub proxy_image: String,
    /// The gcache size in bytes: how much a member can miss and still catch up without a full state transfer.
    pub gcache: u64,
    /// The spec omits `gcache`, so the size is a lower bound that grows with the data.
    pub gcache_grows: bool,
    /// Galera refuses to create a table without a primary key.
    pub require_primary_key: bool,
    /// Whether clients are served over TLS.
    pub tls: Tls,
    /// The port for clients outside the platform.
    pub publish: Option<Publish>,
    /// Server variables from the spec.
    pub parameters: BTreeMap<String, Value>,
    /// The exporters' settings, if metrics are enabled.
    pub metrics: Option<Metrics>,
    /// The server collects the statistics of statements.
    pub query_statistics: bool,
    /// Users, at least one.
    pub users: Vec<String>,
    /// Databases, at least one.
    pub databases: Vec<Database>,
    /// The rights of the users listed in the spec.
    pub rights: BTreeMap<String, Rights>,
    /// The grants that follow from the rights.
    pub grants: Vec<Grant>,
    /// The collations of the databases listed in the spec.
    pub collations: BTreeMap<String, Collation>,
}

impl Settings {
    /// The settings of a validated spec.
    pub fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }

    /// The number of arbitrators: 0 or 1.
    pub const fn arbitrators(&self) -> u32 {
        matches!(self.mode, Mode::Ha) as u32 * (self.members == WITH_ARBITRATOR) as u32
    }

    /// The number of votes in a complete cluster.
    pub const fn votes(&self) -> u32 {
        self.members + self.arbitrators()
    }

    /// The database that a user's connections lead to: its own, else one that it has `access` to, else the first.
    pub fn database_of(&self, user: &str) -> Option<&str> {
        let owns = self.databases.iter().any(|database| database.owner == user);
        let accessible = self.rights.get(user).filter(|_| !owns).and_then(Rights::first_database);
        accessible.or_else(|| accounts::database_of(&self.databases, user))
    }

    /// Parses and validates the settings.
    pub fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let settings = Self::from_fields(&mut fields, platform);
        (settings, fields.finish())
    }

    /// The port that the members publish themselves. If there are proxies, they publish it instead.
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
        if members % 2 == 0 && members != WITH_ARBITRATOR {
            let help = "use 3, 5 or 7, or 2 (an arbitrator on a third host then provides the third vote)";
            fields.problem("members", "an even number of members can split into halves without quorum", help);
        }
        let network = parts::network(fields, "dbnet", platform);
        let defaults = Defaults::read(fields);
        let engine = VERSIONS.read(fields);
        let router = read_router(fields, mode);
        let read_write_split = read_split(fields, router, members);
        let proxy_image = haproxy::image(defaults);
        let proxy_image = parts::image(fields, "proxy_image", proxy_image);
        let gcache = read_gcache(fields);
        let tls = read_tls(fields, router);
        let publish = match router {
            Router::Haproxy => publish::setting(fields, tls, super::PORT),
            _ => publish::unsupported(fields, &format!("`router: {}` does not support TLS", router.name())),
        };
        CloneSettings::read(fields);
        let metrics = metrics::settings(fields, platform, metrics::IMAGE);
        let parameters = read_parameters(fields, defaults);
        let require_primary_key = read_require_primary_key(fields, mode, defaults);
        let (mut users, rights) =
            accounts::users_with(fields, &RESERVED, |user| Rights::read(user, defaults));
        let (mut databases, collations) =
            accounts::databases_with(fields, &users, &RESERVED, |entry| Collation::read(entry, defaults));
        accounts::add_claims(fields, &mut users, &mut databases, &RESERVED);
        let grants = rights::grants(fields, &users, &rights, &databases, RESERVED.databases);
        Self {
            mode,
            members,
            network,
            defaults,
            engine,
            router,
            read_write_split,
            proxy_image,
            gcache,
            gcache_grows: !fields.has("gcache"),
            require_primary_key,
            tls,
            publish,
            metrics,
            query_statistics: activity::setting(fields),
            parameters,
            users,
            databases,
            rights,
            grants,
            collations,
        }
    }
}

/// Checks the length of the service's name.
pub fn validate_name(name: &Name) -> Option<Problem> {
    (name.as_str().len() > SERVICE_NAME_MAX).then(|| Problem {
        path: String::new(),
        message: format!("the name of a mariadb service cannot exceed {SERVICE_NAME_MAX} characters"),
        help: "use a shorter name".to_owned(),
    })
}

fn read_require_primary_key(fields: &mut Fields<'_>, mode: Mode, defaults: Defaults) -> bool {
    let key = "require_primary_key";
    let written = fields.get(key, "use true or false");
    if written == Some(true) {
        require_v2(fields, key, defaults);
        if mode == Mode::Single {
            fields.problem(key, "only Galera enforces it, and `mode: single` has none", "remove it");
        }
    }
    written.unwrap_or(false)
}

fn read_router(fields: &mut Fields<'_>, mode: Mode) -> Router {
    let help = "use `haproxy`, `proxysql` or `maxscale`";
    let router: Router = fields.get("router", help).unwrap_or_default();
    if router == Router::Haproxy {
        return router;
    }
    if mode == Mode::Single {
        fields.problem("router", "a service with `mode: single` has no proxies", "remove `router`");
    } else if !fields.has("proxy_image") {
        let message = format!("Muster provides no image for `router: {}`", router.name());
        let help = "set `proxy_image:` to your own image, for example registry.example/router:1";
        fields.problem("router", message, help);
    }
    router
}

fn read_split(fields: &mut Fields<'_>, router: Router, members: u32) -> bool {
    let key = "read_write_split";
    let split = fields.get(key, "use true or false").unwrap_or(false);
    if split && router != Router::Proxysql {
        fields.problem(
            key,
            "needs `router: proxysql`",
            "remove it, and send reads to the name `SERVICE-read` instead",
        );
    } else if split && members == WITH_ARBITRATOR {
        let message = "with two members, `SELECT`s would fail whenever one of them is down";
        fields.problem(key, message, "remove it, or use 3 or more `members`");
    }
    split
}

/// Reads `tls`. Routers other than HAProxy terminate the protocol and have no certificate, so they rule out
/// TLS.
fn read_tls(fields: &mut Fields<'_>, router: Router) -> Tls {
    let tls = tls::setting(fields);
    if router == Router::Haproxy {
        return tls;
    }
    if fields.has("tls") && tls != Tls::None {
        let message = format!("`router: {}` does not support TLS", router.name());
        fields.problem("tls", message, "remove `tls` or `router`");
    }
    Tls::None
}

fn read_gcache(fields: &mut Fields<'_>) -> u64 {
    let help = "use a size from 32MiB to 64GiB, for example 512MiB";
    let Some(size) = fields.get::<Size>("gcache", help) else { return GCACHE_DEFAULT };
    if !(GCACHE_MIN..=GCACHE_MAX).contains(&size.0) {
        fields.problem("gcache", format!("{size} is out of range"), help);
    }
    size.0
}

fn read_parameters(fields: &mut Fields<'_>, defaults: Defaults) -> BTreeMap<String, Value> {
    let help = "use a mapping of server variables, for example max_connections: 400";
    let Some(parameters) = fields.get::<BTreeMap<String, Value>>("parameters", help) else {
        return BTreeMap::new();
    };
    if parameters.len() > PARAMETERS_MAX {
        fields.problem("parameters", format!("more than {PARAMETERS_MAX} variables"), help);
        return BTreeMap::new();
    }
    for (name, value) in &parameters {
        let short: String = name.chars().take(80).collect();
        let path = format!("parameters.{short}");
        let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
        if name.is_empty() || name.len() > 63 || !name.chars().all(good) {
            fields.problem(&path, "invalid variable name", "use a-z, 0-9 and `_`");
        } else if let Some((message, help)) = objection(name, defaults) {
            fields.problem(&path, message, help);
        } else if !is_value(value) {
            fields.problem(
                &path,
                "invalid value",
                "use a number, true, false, or one line of text without `#` or `${`",
            );
        }
    }
    parameters
}

/// Why a variable cannot be set, and what to do instead.
fn objection(name: &str, defaults: Defaults) -> Option<(&'static str, String)> {
    const MANAGED: &str = "is managed by Muster";
    let current = !super::defaults_1::lacks_tuning(defaults);
    if TUNABLE.contains(&name) {
        return (!current).then(|| ("needs `defaults: 2`", "set `defaults: 2`, or remove it".to_owned()));
    }
    if name.starts_with("wsrep") {
        return Some((
            MANAGED,
            format!("remove it; the Galera variables that you can set are {}", TUNABLE.join(", ")),
        ));
    }
    if FORBIDDEN.contains(&name) {
        return Some((MANAGED, "remove it".to_owned()));
    }
    if name.starts_with("ssl") {
        return Some((MANAGED, "remove it and use the service's `tls:` setting".to_owned()));
    }
    // Muster 0.1 accepted the following, so a stored spec of generation 1 may contain them.
    if current && name == "innodb_force_primary_key" {
        let message = "a member on which it differs during an update is evicted from the cluster";
        return Some((message, "use the service's `require_primary_key:` setting".to_owned()));
    }
    objection(MODIFIERS.iter().find_map(|prefix| name.strip_prefix(prefix)).filter(|_| current)?, defaults)
}

/// Whether the value is safe in an option file: one line, without a comment or a secret placeholder.
fn is_value(value: &Value) -> bool {
    match value {
        Value::Number(_) | Value::Bool(_) => true,
        Value::String(text) => {
            text.len() <= 500 && !text.chars().any(|c| c.is_control() || c == '#') && !text.contains("${")
        }
        _ => false,
    }
}
