//! How a member reaches the services that it uses: one name and the standard port for each.

use serde::{Deserialize, Serialize};

use super::FileSpec;

/// A member's links. They are not part of its rendering, so they never re-create its container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Links {
    /// Files that are added to the rendered ones, or replace those of the same path.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<FileSpec>,
}

impl Links {
    /// Whether the member uses nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
