//! Turns a Compose project into a commented spec, and a report of what was not carried over. Needs no platform.
//!
//! ```text
//!  files ──▶ compose ──▶ convert ──▶ print ──▶ spec
//!               └───────────┴──▶ report ──┘
//! ```

mod compose;
mod convert;
mod marks;
mod model;
mod print;
mod report;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;

use muster_model::ids::Name;

pub use model::{Secret, SecretSource};
pub use print::yaml_of;
pub use report::{Error, Level, Note};

/// What to import, and how.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Compose files or their directories, in the order of merging.
    pub files: Vec<PathBuf>,
    /// Files that replace `.env`.
    pub env_files: Vec<PathBuf>,
    /// The environment of the process.
    pub environment: BTreeMap<String, String>,
    /// Compose profiles to enable.
    pub profiles: Vec<String>,
    /// The platform's name; the project's if absent.
    pub platform: Option<Name>,
    /// The platform's settings as top-level YAML, if they are known.
    pub platform_settings: String,
    /// Services to put behind the gateway.
    pub hosts: Vec<HostOption>,
    /// The contact address for ACME.
    pub acme_email: Option<String>,
    /// The directory URL of the ACME server.
    pub acme_directory: Option<String>,
    /// Databases, the gateway and volumes survive the loss of a host.
    pub ha: bool,
    /// Memory limits.
    pub memory: Vec<MemoryOption>,
    /// Database and proxy containers that stay applications.
    pub keep: Vec<String>,
    /// Replace the project's own passwords and keys by generated ones.
    pub generate_secrets: bool,
    /// The caller stores the values of the external secrets.
    pub stores_secrets: bool,
}

/// `[SERVICE[:PORT]=]NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostOption {
    /// The Compose service.
    pub service: Option<String>,
    /// Its port.
    pub port: Option<u16>,
    /// The public host name.
    pub name: String,
}

impl FromStr for HostOption {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (target, name) = text.split_once('=').map_or((None, text), |(target, name)| (Some(target), name));
        let (service, port) = match target.and_then(|target| target.split_once(':')) {
            Some((service, port)) => {
                let port = port.parse().ok().filter(|port| *port > 0).ok_or("the port must be 1 to 65535")?;
                (Some(service), Some(port))
            }
            None => (target, None),
        };
        let name = model::host_name(name)
            .ok_or("expected a host name such as shop.example.com, without scheme or port")?;
        Ok(Self { service: service.map(str::to_owned), port, name })
    }
}

/// `[SERVICE=]SIZE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemoryOption {
    /// The Compose service; every app without a limit if absent.
    pub service: Option<String>,
    /// The limit.
    pub bytes: u64,
}

impl FromStr for MemoryOption {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (service, size) = text.split_once('=').map_or((None, text), |(name, size)| (Some(name), size));
        let bytes = compose::syntax::size(size).filter(|bytes| (16 << 20..=1 << 40).contains(bytes));
        Ok(Self {
            service: service.map(str::to_owned),
            bytes: bytes.ok_or("expected a size from 16MiB to 1024GiB, such as 2GiB")?,
        })
    }
}

/// Whether the gateway accepts this as its ACME contact.
#[must_use]
pub fn is_email(text: &str) -> bool {
    let is_plain = |part: &str| {
        !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || "._+-".contains(c))
    };
    text.len() <= 254 && text.split_once('@').is_some_and(|(user, domain)| is_plain(user) && is_plain(domain))
}

/// The result of an import.
#[derive(Debug)]
pub struct Imported {
    /// The platform's name in the spec.
    pub platform: String,
    /// The spec, with the notes as comments.
    pub spec: String,
    /// The services of the spec, with their kinds.
    pub services: BTreeMap<String, &'static str>,
    /// The secrets that the spec declares.
    pub secrets: Vec<Secret>,
    /// The report, most urgent first.
    pub notes: Vec<Note>,
}

/// Imports a Compose project.
///
/// # Errors
/// A file cannot be read or is not valid, a limit is exceeded, or an option does not fit the project.
pub fn import(options: &Options) -> Result<Imported, Error> {
    let mut report = report::Report::default();
    let project = compose::load(options, &mut report)?;
    let mut platform = convert::convert(&project, options, &mut report);
    if let Some(error) = report.error {
        return Err(error);
    }
    let notes: Vec<Note> = report.notes.into_iter().collect();
    let spec = print::spec(&platform, &project.files, &options.platform_settings, &notes);
    if spec.len() > muster_spec::SPEC_LEN_MAX {
        let message = format!("the spec would be larger than {} KiB", muster_spec::SPEC_LEN_MAX / 1024);
        return Err(project
            .root
            .origin
            .error(message, "import fewer services, or move large values into images"));
    }
    let databases = platform.databases.iter().map(|database| (database.name.clone(), database.engine.kind()));
    let apps = platform.apps.iter().map(|app| (app.name.clone(), "app"));
    let gateway = platform.gateway.iter().map(|gateway| (gateway.name.clone(), "gateway"));
    let services = databases.chain(apps).chain(gateway).collect();
    Ok(Imported {
        services,
        secrets: std::mem::take(&mut platform.secrets),
        platform: platform.name,
        spec,
        notes,
    })
}
