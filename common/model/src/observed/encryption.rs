//! Whether a host encrypts the data of its members at rest.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The encryption of the devices below a host's data directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Encryption {
    /// Every path from the file system to a disk passes through dm-crypt.
    Encrypted,
    /// At least one path from the file system to a disk bypasses dm-crypt.
    NotEncrypted,
    /// The agent cannot tell, or is too old to report it.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Encryption {
    /// Whether nothing is known.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown)
    }
}

impl fmt::Display for Encryption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Encrypted => "yes",
            Self::NotEncrypted => "no",
            Self::Unknown => "unknown",
        })
    }
}
