//! Parses and validates the settings of an `s3` service.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::copy;
use super::erasure::{DRIVES_MAX, Erasure};
use super::rights::{Access, Rights};
use crate::haproxy;
use crate::kind::defaults::Defaults;
use crate::kind::metrics::{self, Metrics};
use crate::kind::settings::Fields;
use crate::kind::tls::{self, Tls};
use crate::kind::{Problem, claims, parts, publish};

/// The image of new services, which is stored in their spec.
pub const IMAGE: &str = "muster/minio:2026-02-12-p2";
/// The image of Muster 0.3 and 0.4.
pub const SECOND_IMAGE: &str = "muster/minio:2026-02-12-p1";
/// The image of Muster 0.1 and 0.2, and of every stored spec that names none.
pub const FIRST_IMAGE: &str = "muster/minio:2026-02-12";
/// The default name of the user and the bucket.
const DEFAULT: &str = "app";
/// The limit on each of buckets, policies and users, because they add steps to the `declare` procedure.
const DECLARED_MAX: usize = 20;
/// The limit on public buckets, whose names must fit into one record.
const PUBLIC_MAX: usize = 15;
/// With fewer hosts, the loss of one stops writes.
const HOSTS_MIN: u64 = 3;
const HOSTS_DEFAULT: u64 = 3;
const DRIVES_PER_HOST_MAX: u64 = 4;

/// Whether the service is distributed across hosts or is a single server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Erasure-coded across several hosts, so that it survives the loss of one.
    #[default]
    Distributed,
    /// One server with one drive.
    Single,
}

/// An entry of `buckets`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Bucket {
    /// The bucket name.
    pub name: String,
    /// Older versions of objects are kept.
    pub versioning: bool,
    /// Anybody may read its objects.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub public: bool,
}

impl Bucket {
    fn plain(name: &str) -> Self {
        Self { name: name.to_owned(), versioning: false, public: false }
    }
}

/// An entry of `users`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct User {
    /// The user name, which is also the access key.
    pub name: String,
    /// Name of its policy.
    pub policy: String,
    /// The bucket that its connection string names.
    pub bucket: Option<String>,
    /// The access level, or `None` if the user has a policy from the spec. The servers receive only the
    /// policy.
    #[serde(skip)]
    access: Option<Access>,
    /// It may create buckets whose names start with this.
    #[serde(skip)]
    prefix: Option<String>,
}

/// The parsed settings of an `s3` service.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The generation of the configuration.
    pub defaults: Defaults,
    /// Distributed or single server.
    pub mode: Mode,
    /// The erasure coding layout.
    pub erasure: Erasure,
    /// The parity differs from MinIO's default.
    pub custom_parity: bool,
    /// The network that clients and members are in.
    pub network: Name,
    /// Image of the members.
    pub image: String,
    /// Image of the proxy child.
    pub proxy_image: String,
    /// The number of proxies.
    pub proxies: u32,
    /// The network from which the web console is reachable, in addition to `network`.
    pub console_network: Name,
    /// TLS for clients, which the proxies terminate.
    pub tls: Tls,
    /// The metrics settings, if enabled. The exporters are relays, so they run the HAProxy image.
    pub metrics: Option<Metrics>,
    /// Buckets, at least one.
    pub buckets: Vec<Bucket>,
    /// Policies by name, including those generated from `access`.
    pub policies: BTreeMap<String, Value>,
    /// Users, at least one.
    pub users: Vec<User>,
    /// The service whose objects `muster service copy` copies to this one.
    pub copy_from: Option<Name>,
    /// Image of the child that copies.
    pub copy_image: String,
}

