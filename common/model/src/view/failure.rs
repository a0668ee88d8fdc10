//! The failure of a member as a part of an operation, and the removal of log lines from views.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{OperationView, PlatformView};
use crate::ids::Slot;
use crate::observed::Failure;

/// The member that an operation stopped at.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct MemberFailure {
    /// The slot of the failed member.
    pub slot: Slot,
    /// How it failed.
    #[serde(flatten)]
    pub failure: Failure,
}

impl OperationView {
    /// Removes the log lines, for a caller that may not read logs.
    pub fn withhold_logs(&mut self) {
        self.failure.iter_mut().for_each(|member| member.failure.log.clear());
    }
}

impl PlatformView {
    /// Removes all log lines, for a caller that may not read logs.
    pub fn withhold_logs(&mut self) {
        let members = self.services.iter_mut().flat_map(|service| &mut service.members);
        members.filter_map(|member| member.failure.as_mut()).for_each(|failure| failure.log.clear());
        self.operations.iter_mut().for_each(OperationView::withhold_logs);
    }
}
