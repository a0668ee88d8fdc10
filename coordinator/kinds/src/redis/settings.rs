//! Parses and validates the settings of a `redis` service.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec, Size, Span};
use muster_model::time::Millis;
use schemars::JsonSchema;
use serde::Deserialize;

use super::config::parameters::Parameters;
use super::config::rights::Rights;
use super::config::tuning;
use super::defaults_1;
use crate::haproxy;
use crate::kind::defaults::Defaults;
use crate::kind::engine_version::{Engine, Version, Versions};
use crate::kind::metrics::{self, Metrics};
use crate::kind::publish::{self, Publish};
use crate::kind::settings::Fields;
use crate::kind::tls::{self, Tls};
use crate::kind::{Problem, claims, parts, versions};

/// The user if the spec names none.
const DEFAULT_USER: &str = "app";
const USERS_MAX: usize = 50;
/// The size of the largest cluster, chosen so that its node table fits in an agent's report.
pub const MEMBERS_MAX: u32 = 24;
const NODE_TIMEOUT: Millis = Millis::seconds(5);
/// The first version whose cluster redirects TLS clients to TLS ports.
const REDIRECTS_TLS: [u32; 2] = [7, 2];
/// The server's own default for `maxclients`.
const MAX_CLIENTS: u32 = 10_000;
/// The server's own default for `databases`.
const DATABASES: u64 = 16;

static REDIS: Versions = Versions {
    engine: "Redis",
    all: &[
        Version { name: "7.0", image: "muster/redis:7.0", preview: false },
        Version { name: "8.0", image: "muster/redis:8.0", preview: false },
    ],
    default: "8.0",
};
static VALKEY: Versions = Versions {
    engine: "Valkey",
    all: &[Version { name: "8.1", image: "muster/valkey:8.1", preview: false }],
    default: "8.1",
};

/// How the members are organized.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// One server, without replicas.
    Single,
    /// One primary and its replicas. Muster chooses the primary.
    Replicated,
    /// Redis Cluster: shards, each with a primary and its replicas. The cluster elects its primaries.
    Cluster,
}

/// What lets a replicated service promote a replica when the primary's host is unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum FailoverPolicy {
    /// An operator's confirmation that the host is powered off.
    Manual,
    /// A fence that all other hosts confirm, where that bounds the loss. Otherwise an operator's confirmation.
    Automatic,
}

/// The server that the image contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Flavour {
    /// Run the Redis server.
    Redis,
    /// Run Valkey, a fork of Redis.
    Valkey,
}

impl Flavour {
    /// The server in the image.
    pub const fn server(self) -> &'static str {
        match self {
            Self::Redis => "/usr/bin/redis-server",
            Self::Valkey => "/usr/bin/valkey-server",
        }
    }

    /// The client in the image.
    pub const fn client(self) -> &'static str {
        match self {
            Self::Redis => "/usr/bin/redis-cli",
            Self::Valkey => "/usr/bin/valkey-cli",
        }
    }

    /// The versions that Muster has images for.
    pub const fn versions(self) -> &'static Versions {
        match self {
            Self::Redis => &REDIS,
            Self::Valkey => &VALKEY,
        }
    }
}

/// The eviction policy when memory is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Eviction {
    /// Reject writes.
    Noeviction,
    /// Evict the least recently used keys.
    AllkeysLru,
    /// Evict the least frequently used keys.
    AllkeysLfu,
    /// Evict the least recently used keys that have an expiry.
    VolatileLru,
    /// Evict the keys that expire soonest.
    VolatileTtl,
    /// Evict the least frequently used keys that have an expiry.
    VolatileLfu,
    /// Evict random keys.
    AllkeysRandom,
    /// Evict random keys that have an expiry.
    VolatileRandom,
}