impl Settings {
    /// The settings of a validated spec.
    pub fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }

    /// Parses and validates the settings.
    pub fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let settings = Self::from_fields(&mut fields, platform);
        (settings, fields.finish())
    }

    /// A user that can read and write. Policies from the spec are not evaluated, so their users are the last
    /// choice.
    pub fn writer(&self) -> Option<&User> {
        let may = |access: Option<Access>| matches!(access, None | Some(Access::ReadWrite));
        let able = self.users.iter().filter(|user| user.bucket.is_some() && may(user.access));
        able.min_by_key(|user| user.access.is_none())
    }

    /// Reads every setting. The schema is derived from these reads.
    pub fn from_fields(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Self {
        let defaults = Defaults::read(fields);
        let mode: Mode = fields.get("mode", "use `distributed` or `single`").unwrap_or_default();
        let (erasure, custom_parity) = read_layout(fields, mode);
        let network = parts::network(fields, "stornet", platform);
        let names_image = fields.has("image");
        let image = parts::image(fields, "image", IMAGE);
        let image = if names_image { image } else { FIRST_IMAGE.to_owned() };
        let haproxy = haproxy::image(defaults);
        let proxy_image = parts::image(fields, "proxy_image", haproxy);
        let proxies = fields.number("proxies", 1, 9).unwrap_or(2) as u32;
        let console_network = read_console_network(fields, platform, mode);
        let tls = read_tls(fields, mode);
        let metrics = metrics::settings(fields, platform, haproxy);
        publish::unsupported(fields, "an s3 service is reached from outside through `routes`");
        let mut buckets = read_buckets(fields);
        let mut policies = read_policies(fields);
        let mut users = read_users(fields, defaults, &buckets, &mut policies);
        add_claims(fields, defaults, &mut buckets, &mut users, &mut policies);
        validate_prefixes(fields, &buckets, &users);
        let copy_from = fields.get(copy::SETTING, "write the name of the s3 service to copy from");
        let copy_image = parts::image(fields, "copy_image", copy::IMAGE);
        Self {
            defaults,
            mode,
            erasure,
            custom_parity,
            network,
            image,
            proxy_image,
            proxies,
            console_network,
            tls,
            metrics,
            buckets,
            policies,
            users,
            copy_from,
            copy_image,
        }
    }
}

/// Reads `console_network`. Only proxies join it; the servers stay in their own network.
fn read_console_network(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>, mode: Mode) -> Name {
    let key = "console_network";
    if fields.has(key) && mode == Mode::Single {
        let help = "remove it, or set `mode: distributed`";
        fields.problem(key, "a service with `mode: single` has no proxy to expose the console", help);
    }
    parts::network_at(fields, key, "proxy", platform)
}

/// Reads `tls`. A single server has no proxy to terminate it.
fn read_tls(fields: &mut Fields<'_>, mode: Mode) -> Tls {
    let written = fields.has("tls");
    let wanted = tls::setting(fields);
    if mode == Mode::Distributed {
        return wanted;
    }
    if written && wanted != Tls::None {
        let help = "remove it, or set `mode: distributed`";
        fields.problem("tls", "a service with `mode: single` has no proxy to terminate TLS", help);
    }
    Tls::None
}

fn read_layout(fields: &mut Fields<'_>, mode: Mode) -> (Erasure, bool) {
    if mode == Mode::Single {
        fields.number("hosts", 1, 1);
        fields.number("drives", 1, 1);
        return (Erasure { hosts: 1, drives: 1, parity: 0 }, false);
    }
    let hosts = fields.number("hosts", HOSTS_MIN, u64::from(DRIVES_MAX)).unwrap_or(HOSTS_DEFAULT) as u32;
    let drives = fields.number("drives", 1, DRIVES_PER_HOST_MAX).unwrap_or(1) as u32;
    let total = hosts * drives;
    if total > DRIVES_MAX {
        fields.problem(
            "drives",
            format!("{total} drives are too many for one service"),
            format!("`hosts` times `drives` cannot exceed {DRIVES_MAX}; use fewer, or add a second service"),
        );
    }
    let parity = fields.number("parity", 1, u64::from(total / 2)).map(|parity| parity as u32);
    let default = Erasure::default_parity(total);
    let erasure = Erasure { hosts, drives, parity: parity.unwrap_or(default) };
    if parity.is_some() && !erasure.host_loss_keeps_writes() {
        fields.problem(
            "parity",
            format!("with parity {} the loss of one host stops writes", erasure.parity),
            format!("increase it, or remove it to use the default of {default}"),
        );
    }
    (erasure, parity.is_some_and(|parity| parity != default))
}

fn is_bucket(text: &str) -> bool {
    let edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    (3..=63).contains(&text.len())
        && text.starts_with(edge)
        && text.ends_with(edge)
        && text.chars().all(|c| edge(c) || c == '-')
}

fn is_key(text: &str) -> bool {
    (3..=20).contains(&text.len())
        && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
        && text.starts_with(|c: char| c.is_ascii_lowercase())
}

fn is_reserved(text: &str) -> bool {
    text.starts_with("muster")
}

