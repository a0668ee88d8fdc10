//! The generation of the backup images. A platform keeps its generation until `muster update`, so that upgrading
//! Muster restarts no container. The image of `muster-backup` in the stored spec decides for all of them.

use muster_model::spec::{BACKUP_SERVICE, PlatformSpec, ServiceSpec};
use muster_state::model::backup::Method;

use super::is_backup;
use super::settings::{Role, Settings};
use crate::kind::Child;
use crate::kind::parts::known_name;

/// The number that the tags of the backup images begin with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Generation {
    /// Muster 0.2, whose stored specs name no image.
    First = 1,
    /// Muster 0.3.
    Second = 2,
    /// Archives and restores the tails of PostgreSQL's WAL (ADR 55). Only in state format 5.
    Current = 3,
}

impl Generation {
    /// Absent if the platform has no backups.
    #[must_use]
    pub fn of(platform: &PlatformSpec) -> Option<Self> {
        Self::of_service(platform.services.get(&known_name(BACKUP_SERVICE))?)
    }

    /// That of a revision of `muster-backup`; absent for a service of another kind.
    #[must_use]
    pub fn of_service(spec: &ServiceSpec) -> Option<Self> {
        let service = is_backup(spec).then_some(spec)?;
        let former =
            [Self::First, Self::Second].into_iter().find(|it| it.image() == Settings::of(service).image);
        Some(former.unwrap_or(Self::Current))
    }

    /// The image with the backup tools and no engine.
    #[must_use]
    pub const fn image(self) -> &'static str {
        match self {
            Self::First => "muster/backup:1",
            Self::Second => "muster/backup:2",
            Self::Current => "muster/backup:3",
        }
    }
}

/// A child of `owner`; if it is a backup container, with the image and the features of the platform's generation.
#[must_use]
pub fn of_platform(platform: &PlatformSpec, owner: &ServiceSpec, mut child: Child) -> Child {
    let Some(generation) = Generation::of(platform).filter(|_| is_backup(&child.spec)) else { return child };
    let settings = Settings::of(&child.spec);
    if generation == Generation::Current {
        // A host can have built an earlier tag from this recipe, while another one has an image that ignores tails.
        if (settings.role, settings.method) == (Role::Backup, Some(Method::Postgres)) {
            child.spec.settings.insert("tails".to_owned(), true.into());
        }
        return child;
    }
    let overrides = settings.subject.as_ref().unwrap_or(owner).backup_overrides();
    let image = match settings.method {
        _ if overrides.is_some_and(|own| own.image.is_some()) => return child,
        Some(Method::S3) if generation == Generation::First => generation.image().to_owned(),
        _ => settings.image.replacen(":3", &format!(":{}", generation as u8), 1),
    };
    child.spec.settings.insert("image".to_owned(), image.into());
    child
}