impl Eviction {
    /// The value of `maxmemory-policy`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Noeviction => "noeviction",
            Self::AllkeysLru => "allkeys-lru",
            Self::AllkeysLfu => "allkeys-lfu",
            Self::VolatileLru => "volatile-lru",
            Self::VolatileTtl => "volatile-ttl",
            Self::VolatileLfu => "volatile-lfu",
            Self::AllkeysRandom => "allkeys-random",
            Self::VolatileRandom => "volatile-random",
        }
    }
}

/// The parsed settings of a `redis` service.
pub struct Settings {
    pub mode: Mode,
    pub flavour: Flavour,
    /// The number of primaries.
    pub shards: u32,
    /// The number of replicas of each primary.
    pub replicas: u32,
    pub network: Name,
    pub defaults: Defaults,
    pub engine: Engine,
    /// Image of the proxy child.
    pub proxy_image: String,
    /// How long a cluster's primary may be unreachable before an election.
    pub node_timeout: Millis,
    /// A primary with fewer replicas in sync rejects writes.
    pub min_replicas: u32,
    pub failover: FailoverPolicy,
    /// The memory limit for data. By default, a share of the member's limit.
    pub maxmemory: Option<Size>,
    pub eviction: Eviction,
    /// The TLS mode for client connections.
    pub tls: Tls,
    /// The port for clients outside the platform.
    pub publish: Option<Publish>,
    /// Exporters beside the members.
    pub metrics: Option<Metrics>,
    pub parameters: Parameters,
    pub users: Vec<String>,
    /// The rights of the users that the spec lists. Other users have the default rights.
    pub rights: BTreeMap<String, Rights>,
}

