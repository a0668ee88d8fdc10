//! The settings of an `app`: reading, judging, defaults. What a container must not have is refused here with a remedy.

pub mod command;
pub mod env;
mod lifecycle;
mod mounts;
mod network;
mod uses;

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::Name;
use muster_model::plan::{PortSpec, StopSpec};
use muster_model::spec::{PlatformSpec, ServiceSpec};

use self::command::{ARGV_HELP, judge_argv};
use self::env::read_env;
use self::lifecycle::{read_probe, read_stop};
use self::mounts::{read_files, read_volumes};
use self::network::{read_networks, read_ports};
use self::uses::read_uses;
use crate::kind::settings::Fields;
use crate::kind::{Problem, parts};

const REPLICAS_MAX: u64 = 100;
const LIST_MAX: usize = 64;
const ARGUMENTS_MAX: usize = 256;
const ENV_MAX: usize = 256;
const CONTENT_LEN_MAX: usize = 256 * 1024;
const DEFAULT_NETWORK: &str = "proxy";
const DEFAULT_USER: u64 = 10_001;

/// A file of the application.
#[derive(Debug, Clone)]
pub struct AppFile {
    pub path: String,
    pub content: String,
    pub mode: u32,
}

/// A data directory.
#[derive(Debug, Clone)]
pub struct AppVolume {
    pub name: Name,
    pub path: String,
}

/// How its readiness is asked for.
#[derive(Debug, Clone)]
pub enum AppProbe {
    Http { port: u16, path: String },
    Tcp { port: u16 },
    Exec { argv: Vec<String> },
}

/// A service that it connects to, as a user of it.
#[derive(Debug, Clone)]
pub struct Use {
    pub service: Name,
    pub user: Option<String>,
}

/// The settings.
#[derive(Debug, Clone)]
pub struct Settings {
    pub image: String,
    pub command: Vec<String>,
    pub env: BTreeMap<String, String>,
    pub files: Vec<AppFile>,
    pub ports: Vec<PortSpec>,
    pub networks: Vec<Name>,
    pub volumes: Vec<AppVolume>,
    pub replicas: u32,
    pub user: u32,
    pub probe: Option<(AppProbe, u64, u64)>,
    pub uses: Vec<Use>,
    pub stop: StopSpec,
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

    /// Asks for every setting that there is.
    pub fn from_fields(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Self {
        let image = read_image(fields);
        let command: Vec<String> = fields.get("command", ARGV_HELP).unwrap_or_default();
        judge_argv(fields, "command", &command);
        let env = read_env(fields);
        let networks = read_networks(fields, platform);
        let mut paths = BTreeSet::new();
        Self {
            image,
            command,
            env,
            files: read_files(fields, &mut paths),
            volumes: read_volumes(fields, &mut paths),
            ports: read_ports(fields),
            replicas: fields.number("replicas", 1, REPLICAS_MAX).unwrap_or(1) as u32,
            user: fields.number("user", 1, 65_535).unwrap_or(DEFAULT_USER) as u32,
            probe: read_probe(fields),
            uses: read_uses(fields, platform, &networks),
            stop: read_stop(fields),
            networks,
        }
    }
}

pub fn read_image(fields: &mut Fields<'_>) -> String {
    let help = "write name:tag of an image in a registry or on a host";
    let image: String = fields.required("image", help).unwrap_or_default();
    if fields.has("image") && !parts::image_is_good(&image) {
        fields.problem("image", "invalid image name", help);
    }
    image
}
