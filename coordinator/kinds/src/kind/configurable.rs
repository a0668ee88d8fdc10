//! The settings of kinds that operators write in a spec.

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;
use serde_json::Value;

use muster_model::reason::Reason;

use super::engine_version::Versions;

/// An error in a service's settings, with its path (`members`, `ports.0.port`) and a hint.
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
    /// `path` is relative to the service.
    pub fn new(path: &str, message: impl Into<String>, help: impl Into<String>) -> Self {
        Self { path: path.to_owned(), message: message.into(), help: help.into() }
    }
}

/// A kind that a spec file may name. The others exist only as child services.
pub trait Configurable: Sync {
    /// The JSON schema of its settings.
    fn schema(&self) -> Value;

    /// Adds omitted settings whose default depends on `present`, the stored spec of the service.
    fn complete(&self, _spec: &mut ServiceSpec, _present: Option<&ServiceSpec>) {}

    /// Expands the abbreviations that only this kind knows, before the spec is validated and stored.
    fn canonicalize(&self, _spec: &mut ServiceSpec) {}

    /// The engine versions that its `version` setting selects from; absent if it has no such setting.
    fn versions(&self, _spec: &ServiceSpec) -> Option<&'static Versions> {
        None
    }

    /// The `image` to store for a new service, if a stored spec without that setting means an older one.
    fn newest_image(&self) -> Option<&'static str> {
        None
    }

    /// What a major upgrade does not carry over, in one sentence each.
    fn upgrade_warnings(&self, _spec: &ServiceSpec) -> Vec<String> {
        Vec::new()
    }

    /// What `defaults: 2` changes for this service, one short line each; absent if the kind has no `defaults` setting.
    fn newer_defaults(&self, _spec: &ServiceSpec) -> Option<Vec<&'static str>> {
        None
    }

    /// Whether a service that has members may change from the `present` spec to the `written` one.
    fn may_become(
        &self,
        _name: &Name,
        _present: &ServiceSpec,
        _written: &ServiceSpec,
    ) -> Result<(), Problem> {
        Ok(())
    }

    /// The setting that holds the member count, and its value for `count` members. The result is validated like any
    /// other spec change.
    ///
    /// # Errors
    /// The service cannot be scaled by member count.
    fn scaled(&self, spec: &ServiceSpec, count: u32) -> Result<(&'static str, Value), Reason>;

    /// Probable mistakes in a valid spec, which `muster plan` lists as warnings.
    fn warnings(&self, _spec: &ServiceSpec) -> Vec<String> {
        Vec::new()
    }

    /// The name of a program that this spec selects and that has never been run with Muster. It is shown as a preview.
    fn untested_program(&self, _spec: &ServiceSpec) -> Option<String> {
        None
    }

    /// Lines that `muster plan` adds to the impact of losing a host.
    fn remarks(&self, _name: &Name, _spec: &ServiceSpec) -> Vec<String> {
        Vec::new()
    }

    /// The settings that relax the hardened container, one line each.
    fn relaxations(&self, _spec: &ServiceSpec) -> Vec<String> {
        Vec::new()
    }

    /// The ports that it publishes beyond the host's loopback interface, one line each.
    fn published_ports(&self, _spec: &ServiceSpec) -> Vec<String> {
        Vec::new()
    }

    /// Settings that appear to contain a password, as path and value. `muster plan` warns of them and hides the values.
    fn literal_secrets(&self, _spec: &ServiceSpec) -> Vec<(String, String)> {
        Vec::new()
    }

    /// The services without which its members cannot be rendered, and which therefore cannot be removed.
    fn requires(&self, _spec: &ServiceSpec) -> Vec<Name> {
        Vec::new()
    }

    /// The impact of this change on clients, beyond that of any rolling update.
    fn costs(&self, _name: &Name, _present: &ServiceSpec, _written: &ServiceSpec) -> Vec<String> {
        Vec::new()
    }
}
