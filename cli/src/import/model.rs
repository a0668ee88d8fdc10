//! The platform that the conversion builds and the printer writes out.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use super::report::Origin;

#[derive(Debug, Default)]
pub struct Platform {
    pub name: String,
    pub secrets: Vec<Secret>,
    pub gateway: Option<Gateway>,
    pub databases: Vec<Database>,
    pub apps: Vec<App>,
}

/// The value of a setting that no later step needs to understand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Setting {
    /// Text, quoted as needed.
    Text(String),
    /// Marked text in which references take effect.
    Template(String),
    /// A number, boolean, size or duration that the import has formatted.
    Bare(String),
    List(Vec<Self>),
    Map(Vec<Field>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    pub key: String,
    pub value: Setting,
    pub comment: Option<String>,
}

impl Setting {
    pub fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }

    pub fn bare(value: impl fmt::Display) -> Self {
        Self::Bare(value.to_string())
    }

    pub fn texts<T: Into<String>>(items: impl IntoIterator<Item = T>) -> Self {
        Self::List(items.into_iter().map(Self::text).collect())
    }

    pub fn map<'a>(entries: impl IntoIterator<Item = (&'a str, Self)>) -> Self {
        Self::Map(entries.into_iter().map(|(key, value)| Field::new(key, value)).collect())
    }
}

impl Field {
    pub fn new(key: &str, value: Setting) -> Self {
        Self { key: key.to_owned(), value, comment: None }
    }

    pub fn comment(self, comment: impl Into<String>) -> Self {
        Self { comment: Some(comment.into()), ..self }
    }
}

/// A secret that the spec declares.
#[derive(Debug)]
pub struct Secret {
    /// Its name in the spec.
    pub name: String,
    /// Where its value comes from.
    pub source: SecretSource,
    /// File, line and key of its first use.
    pub place: String,
}

/// Where the value of a secret comes from.
pub enum SecretSource {
    /// Muster generates it.
    Generate {
        /// Random bytes.
        bytes: u32,
        /// Written as Base64 instead of hex.
        base64: bool,
    },
    /// The operator sets it; this is the project's value, if it has one.
    External(Option<String>),
}

impl fmt::Debug for SecretSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self, Self::External(_)) { "External" } else { "Generate" })
    }
}

#[derive(Debug, Default)]
pub struct Gateway {
    pub name: String,
    /// The Compose services that it replaces.
    pub replaces: Vec<String>,
    pub fields: Vec<Field>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Engine {
    Postgres,
    Mariadb,
    Redis,
    S3,
    Nats,
}

impl Engine {
    pub const fn kind(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Mariadb => "mariadb",
            Self::Redis => "redis",
            Self::S3 => "s3",
            Self::Nats => "nats",
        }
    }

    pub const fn network(self) -> &'static str {
        match self {
            Self::Postgres | Self::Mariadb | Self::Nats => "dbnet",
            Self::Redis => "cachenet",
            Self::S3 => "stornet",
        }
    }

    pub const fn port(self) -> u16 {
        match self {
            Self::Postgres => 5432,
            Self::Mariadb => 3306,
            Self::Redis => 6379,
            Self::S3 => 9000,
            Self::Nats => 4222,
        }
    }

    pub const fn is_sql(self) -> bool {
        matches!(self, Self::Postgres | Self::Mariadb)
    }
}

/// What a database container was told to create. Passwords can contain marks.
#[derive(Default)]
pub struct Declared {
    pub user: String,
    /// An application logs in as `user`.
    pub is_used: bool,
    pub database: String,
    pub passwords: Vec<String>,
    /// The Compose secrets that hold a password.
    pub password_secrets: Vec<String>,
    /// The port on which it listened.
    pub port: u16,
}

impl fmt::Debug for Declared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Declared").field("user", &self.user).finish_non_exhaustive()
    }
}

/// A container that became one of Muster's kinds.
#[derive(Debug)]
pub struct Database {
    pub name: String,
    pub origin: Origin,
    pub engine: Engine,
    pub declared: Declared,
    /// Databases with their owners. A user's connection string names the first of its databases.
    pub owners: Vec<(String, String)>,
    /// Users, and whether each may create databases.
    pub users: BTreeMap<String, bool>,
    pub buckets: BTreeSet<String>,
    pub extensions: BTreeSet<String>,
    pub fields: Vec<Field>,
}

impl Database {
    /// Whether this is the database in the user's connection string.
    pub fn is_default(&self, user: &str, database: &str) -> bool {
        self.owners.iter().find(|(_, owner)| owner == user).is_some_and(|(name, _)| name == database)
    }

    pub fn owner(&self, database: &str) -> Option<&str> {
        self.owners.iter().find(|(name, _)| name == database).map(|(_, owner)| owner.as_str())
    }
}

/// Marked text in which hosts and secrets are looked for.
#[derive(Debug, Clone, Default)]
pub struct Text {
    /// The name of a variable, the path of a file, or the option before an argument.
    pub name: String,
    pub value: String,
    pub origin: Origin,
}

