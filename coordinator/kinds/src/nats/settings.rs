//! Parses and validates the settings of a `nats` service.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec, Size};

use crate::kind::metrics::{self, Metrics};
use crate::kind::settings::Fields;
use crate::kind::{Problem, claims, parts, publish};

const IMAGE: &str = "muster/nats:2.9";
/// The default image of the exporters.
const EXPORTER: &str = "muster/nats-exporter:0.20.2";
const USERS_MAX: usize = 50;
const STORAGE: Size = Size(1 << 30);

pub struct Settings {
    /// The number of servers, which must be odd.
    pub members: u32,
    /// Network of clients and servers.
    pub network: Name,
    pub image: String,
    /// The disk space for streams on each member, in bytes.
    pub storage: u64,
    /// Exporters beside the members.
    pub metrics: Option<Metrics>,
    /// Users, at least one.
    pub users: Vec<String>,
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

    /// Reads every setting. The JSON schema is derived from these calls.
    pub fn from_fields(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Self {
        let members = fields.number("members", 1, 5).unwrap_or(3) as u32;
        if members.is_multiple_of(2) {
            fields.problem("members", "the number of members must be odd", "use 1, 3 or 5");
        }
        let network = parts::network(fields, "dbnet", platform);
        let image = parts::image(fields, "image", IMAGE);
        let storage: Size = fields.get("storage", "use a size such as 2GiB").unwrap_or(STORAGE);
        if storage.0 < parts::MIB {
            fields.problem("storage", "too small to hold a stream", "use at least 1MiB");
        }
        let metrics = metrics::settings(fields, platform, EXPORTER);
        publish::unsupported(fields, "a nats service offers no TLS");
        let users = read_users(fields);
        Self { members, network, image, storage: storage.0, metrics, users }
    }
}

fn read_users(fields: &mut Fields<'_>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut users = fields.list("users", USERS_MAX, "use a list of `- name: NAME`", |user| {
        let name: Name = user.required("name", "specify the user name")?;
        if name.as_str() == "system" {
            user.problem("name", "`system` is reserved for Muster", "choose another name");
        } else if !seen.insert(name.clone()) {
            user.problem("name", format!("`{name}` is listed twice"), "remove one of them");
        }
        Some(name.to_string())
    });
    if users.is_empty() {
        users.push("app".to_owned());
    }
    // There are no databases, so a claim creates only the user.
    claims::read(fields, USERS_MAX, |entry, claim| {
        if let Err(error) = Name::new(claim.user.as_str()) {
            entry.problem("user", error.to_string(), "use a-z, 0-9 and `-`");
        } else if claim.user == "system" {
            entry.problem("user", "`system` is reserved for Muster", "choose another name");
        }
        if !users.contains(&claim.user) {
            users.push(claim.user);
        }
    });
    users
}
