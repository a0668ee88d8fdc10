//! The service `muster-backup`, which saves the platform's state and reads the repository for commands.

use muster_model::plan::{Limits, Rendered};
use muster_model::spec::{BACKUP_PASSPHRASE, PlaceSpec, ResourceSpec, ServiceSpec, UpdateSpec};
use muster_state::model::backup::{KIND, key_secret};

use super::declared;
use super::render::secret_file;
use crate::kind::{RenderContext, parts};

pub const LIMITS: Limits =
    Limits { memory_bytes: 512 * parts::MIB, cpu_millis: 0, pids: 256, shm_bytes: 16 * parts::MIB };

/// The spec of `muster-backup`.
pub fn spec() -> ServiceSpec {
    ServiceSpec {
        kind: parts::known_name(KIND),
        place: PlaceSpec::default(),
        survive: None,
        resources: ResourceSpec::default(),
        update: UpdateSpec::default(),
        replace_after: None,
        auto_repair: None,
        renamed_from: None,
        corrections: Default::default(),
        routes: Vec::new(),
        backup: None,
        settings: Default::default(),
    }
}

/// Adds the passphrase and the key of every service that was ever backed up.
pub fn adjust(context: &RenderContext<'_>, rendered: &mut Rendered) {
    rendered.files.push(secret_file("/muster/secrets/passphrase", &declared(BACKUP_PASSPHRASE)));
    for service in context.backup_keys {
        rendered.files.push(secret_file(&format!("/muster/keys/{service}"), &key_secret(service)));
    }
}
