//! The error of a step.

use muster_model::observed::Refusal;

use crate::container::runtime::EngineError;

/// Why a step did not complete.
pub(super) enum StepError {
    Engine(EngineError),
    Refused(Refusal),
    /// The member has left the plan.
    Outdated,
}

impl From<EngineError> for StepError {
    fn from(error: EngineError) -> Self {
        Self::Engine(error)
    }
}