impl Settings {
    /// The cached settings of a validated spec.
    pub fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }

    /// Parses the settings, and returns them with all validation errors.
    pub fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let settings = Self::from_fields(&mut fields, platform);
        (settings, fields.finish())
    }

    /// The port that the members themselves publish. In a replicated service the proxies publish it.
    pub fn own_publish(&self) -> Option<&Publish> {
        self.publish.as_ref().filter(|_| self.mode == Mode::Single)
    }

    /// Reads every setting. The schema is derived from these reads.
    pub fn from_fields(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Self {
        let mode = fields.get("mode", "use single, replicated or cluster").unwrap_or(Mode::Cluster);
        let flavour = fields.get("flavour", "use redis or valkey").unwrap_or(Flavour::Redis);
        let mut shards = fields.number("shards", 3, 12).unwrap_or(3) as u32;
        let mut replicas = fields.number("replicas", 1, 5).unwrap_or(1) as u32;
        let network = parts::network(fields, "cachenet", platform);
        let defaults = Defaults::read(fields);
        let engine = flavour.versions().read(fields);
        let proxy_image = parts::image(fields, "proxy_image", haproxy::image(defaults));
        let node_timeout = node_timeout(fields);
        let min_replicas = fields.number("min_replicas", 0, 5).unwrap_or(0) as u32;
        let failover = fields.get("failover", "use manual or automatic").unwrap_or(FailoverPolicy::Manual);
        let maxmemory = fields.get("maxmemory", "use a size such as 256MiB");
        let help = "use noeviction, volatile-ttl, or allkeys- or volatile- followed by lru, lfu or random";
        let eviction = fields.get("eviction", help).unwrap_or(Eviction::Noeviction);
        let tls = read_tls(fields, mode, flavour, &engine);
        let publish = match mode {
            Mode::Cluster => {
                publish::unsupported(fields, "a cluster redirects clients to its members' private addresses")
            }
            Mode::Single | Mode::Replicated => publish::setting(fields, tls, super::TLS_PORT),
        };
        let metrics = metrics::settings(fields, platform, metrics::IMAGE);
        let parameters = Parameters::read(fields, defaults, &engine);
        let (users, rights) = read_users(fields, flavour, &engine);
        refuse_other_modes(fields, mode);
        if mode != Mode::Cluster {
            shards = 1;
        }
        if mode == Mode::Single {
            replicas = 0;
        } else if shards * (1 + replicas) > MEMBERS_MAX {
            let members = shards * (1 + replicas);
            fields.problem(
                "shards",
                format!("the cluster would have {members} members"),
                format!("reduce `shards` or `replicas` to get at most {MEMBERS_MAX} members"),
            );
        } else if min_replicas > replicas {
            fields.problem(
                "min_replicas",
                "exceeds the number of replicas",
                format!("use at most {replicas}"),
            );
        }
        let settings = Self {
            mode,
            flavour,
            shards,
            replicas,
            network,
            defaults,
            engine,
            proxy_image,
            node_timeout,
            min_replicas,
            failover,
            maxmemory,
            eviction,
            tls,
            publish,
            metrics,
            parameters,
            users,
            rights,
        };
        settings.check_cluster_parameters(fields);
        settings.check_failover(fields);
        settings
    }

    /// Whether a fence replaces the operator's confirmation.
    pub fn is_automatic(&self) -> bool {
        self.mode == Mode::Replicated && self.failover == FailoverPolicy::Automatic
    }

    /// Whether `failover: automatic` would be accepted.
    pub fn allows_automatic(&self) -> bool {
        self.mode == Mode::Replicated
            && !defaults_1::lacks_replica_report(self.defaults)
            && self.min_replicas < self.replicas
    }

    /// Refuses `failover: automatic` where no failover could succeed.
    fn check_failover(&self, fields: &mut Fields<'_>) {
        if !self.is_automatic() {
            return;
        }
        if defaults_1::lacks_replica_report(self.defaults) {
            let message = "needs `defaults: 2`, with which a primary reports which replicas are in sync";
            fields.problem("failover", message, "add `defaults: 2` to this service");
        } else if self.min_replicas == self.replicas {
            fields.problem(
                "failover",
                "after a failover, the new primary would have fewer replicas than `min_replicas` and reject writes",
                "add a replica, or lower `min_replicas`",
            );
        }
    }

    fn check_cluster_parameters(&self, fields: &mut Fields<'_>) {
        if self.mode != Mode::Cluster {
            return;
        }
        if self.parameters.get("databases").is_some() {
            fields.problem("parameters.databases", "a cluster has only database 0", "remove it");
        }
        let most = tuning::busy_after(self);
        if self.parameters.number("busy-reply-threshold").is_some_and(|written| written > most) {
            fields.problem(
                "parameters.busy-reply-threshold",
                "a long script would cause an election",
                format!("use at most {most}, or raise `node_timeout`"),
            );
        }
    }

    /// The number of databases of a server outside a cluster.
    pub fn databases(&self) -> u64 {
        self.parameters.number("databases").unwrap_or(DATABASES)
    }

    /// When the server flushes its append-only file to the disk.
    pub fn appendfsync(&self) -> &str {
        self.parameters.get("appendfsync").unwrap_or("everysec")
    }

    /// Whether this is a cluster that would redirect TLS clients to plaintext ports.
    pub fn lacks_tls(&self) -> bool {
        self.mode == Mode::Cluster && !redirects_with_tls(self.flavour, &self.engine)
    }

    /// The connections that one member accepts.
    pub fn max_clients(&self) -> u32 {
        self.parameters.get("maxclients").and_then(|count| count.parse().ok()).unwrap_or(MAX_CLIENTS)
    }

    /// The total number of members.
    pub const fn members(&self) -> u32 {
        self.shards * (1 + self.replicas)
    }
}

fn refuse_other_modes(fields: &mut Fields<'_>, mode: Mode) {
    let unsupported: &[&str] = match mode {
        Mode::Single => &["shards", "replicas", "node_timeout", "min_replicas", "proxy_image", "failover"],
        Mode::Replicated => &["shards", "node_timeout"],
        Mode::Cluster => &["proxy_image"],
    };
    if mode == Mode::Cluster && fields.has("failover") {
        fields.problem("failover", "a cluster always fails over automatically", "remove it");
    }
    for key in unsupported {
        if fields.has(key) {
            fields.problem(key, "not supported in this mode", "remove it, or change `mode`");
        }
    }
}

