//! The result of `muster doctor`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One reason why the platform is not ready for production.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct FindingView {
    /// The stable name of the check.
    pub code: String,
    /// The service, host, receiver or platform that the finding concerns.
    pub about: String,
    /// The description of the finding.
    pub text: String,
    /// How to resolve the finding.
    pub fix: String,
}
