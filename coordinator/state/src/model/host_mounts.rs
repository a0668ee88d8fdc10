//! Resolves the host mounts that a stored service attaches against the platform's grants.

use muster_model::host_mount::{HostMount, HostSource};
use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};

/// The setting of a service, and the section of a spec.
pub const KEY: &str = "host_mounts";

/// The name and the container path of each mount that a service attaches.
pub fn attached(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &str)> {
    let entries = spec.settings.get(KEY).and_then(|list| list.as_array()).into_iter().flatten();
    entries.filter_map(|entry| Some((entry["name"].as_str()?, entry["path"].as_str()?)))
}

/// What a name stands for; `None` if it is neither built in nor granted.
#[must_use]
pub fn source(platform: &PlatformSpec, name: &str) -> Option<HostSource> {
    let granted = || platform.host_mounts.get(&Name::new(name).ok()?).cloned().map(HostSource::Path);
    HostSource::built_in(name).or_else(granted)
}

/// The mounts of a service. An earlier revision loses those whose grant has been removed.
#[must_use]
pub fn resolve(platform: &PlatformSpec, spec: &ServiceSpec) -> Vec<HostMount> {
    let mount =
        |(name, path): (&str, &str)| Some(HostMount { source: source(platform, name)?, path: path.into() });
    attached(spec).filter_map(mount).collect()
}

/// The grants, as the end of an audit entry. Empty without any, so that the entries of 0.1 keep their hashes.
#[must_use]
pub fn audited(platform: &PlatformSpec) -> String {
    let grants: Vec<String> =
        platform.host_mounts.iter().map(|(name, path)| format!("{name}={path}")).collect();
    if grants.is_empty() { String::new() } else { format!(", granting host mounts {}", grants.join(" ")) }
}
