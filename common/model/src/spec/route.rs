//! Routes from the gateway to a service.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The requests that the gateway sends to one port of a service.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RouteSpec {
    /// The public host name.
    pub host: String,
}