/// Whether a cluster of this server redirects TLS clients to TLS ports.
fn redirects_with_tls(flavour: Flavour, engine: &Engine) -> bool {
    let known = engine.version.map(|version| version.image);
    let is_recent = |image: &str| versions::is_at_least(image, &REDIRECTS_TLS);
    flavour == Flavour::Valkey || is_recent(&engine.image) || known.is_some_and(is_recent)
}

/// Reads `tls`. For a cluster that cannot redirect TLS clients it defaults to `none`, and any other value is an error.
fn read_tls(fields: &mut Fields<'_>, mode: Mode, flavour: Flavour, engine: &Engine) -> Tls {
    let written = fields.has("tls");
    let wanted = tls::setting(fields);
    if mode != Mode::Cluster || redirects_with_tls(flavour, engine) {
        return wanted;
    }
    if written && wanted != Tls::None {
        fields.problem(
            "tls",
            "Redis Cluster before 7.2 redirects TLS clients to plaintext ports",
            "use `tls: none`, or create the service with `version: \"8.0\"` or `flavour: valkey`",
        );
    }
    Tls::None
}

fn node_timeout(fields: &mut Fields<'_>) -> Millis {
    let help = "use a duration from 1s to 60s";
    let span = fields.get::<Span>("node_timeout", help).map_or(NODE_TIMEOUT, |span| span.0);
    if !(1_000..=60_000).contains(&span.0) {
        fields.problem("node_timeout", format!("{} is out of range", Span(span)), help);
    }
    span
}

fn read_users(
    fields: &mut Fields<'_>,
    flavour: Flavour,
    engine: &Engine,
) -> (Vec<String>, BTreeMap<String, Rights>) {
    let mut rights = BTreeMap::new();
    let mut users = fields.list("users", USERS_MAX, "use a list of `- name: NAME`", |user| {
        let name: String = user.required("name", "specify the user name")?;
        let own = Rights::read(user, flavour, engine);
        if name == "default" && own.is_restricted() {
            let help = "restrict another user; the server loads its data with the rights of `default`";
            user.problem("name", "`default` cannot have `read_only`, `keys` or `channels`", help);
        }
        if check_user(user, "name", &name) && rights.insert(name.clone(), own).is_some() {
            user.problem("name", format!("`{name}` is listed twice"), "remove one of them");
        }
        Some(name)
    });
    if let Some(command) =
        rights.get("default").and_then(|own| rights.values().find_map(|it| own.missing_write(it)))
    {
        let message =
            format!("the server loads its data with the rights of `default`, which lacks `{command}`");
        fields.problem("users", message, "add it to the `commands` of `default`");
    }
    if users.is_empty() {
        users.push(DEFAULT_USER.to_owned());
    }
    // All users share database 0, so a claim creates only the user.
    claims::read(fields, USERS_MAX, |entry, claim| {
        if claim.database.parse::<u32>().is_ok_and(|number| number != 0) {
            let help = "write a name here, and build the URL from its parts to select another database";
            entry.problem("database", "connection strings of a redis service lead to database 0", help);
        }
        check_user(entry, "user", &claim.user);
        if !users.contains(&claim.user) {
            users.push(claim.user);
        }
    });
    (users, rights)
}

/// Whether the name in the field `key` is valid.
fn check_user(fields: &mut Fields<'_>, key: &str, name: &str) -> bool {
    let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "_-".contains(c);
    if name.is_empty() || name.len() > 63 || !name.chars().all(inner) {
        fields.problem(key, "invalid user name", "use a-z, 0-9, `_` and `-`, at most 63 characters");
    } else if name.starts_with("muster-") {
        fields.problem(key, format!("`{name}` is reserved for Muster"), "choose another name");
    } else {
        return true;
    }
    false
}
