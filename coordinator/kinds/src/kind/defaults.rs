//! The `defaults` setting: which generation of Muster's engine configuration a service is rendered with.
//!
//! A service keeps its generation until its owner changes it, so that upgrading Muster changes no rendering.

use serde_json::{Map, Value};

use super::settings::Fields;

/// The name of the setting.
pub const KEY: &str = "defaults";

/// A generation of the engine configuration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defaults {
    /// That of Muster 0.1, and of every stored spec without the setting.
    #[default]
    V1,
    /// That of Muster 0.2.
    V2,
}

impl Defaults {
    /// The generation of new services.
    pub const NEWEST: Self = Self::V2;

    /// Reads the setting.
    pub fn read(fields: &mut Fields<'_>) -> Self {
        match fields.number(KEY, 1, Self::NEWEST.number()) {
            Some(2) => Self::V2,
            _ => Self::V1,
        }
    }

    /// Its value in a spec.
    #[must_use]
    pub const fn number(self) -> u64 {
        match self {
            Self::V1 => 1,
            Self::V2 => 2,
        }
    }

    /// Whether the proxies' connection limit follows the servers'.
    #[must_use]
    pub fn sizes_proxies(self) -> bool {
        self > Self::V1
    }

    /// Passes the generation on to a child service. The first one is not written, as in 0.1.
    pub fn pass_to(self, child: &mut Map<String, Value>) {
        if self > Self::V1 {
            child.insert(KEY.to_owned(), self.number().into());
        }
    }
}
