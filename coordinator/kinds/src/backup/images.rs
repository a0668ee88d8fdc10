//! The generation of the backup images. A platform keeps those of Muster 0.2 until `apply --upgrade-backups`, so that
//! upgrading Muster restarts no container. The image of `muster-backup` in the stored spec decides for all of them.

use muster_model::spec::{BACKUP_SERVICE, PlatformSpec, ServiceSpec};
use muster_state::model::backup::Method;

use super::is_backup;
use super::settings::Settings;
use crate::kind::Child;
use crate::kind::parts::known_name;

/// The image with the backup tools and no engine.
pub const CURRENT: &str = "muster/backup:2";
/// The same in Muster 0.2, whose stored specs name none.
pub const PREVIOUS: &str = "muster/backup:1";

/// Whether a platform has the backup images of Muster 0.2.
#[must_use]
pub fn are_outdated(platform: &PlatformSpec) -> bool {
    let service = platform.services.get(&known_name(BACKUP_SERVICE));
    service.is_some_and(|spec| is_backup(spec) && Settings::of(spec).image == PREVIOUS)
}

/// A child of `owner`; if it is a backup container, with the image of the platform's generation.
#[must_use]
pub fn of_platform(platform: &PlatformSpec, owner: &ServiceSpec, mut child: Child) -> Child {
    if !is_backup(&child.spec) || !are_outdated(platform) {
        return child;
    }
    let settings = Settings::of(&child.spec);
    let overrides = settings.subject.as_ref().unwrap_or(owner).backup_overrides();
    let image = match settings.method {
        _ if overrides.is_some_and(|own| own.image.is_some()) => return child,
        Some(Method::S3) => PREVIOUS.to_owned(),
        _ => settings.image.replacen(":2", ":1", 1),
    };
    child.spec.settings.insert("image".to_owned(), image.into());
    child
}
