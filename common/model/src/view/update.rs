//! Pending updates, and the images that `muster patch` rebuilds.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{LogIndex, Name};
use crate::image::pin::Content;
use crate::image::query::Build;
use crate::packages::Packages;

/// A fix of this version of Muster that an existing service does not have yet.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct UpdateView {
    /// The service; absent for an update of the platform's tools.
    pub service: Option<Name>,
    /// The stable name of the fix.
    pub code: String,
    /// What the update changes.
    pub reason: String,
    /// What is at risk without the update.
    pub severity: Severity,
    /// The disruption that the update causes.
    pub cost: Cost,
    /// Whether the update cannot be undone. Such an update must be requested by name.
    pub irreversible: bool,
    /// The image of Muster that must be rebuilt for the update.
    pub rebuild: Option<String>,
}

impl UpdateView {
    /// `SERVICE/CODE`, by which it is taken.
    #[must_use]
    pub fn name(&self) -> String {
        self.service.as_ref().map_or_else(|| self.code.clone(), |service| format!("{service}/{}", self.code))
    }

    /// The command that takes only this update.
    #[must_use]
    pub fn command(&self) -> String {
        format!("muster update {}", self.name())
    }

    /// The cost, and whether it is final.
    #[must_use]
    pub fn terms(&self) -> String {
        format!("{}{}", self.cost.label(), if self.irreversible { ", irreversible" } else { "" })
    }
}

/// What is at risk without an update, the most serious first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Acknowledged writes or backups can be lost.
    DataLoss,
    /// There is a known vulnerability.
    Security,
    /// Any other defect or improvement.
    #[serde(other)]
    Normal,
}

impl Severity {
    /// Its name for people.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::DataLoss => "data loss",
            Self::Security => "security",
            Self::Normal => "normal",
        }
    }
}

/// The disruption that an update causes, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cost {
    /// The update restarts no container.
    Reload,
    /// Members restart one at a time, and a primary is switched over.
    RollingRestart,
    /// The service is unavailable during a restart.
    #[serde(other)]
    Outage,
}

impl Cost {
    /// Its name for people.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Reload => "reload",
            Self::RollingRestart => "rolling restart",
            Self::Outage => "outage",
        }
    }
}

/// The result of taking updates.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct TakenView {
    /// The log index of the change; 0 for a dry run.
    pub index: LogIndex,
    /// The services whose members are updated.
    pub affected: Vec<Name>,
    /// Muster's own images that the change brings into use.
    pub images: Vec<String>,
}

/// A service that runs one of Muster's own images.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct OwnImageView {
    /// The service, which can be a child service.
    pub service: Name,
    /// The kind of service, such as `postgres`.
    pub kind: Name,
    /// The name of the image.
    pub image: String,
    /// What rolling out another build does to the service.
    pub cost: Cost,
    /// The build that the service is pinned to.
    pub pinned: BuildView,
    /// The build that has the image's name on the hosts.
    pub latest: Option<BuildView>,
}

/// One build of an image.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct BuildView {
    /// The build's fingerprint or digest.
    pub content: Content,
    /// When and from what the image was built.
    pub build: Build,
    /// The image's Debian packages, if they were requested.
    pub packages: Packages,
}
