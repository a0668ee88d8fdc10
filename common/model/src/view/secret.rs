//! What operators are shown of declared secrets.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Name;

/// Code of the health reason of a service that waits for an external secret. Its data `secret` is the name.
pub const SECRET_NOT_SET: &str = "secret-not-set";

/// What the spec says about a secret of applications and routes.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Declaration {
    /// Where the secret's value comes from.
    pub source: SecretSource,
    /// The services that use the secret.
    pub used_by: Vec<Name>,
}

/// Where a secret's value comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SecretSource {
    /// Muster generates the value.
    Generated,
    /// The operator sets the value.
    External,
    /// The secret has a value, but the spec does not declare it.
    Undeclared,
}
