//! The result of `muster doctor`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One reason why the platform is not ready for production.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct FindingView {
    /// The stable name of the check.
    pub code: String,
    /// The service, host, receiver or platform.
    pub about: String,
    /// What was found.
    pub text: String,
    /// What to do about it.
    pub fix: String,
}
