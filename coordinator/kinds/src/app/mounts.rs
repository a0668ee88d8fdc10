//! What the containers of an app or a catalog program mount.

use muster_model::spec::ServiceSpec;
use muster_state::model::{host_mounts, program};

use super::settings::{AppVolume, Settings};

/// The agent mounts these in a container with a read-only root file system.
const DEFAULT_TMPFS: [&str; 2] = ["/tmp", "/run"];

fn settings(spec: &ServiceSpec) -> Option<&Settings> {
    matches!(spec.kind.as_str(), "app" | program::KIND).then(|| Settings::of(spec))
}

/// Its own and its shared volumes; `None` for other kinds.
#[must_use]
pub fn volumes(spec: &ServiceSpec) -> Option<&[AppVolume]> {
    settings(spec).map(|settings| settings.volumes.as_slice())
}

/// The directories with a volume, a tmpfs or a host mount; `None` for other kinds.
#[must_use]
pub fn mounted_paths(spec: &ServiceSpec) -> Option<Vec<String>> {
    let Settings { volumes, container, .. } = settings(spec)?;
    let mut paths: Vec<String> = volumes.iter().map(|volume| volume.path.clone()).collect();
    paths.extend(container.tmpfs.iter().map(|tmpfs| tmpfs.path.clone()));
    paths.extend(host_mounts::attached(spec).map(|(_, path)| path.to_owned()));
    paths.extend(DEFAULT_TMPFS.into_iter().filter(|_| !container.writable_root).map(str::to_owned));
    Some(paths)
}