fn read_buckets(fields: &mut Fields<'_>) -> Vec<Bucket> {
    let mut seen = BTreeSet::new();
    let buckets = fields.list("buckets", DECLARED_MAX, "use a list of `- name: NAME`", |bucket| {
        let name: String = bucket.required("name", "specify the bucket name")?;
        if !is_bucket(&name) || is_reserved(&name) {
            bucket.problem(
                "name",
                "invalid bucket name",
                "use 3 to 63 characters from a-z, 0-9 and `-`, not starting with `muster`",
            );
        } else if !seen.insert(name.clone()) {
            bucket.problem("name", format!("`{name}` is listed twice"), "remove one of them");
        }
        let versioning = bucket.get("versioning", "use true or false").unwrap_or(false);
        let public = bucket.get("public", "use true or false").unwrap_or(false);
        Some(Bucket { name, versioning, public })
    });
    if buckets.iter().filter(|bucket| bucket.public).count() > PUBLIC_MAX {
        fields.problem(
            "buckets",
            format!("more than {PUBLIC_MAX} buckets are public"),
            "use a second s3 service",
        );
    }
    if buckets.is_empty() { vec![Bucket::plain(DEFAULT)] } else { buckets }
}

fn read_policies(fields: &mut Fields<'_>) -> BTreeMap<String, Value> {
    let mut policies = BTreeMap::new();
    let help = "use a list of `- {name: NAME, document: {Version: ..., Statement: [...]}}`";
    let read = fields.list("policies", DECLARED_MAX, help, |policy| {
        let name: String = policy.required("name", "specify the policy name")?;
        let document: Map<String, Value> =
            policy.required("document", "specify the policy document as a mapping")?;
        if !is_key(&name) || is_reserved(&name) {
            policy.problem(
                "name",
                "invalid policy name",
                "use 3 to 20 characters from a-z, 0-9 and `-`, not starting with `muster`",
            );
        }
        if !document.get("Statement").is_some_and(Value::is_array) {
            policy.problem("document", "has no `Statement` list", help);
        }
        Some((name, Value::Object(document)))
    });
    for (name, document) in read {
        if policies.insert(name.clone(), document).is_some() {
            fields.problem("policies", format!("`{name}` is listed twice"), "remove one of them");
        }
    }
    policies
}

fn read_users(
    fields: &mut Fields<'_>,
    defaults: Defaults,
    buckets: &[Bucket],
    policies: &mut BTreeMap<String, Value>,
) -> Vec<User> {
    let mut seen = BTreeSet::new();
    let mut generated = BTreeMap::new();
    let all: Vec<String> = buckets.iter().map(|bucket| bucket.name.clone()).collect();
    let help = "use a list of `- {name: NAME, buckets: [BUCKET], access: readwrite}`";
    let mut users = fields.list("users", DECLARED_MAX, help, |user| {
        let name: String = user.required("name", "specify the user name, which is also the access key")?;
        if !is_key(&name) || is_reserved(&name) {
            user.problem(
                "name",
                "invalid user name",
                "use 3 to 20 characters from a-z, 0-9 and `-`, not starting with `muster`",
            );
        } else if !seen.insert(name.clone()) {
            user.problem("name", format!("`{name}` is listed twice"), "remove one of them");
        }
        let own: Option<Vec<String>> = user.get("buckets", "use a list of bucket names from `buckets:`");
        let access: Option<Access> = user.get("access", "use `readwrite`, `readonly` or `writeonly`");
        let policy: Option<String> = user.get("policy", "use a policy name from `policies:`");
        let mut named = BTreeSet::new();
        for (index, bucket) in own.iter().flatten().enumerate() {
            let place = format!("buckets.{index}");
            if !all.contains(bucket) {
                user.problem(
                    &place,
                    format!("bucket `{bucket}` is not defined in this service"),
                    "add it to `buckets:` first",
                );
            } else if !named.insert(bucket) {
                user.problem(&place, format!("`{bucket}` is listed twice"), "remove one of them");
            }
        }
        if let Some(policy) = policy.as_ref().filter(|policy| !policies.contains_key(*policy)) {
            user.problem(
                "policy",
                format!("policy `{policy}` is not defined"),
                "add it to `policies:` first",
            );
        } else if policy.is_some() && access.is_some() {
            user.problem("policy", "cannot be combined with `access`", "remove one of them");
        }
        let (manages, prefix) = read_owner_rights(user, policy.is_some(), access.unwrap_or_default());
        let own = own.unwrap_or_else(|| all.clone());
        let bucket = own.first().cloned();
        let granted = access.unwrap_or_default();
        let access = policy.is_none().then_some(granted);
        let policy = policy.unwrap_or_else(|| {
            let name = format!("muster-{name}");
            let rights =
                Rights { defaults, buckets: &own, access: granted, manages, prefix: prefix.as_deref() };
            generated.insert(name.clone(), rights.policy());
            name
        });
        Some(User { name, policy, bucket, access, prefix })
    });
    if users.is_empty() {
        let policy = format!("muster-{DEFAULT}");
        generated.insert(policy.clone(), Rights { defaults, buckets: &all, ..Rights::default() }.policy());
        let (bucket, access) = (all.first().cloned(), Some(Access::ReadWrite));
        users.push(User { name: DEFAULT.to_owned(), policy, bucket, access, prefix: None });
    }
    policies.extend(generated);
    users
}

