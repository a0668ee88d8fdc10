//! The preview of `muster service upgrade`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Name;

/// A major upgrade that can start.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct MajorUpgradeView {
    /// The name of the service to upgrade.
    pub service: Name,
    /// The display name of the engine.
    pub engine: String,
    /// The engine's version before the upgrade.
    pub from: String,
    /// The engine's version after the upgrade.
    pub to: String,
    /// Whether the new version is a preview, whose packages get no timely security updates.
    pub preview: bool,
    /// Whether members are upgraded one at a time, with no data kept for a rollback.
    pub rolling: bool,
    /// The interruption to expect, and what that is based on.
    pub pause: String,
    /// The images that the upgrade needs.
    pub images: Vec<String>,
    /// What the upgrade does not carry over.
    #[serde(default)]
    pub warnings: Vec<String>,
}
