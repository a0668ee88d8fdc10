//! The preview of `muster service upgrade`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Name;

/// A major upgrade that can start.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct MajorUpgradeView {
    /// The service.
    pub service: Name,
    /// The engine's name, for people.
    pub engine: String,
    /// The present version.
    pub from: String,
    /// The new version.
    pub to: String,
    /// The new version's packages get no timely security updates.
    pub preview: bool,
    /// Members are updated one at a time, and no data is kept for a way back.
    pub rolling: bool,
    /// The interruption to expect, and what that is based on.
    pub pause: String,
    /// The images that it needs.
    pub images: Vec<String>,
    /// What it does not carry over.
    #[serde(default)]
    pub warnings: Vec<String>,
}