impl Text {
    pub fn new(name: impl Into<String>, value: impl Into<String>, origin: &Origin) -> Self {
        Self { name: name.into(), value: value.into(), origin: origin.clone() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Variable,
    File,
    Argument,
}

#[derive(Debug, Clone)]
pub struct File {
    pub text: Text,
    pub mode: Option<u32>,
}

/// A file that is secret as a whole.
#[derive(Debug, Clone)]
pub struct SecretFile {
    /// The Compose secret, or the name of the mounted file. Later, the name of the declared secret.
    pub source: String,
    pub target: String,
    pub mode: Option<u32>,
    /// Marked; absent if it cannot be read.
    pub value: Option<String>,
    pub origin: Origin,
}

#[derive(Debug, Clone)]
pub struct Volume {
    /// What makes it the same volume in several services: its Compose name or host path.
    pub identity: String,
    pub name: String,
    pub path: String,
    pub read_only: bool,
    /// It is filled from the image.
    pub seeded: bool,
    /// The service that owns it, if another one does.
    pub from: Option<String>,
    pub origin: Origin,
}

#[derive(Debug, Clone)]
pub struct Port {
    pub port: u16,
    pub udp: bool,
    pub publish: Option<SocketAddr>,
    pub origin: Origin,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Use {
    pub service: String,
    pub user: Option<String>,
    pub database: Option<String>,
}

#[derive(Debug, Clone)]
pub enum Check {
    Tcp { port: u16 },
    Exec(Vec<Text>),
}

#[derive(Debug, Clone)]
pub struct Probe {
    pub check: Check,
    pub timing: Vec<Field>,
    pub comment: Option<&'static str>,
}

#[derive(Debug, Clone, Default)]
pub struct Route {
    pub host: String,
    pub port: u16,
    pub path: Option<String>,
    /// It is served over plain HTTP too.
    pub plain_http: bool,
    pub fields: Vec<Field>,
    pub origin: Origin,
}

impl Route {
    /// Sets a field, replacing an earlier value.
    pub fn set(&mut self, key: &str, value: Setting) {
        self.fields.retain(|field| field.key != key);
        self.fields.push(Field::new(key, value));
    }
}

#[derive(Debug, Clone, Default)]
pub struct App {
    pub build: Option<Setting>,
    pub name: String,
    /// Of its Compose service.
    pub origin: Origin,
    pub image: String,
    pub entrypoint: Option<Vec<Text>>,
    pub command: Vec<Text>,
    pub env: Vec<Text>,
    pub files: Vec<File>,
    pub secrets: Vec<SecretFile>,
    pub volumes: Vec<Volume>,
    pub tmpfs: Vec<(String, Option<u64>)>,
    pub ports: Vec<Port>,
    pub routes: Vec<Route>,
    pub probe: Option<Probe>,
    pub replicas: u32,
    /// It has no route to the internet.
    pub isolated: bool,
    pub uses: Vec<Use>,
    pub depends_on: Vec<String>,
    /// Services that must have run to completion first.
    pub awaits: Vec<String>,
    pub jobs: Vec<Self>,
    /// User, capabilities, limits and the like.
    pub fields: Vec<Field>,
}

impl App {
    pub fn variable(&self, name: &str) -> Option<&Text> {
        self.env.iter().find(|text| text.name == name)
    }

    pub fn set_variable(&mut self, name: &str, value: String, origin: &Origin) {
        match self.env.iter_mut().find(|text| text.name == name) {
            Some(text) => text.value = value,
            None => self.env.push(Text::new(name, value, origin)),
        }
    }

    pub fn texts_mut(&mut self) -> impl Iterator<Item = (Place, &mut Text)> {
        let probe = self.probe.iter_mut().filter_map(|probe| match &mut probe.check {
            Check::Exec(argv) => Some(argv),
            Check::Tcp { .. } => None,
        });
        let arguments = self.entrypoint.iter_mut().chain([&mut self.command]).chain(probe).flatten();
        let variables = self.env.iter_mut().map(|text| (Place::Variable, text));
        let files = self.files.iter_mut().map(|file| (Place::File, &mut file.text));
        variables.chain(files).chain(arguments.map(|text| (Place::Argument, text)))
    }

    /// Declares a TCP port for other services.
    pub fn listen(&mut self, port: u16) {
        if !self.tcp_ports().any(|known| known == port) {
            self.ports.push(Port { port, udp: false, publish: None, origin: self.origin.clone() });
        }
    }

    pub fn tcp_ports(&self) -> impl Iterator<Item = u16> {
        self.ports.iter().filter(|port| !port.udp).map(|port| port.port)
    }

    pub fn used(&self, service: &str) -> Option<&Use> {
        self.uses.iter().find(|used| used.service == service)
    }

    /// Uses an application, which can be this one.
    pub fn call(&mut self, service: &str) {
        if self.used(service).is_none() {
            self.uses.push(Use { service: service.to_owned(), user: None, database: None });
        }
    }

    pub fn mounts(&self, path: &str) -> bool {
        self.volumes.iter().any(|volume| volume.path == path)
            || self.files.iter().any(|file| file.text.name == path)
            || self.secrets.iter().any(|secret| secret.target == path)
            || self.tmpfs.iter().any(|(known, _)| known == path)
    }
}

/// The text in lower case, if it can be the host of a route.
pub fn host_name(text: &str) -> Option<String> {
    let host = text.trim_end_matches('.').to_ascii_lowercase();
    let mut labels = host.strip_prefix("*.").unwrap_or(&host).split('.');
    let is_name = labels.all(|label| muster_model::ids::Name::new(label).is_ok());
    (is_name && host.len() <= 253 && !host.rsplit('.').next()?.bytes().all(|byte| byte.is_ascii_digit()))
        .then_some(host)
}
