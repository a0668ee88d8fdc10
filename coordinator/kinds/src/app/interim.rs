//! What an application's spec shows of how it logs in, and the interim logins of its members.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;

use super::settings::Settings;
use crate::kind::overlap::InterimLogin;

/// Whether the spec names one of these parts of the connection to `service`, as a reference or as a file.
fn names_part(settings: &Settings, service: &Name, parts: [&str; 2]) -> bool {
    let files = settings.files.iter().map(|file| &file.content);
    let mut texts = settings
        .env
        .values()
        .chain(&settings.command)
        .chain(settings.container.entrypoint.iter().flatten())
        .chain(files);
    let names =
        parts.map(|part| [format!("${{uses:{service}.{part}}}"), format!("/muster/{service}/{part}")]);
    texts.any(|text| names.as_flattened().iter().any(|name| text.contains(name)))
}

fn reads_user(settings: &Settings, service: &Name) -> bool {
    names_part(settings, service, ["user", "access-key"])
}

/// Whether an interim login at `service` helps the application. It does not if the user name is fixed, or if the additional
/// update would stop the only member.
#[must_use]
pub fn takes_interim_login(spec: &ServiceSpec, service: &Name) -> bool {
    let settings = Settings::of(spec);
    let has_fixed_user =
        names_part(settings, service, ["password", "secret-key"]) && !reads_user(settings, service);
    let is_exclusive =
        !settings.volumes.is_empty() || settings.ports.iter().any(|port| port.publish.is_some());
    let keeps_serving =
        settings.replicas > 1 || settings.host.per_host || !spec.routes.is_empty() && !is_exclusive;
    keeps_serving && !has_fixed_user
}

/// The interim logins of a member that is rendered with these versions.
#[must_use]
pub fn interim_logins(spec: &ServiceSpec, secret_versions: &BTreeMap<String, u64>) -> Vec<InterimLogin> {
    let login = |key: &String| InterimLogin::of(key, |service| reads_user(Settings::of(spec), service));
    secret_versions.keys().filter_map(login).collect()
}
