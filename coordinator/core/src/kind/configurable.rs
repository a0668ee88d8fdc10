//! The settings of kinds that operators write in a spec.

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;
use serde_json::Value;

use muster_model::reason::Reason;

/// A mistake in a service's settings: path below the service (`members`, `ports.0.port`), what is wrong, what to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Path below `services.<name>`.
    pub path: String,
    /// What is wrong.
    pub message: String,
    /// What to write instead.
    pub help: String,
}

impl Problem {
    /// At this path below the service.
    pub fn new(path: &str, message: impl Into<String>, help: impl Into<String>) -> Self {
        Self { path: path.to_owned(), message: message.into(), help: help.into() }
    }
}

/// A kind that a spec file may name. The others exist only as child services.
pub trait Configurable: Sync {
    /// The JSON schema of its settings.
    fn schema(&self) -> Value;

    /// Whether a service with members may become what is written now; otherwise why not, and what to do instead.
    fn may_become(
        &self,
        _name: &Name,
        _present: &ServiceSpec,
        _written: &ServiceSpec,
    ) -> Result<(), Problem> {
        Ok(())
    }

    /// The setting that says how many members there are, and its value for `count` of them; judged like any other
    /// change of the spec.
    ///
    /// # Errors
    /// Why this service cannot be scaled by members.
    fn scaled(&self, spec: &ServiceSpec, count: u32) -> Result<(&'static str, Value), Reason>;

    /// What an operator should know before it is applied, in sentences.
    fn remarks(&self, _name: &Name, _spec: &ServiceSpec) -> Vec<String> {
        Vec::new()
    }

    /// What clients see of this change beyond what every change does, in sentences.
    fn costs(&self, _name: &Name, _present: &ServiceSpec, _written: &ServiceSpec) -> Vec<String> {
        Vec::new()
    }
}
