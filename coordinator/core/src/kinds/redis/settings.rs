//! Parses and validates the settings of a `redis` service.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec, Size, Span};
use muster_model::time::Millis;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::kind::metrics::{self, Metrics};
use crate::kind::publish::{self, Publish};
use crate::kind::settings::Fields;
use crate::kind::tls::{self, Tls};
use crate::kind::{Problem, claims, parts, versions};
use crate::kinds::haproxy;

/// The user if the spec names none.
const DEFAULT_USER: &str = "app";
const USERS_MAX: usize = 50;
/// What agents report of a cluster's table of nodes fits for so many.
pub const MEMBERS_MAX: u32 = 24;
const NODE_TIMEOUT: Millis = Millis::seconds(5);
/// Older ones send a client of a cluster that came over TLS to the other members' plain ports.
const REDIRECTS_TLS: [u32; 2] = [7, 2];

/// How the members are organized.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// One member.
    Single,
    /// One primary and its replicas. Muster chooses the primary.
    Replicated,
    /// Redis Cluster: shards, each with a primary and its replicas. The cluster elects its primaries.
    Cluster,
}

/// The server that the image contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Flavour {
    /// Redis.
    Redis,
    /// Valkey.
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

    const fn image(self) -> &'static str {
        match self {
            Self::Redis => "muster/redis:7.0",
            Self::Valkey => "muster/valkey:8.1",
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
}

impl Eviction {
    /// As the server calls it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Noeviction => "noeviction",
            Self::AllkeysLru => "allkeys-lru",
            Self::AllkeysLfu => "allkeys-lfu",
            Self::VolatileLru => "volatile-lru",
            Self::VolatileTtl => "volatile-ttl",
        }
    }
}

/// The settings.
pub struct Settings {
    pub mode: Mode,
    pub flavour: Flavour,
    /// Masters of a cluster.
    pub shards: u32,
    /// Replicas of each master.
    pub replicas: u32,
    pub network: Name,
    pub image: String,
    /// Image of the proxy child.
    pub proxy_image: String,
    /// Silence after which the others vote for another master.
    pub node_timeout: Millis,
    /// A master with fewer replicas in sync refuses writes.
    pub min_replicas: u32,
    /// Memory for data; absent = a share of the member's limit.
    pub maxmemory: Option<Size>,
    pub eviction: Eviction,
    /// TLS of clients.
    pub tls: Tls,
    /// The port for clients outside the platform.
    pub publish: Option<Publish>,
    /// Exporters beside the members.
    pub metrics: Option<Metrics>,
    pub users: Vec<String>,
}

impl Settings {
    /// Of a spec that was accepted.
    pub fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }

    /// With every mistake.
    pub fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let settings = Self::from_fields(&mut fields, platform);
        (settings, fields.finish())
    }

    /// The port that the members themselves publish: with proxies, those do.
    pub fn own_publish(&self) -> Option<&Publish> {
        self.publish.as_ref().filter(|_| self.mode == Mode::Single)
    }

    /// Asks for every setting that there is.
    pub fn from_fields(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Self {
        let mode = fields.get("mode", "use single, replicated or cluster").unwrap_or(Mode::Cluster);
        let flavour = fields.get("flavour", "use redis or valkey").unwrap_or(Flavour::Redis);
        let mut shards = fields.number("shards", 3, 12).unwrap_or(3) as u32;
        let mut replicas = fields.number("replicas", 1, 5).unwrap_or(1) as u32;
        let network = parts::network(fields, "cachenet", platform);
        let image = parts::image(fields, "image", flavour.image());
        let proxy_image = parts::image(fields, "proxy_image", haproxy::IMAGE);
        let node_timeout = node_timeout(fields);
        let min_replicas = fields.number("min_replicas", 0, 5).unwrap_or(0) as u32;
        let maxmemory = fields.get("maxmemory", "use a size such as 256MiB");
        let help = "use noeviction, allkeys-lru, allkeys-lfu, volatile-lru or volatile-ttl";
        let eviction = fields.get("eviction", help).unwrap_or(Eviction::Noeviction);
        let tls = read_tls(fields, mode, flavour, &image);
        let publish = match mode {
            Mode::Cluster => {
                publish::unsupported(fields, "a cluster redirects clients to its members' private addresses")
            }
            Mode::Single | Mode::Replicated => publish::setting(fields, tls, super::TLS_PORT),
        };
        let metrics = metrics::settings(fields, platform, metrics::IMAGE);
        let users = read_users(fields);
        let none: &[&'static str] = match mode {
            Mode::Single => &["shards", "replicas", "node_timeout", "min_replicas", "proxy_image"],
            Mode::Replicated => &["shards", "node_timeout"],
            Mode::Cluster => &["proxy_image"],
        };
        for key in none {
            if fields.has(key) {
                fields.problem(key, "not supported in this mode", "remove it, or change `mode`");
            }
        }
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
        Self {
            mode,
            flavour,
            shards,
            replicas,
            network,
            image,
            proxy_image,
            node_timeout,
            min_replicas,
            maxmemory,
            eviction,
            tls,
            publish,
            metrics,
            users,
        }
    }

    /// A cluster whose redirects would lead clients away from TLS.
    pub fn lacks_tls(&self) -> bool {
        self.mode == Mode::Cluster && !redirects_with_tls(self.flavour, &self.image)
    }

    /// Members in all.
    pub const fn members(&self) -> u32 {
        self.shards * (1 + self.replicas)
    }
}

/// Whether the servers of a cluster tell each client the ports of its own kind.
fn redirects_with_tls(flavour: Flavour, image: &str) -> bool {
    flavour == Flavour::Valkey || versions::is_at_least(image, &REDIRECTS_TLS)
}

/// Where redirects would lead astray there is none, unless it is asked for: then that is a mistake.
fn read_tls(fields: &mut Fields<'_>, mode: Mode, flavour: Flavour, image: &str) -> Tls {
    let written = fields.has("tls");
    let wanted = tls::setting(fields);
    if mode != Mode::Cluster || redirects_with_tls(flavour, image) {
        return wanted;
    }
    if written && wanted != Tls::None {
        fields.problem(
            "tls",
            "Redis Cluster before 7.2 redirects TLS clients to plaintext ports",
            "use `flavour: valkey`, an image tagged 7.2 or newer, or `tls: none`",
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

fn read_users(fields: &mut Fields<'_>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut users = fields.list("users", USERS_MAX, "use a list of `- name: NAME`", |user| {
        let name: String = user.required("name", "specify the user name")?;
        if check_user(user, "name", &name) && !seen.insert(name.clone()) {
            user.problem("name", format!("`{name}` is listed twice"), "remove one of them");
        }
        Some(name)
    });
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
    users
}

/// Whether the name in the field `key` is valid.
fn check_user(fields: &mut Fields<'_>, key: &str, name: &str) -> bool {
    let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "_-".contains(c);
    if name.is_empty() || name.len() > 63 || !name.chars().all(inner) {
        fields.problem(key, "invalid user name", "use a-z, 0-9, `_` and `-`, at most 63 characters");
    } else if name == "default" || name.starts_with("muster-") {
        fields.problem(key, format!("`{name}` is reserved for Redis or Muster"), "choose another name");
    } else {
        return true;
    }
    false
}
