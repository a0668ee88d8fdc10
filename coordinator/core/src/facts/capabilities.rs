//! Which fields of a capability a service sets.

use muster_model::capabilities::{Capability, SERVICE};
use muster_model::spec::ServiceSpec;
use serde_json::{Value, json};

use crate::model::program;

/// The paths and values of those fields. A catalog service has the settings of its program, and those of an app.
#[must_use]
pub fn fields_of(row: &Capability, service: &ServiceSpec) -> Vec<(String, Value)> {
    let (stored, program) = (json!(service), program::of(service));
    let written = program.map(|program| (program.name.as_str(), json!(program.written)));
    let kind = if program.is_some() { "app" } else { service.kind.as_str() };
    let scopes = [(SERVICE, &stored), (kind, &stored)].into_iter();
    let scopes = scopes.chain(written.iter().map(|(name, fields)| (*name, fields)));
    let found = scopes.flat_map(|(scope, fields)| row.find(scope, fields));
    found.map(|(path, value)| (path, value.clone())).collect()
}