/// Reads a user's `manage_buckets` and `create_buckets`.
fn read_owner_rights(user: &mut Fields<'_>, has_policy: bool, access: Access) -> (bool, Option<String>) {
    let manages = user.get("manage_buckets", "use true or false").unwrap_or(false);
    let help = "write the prefix of the new buckets' names, such as `shop-`: 2 to 40 characters from a-z, 0-9 and `-`";
    let prefix: Option<String> = user.get("create_buckets", help);
    for (key, is_set) in [("manage_buckets", manages), ("create_buckets", prefix.is_some())] {
        if is_set && has_policy {
            user.problem(key, "cannot be combined with `policy`", "remove one of them");
        } else if is_set && access != Access::ReadWrite {
            user.problem(key, "requires `access: readwrite`", "remove one of them");
        }
    }
    if let Some(prefix) = &prefix {
        if prefix.len() > 40 || !is_bucket(&format!("{prefix}x")) {
            user.problem("create_buckets", "invalid prefix", help);
        } else if is_reserved(prefix) || "muster".starts_with(prefix) {
            user.problem("create_buckets", "this prefix covers Muster's own buckets", "use another prefix");
        } else {
            return (manages, Some(prefix.clone()));
        }
    }
    (manages, None)
}

/// A prefix must not hand a user a bucket of the spec, which it could then delete, or the buckets of another user.
fn validate_prefixes(fields: &mut Fields<'_>, buckets: &[Bucket], users: &[User]) {
    for (index, user) in users.iter().enumerate() {
        let Some(prefix) = user.prefix.as_deref() else { continue };
        let covers = |other: &&User| {
            other.name != user.name && other.prefix.as_ref().is_some_and(|its| its.starts_with(prefix))
        };
        let bucket = buckets.iter().find(|bucket| bucket.name.starts_with(prefix));
        let covered = bucket.map(|bucket| format!("bucket `{}`", bucket.name));
        let covered = covered.or_else(|| {
            users.iter().find(covers).map(|other| format!("the buckets of user `{}`", other.name))
        });
        if let Some(covered) = covered {
            let message = format!("the prefix `{prefix}` also covers {covered}");
            fields.problem(&format!("users.{index}.create_buckets"), message, "use another prefix");
        }
    }
}

/// Adds each claimed bucket, and a user with access to it alone. The service's own users gain no access to it.
fn add_claims(
    fields: &mut Fields<'_>,
    defaults: Defaults,
    buckets: &mut Vec<Bucket>,
    users: &mut Vec<User>,
    policies: &mut BTreeMap<String, Value>,
) {
    claims::read(fields, DECLARED_MAX, |entry, claim| {
        let (name, bucket) = (&claim.user, &claim.database);
        if !is_bucket(bucket) || is_reserved(bucket) {
            let help = "use 3 to 63 characters from a-z, 0-9 and `-`, not starting with `muster`";
            entry.problem("database", "invalid bucket name", help);
        } else if !is_key(name) || is_reserved(name) {
            let help = "use 3 to 20 characters from a-z, 0-9 and `-`, not starting with `muster`";
            entry.problem("user", "invalid user name", help);
        }
        if let Some(user) = users.iter().find(|user| user.name == *name) {
            if user.bucket.as_ref() != Some(bucket) {
                claims::leads_elsewhere(entry, &claim, user.bucket.as_deref().unwrap_or("no bucket"));
            }
            return;
        }
        if buckets.iter().all(|known| known.name != *bucket) {
            buckets.push(Bucket::plain(bucket));
        }
        let (policy, access) = (format!("muster-{name}"), Some(Access::ReadWrite));
        let rights = Rights { defaults, buckets: std::slice::from_ref(bucket), ..Rights::default() };
        policies.insert(policy.clone(), rights.policy());
        users.push(User { name: name.clone(), policy, bucket: Some(bucket.clone()), access, prefix: None });
        if users.len().max(buckets.len()) > DECLARED_MAX {
            let message = format!("the service would have more than {DECLARED_MAX} users or buckets");
            entry.problem("database", message, "use a second s3 service");
        }
    });
}
