//! Secrets that a spec declares.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Name;

/// Prefix of the stored names of declared secrets. No service name starts with an underscore.
pub const DECLARED_SECRET_PREFIX: &str = "_secret/";

/// The name under which a declared secret is stored, and by which a rendered file refers to it.
#[must_use]
pub fn declared_secret(name: &Name) -> String {
    format!("{DECLARED_SECRET_PREFIX}{name}")
}

/// Where a secret's value comes from.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SecretSpec {
    /// Muster generates this many random bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generate: Option<u32>,
    /// The operator supplies the value with `muster secret set`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub external: bool,
}
