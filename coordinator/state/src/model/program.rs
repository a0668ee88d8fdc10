//! The stored form of a catalog service.
//!
//! Its kind is [`KIND`], its settings are those of an application as its manifest produced them, and the setting [`KEY`]
//! holds everything else that its members are rendered from. So a revision does not depend on the built-in manifests.

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;
use muster_spec::catalog::Secret;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The stored kind. Operators write and see the manifest's name instead.
pub const KIND: &str = "catalog";
/// The setting that holds a [`Program`].
pub const KEY: &str = "program";

/// A service's manifest, and the values of its templates.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Program {
    /// The service's own name.
    pub service: Name,
    /// The manifest's name.
    pub name: Name,
    /// The manifest's version.
    pub version: u32,
    /// Identifies the manifest's text.
    pub digest: String,
    /// The manifest's entry in the spec's `catalog`; absent for a built-in one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// The manifest and its files: JSON, compressed with zlib, in Base64.
    pub manifest: String,
    /// The service's fields as the operator wrote them, without `kind`.
    pub written: Map<String, Value>,
    /// What the members' templates read of the rest of the platform.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub wiring: Map<String, Value>,
    /// The manifest's generated secrets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<Secret>,
    /// The services for which it keeps an OpenID Connect client secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<Name>,
    /// The declared secrets that its settings name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub declared: Vec<Name>,
    /// Only `setup` reads those, so a new value re-creates no member.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub declared_for_setup: bool,
    /// The manifest's warnings about the settings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Whether the manifest has `setup`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub setup: bool,
}

impl Program {
    /// Identifies the manifest for operators.
    #[must_use]
    pub fn label(&self) -> String {
        let name = self.origin.as_deref().unwrap_or(self.name.as_str());
        format!("{name} version {} ({})", self.version, short(&self.digest))
    }
}

/// The part of a digest that is shown.
#[must_use]
pub fn short(digest: &str) -> &str {
    digest.get(..8).unwrap_or(digest)
}

/// Whether a service is run from a manifest.
#[must_use]
pub fn is_catalog(spec: &ServiceSpec) -> bool {
    spec.kind.as_str() == KIND
}

/// The program of a catalog service.
#[must_use]
pub fn of(spec: &ServiceSpec) -> Option<&Program> {
    let stored = spec.settings.get(KEY).filter(|_| is_catalog(spec))?;
    spec.settings.parsed(|| Program::deserialize(stored).ok()).as_ref()
}

/// The kind as operators write it: the manifest's name for a catalog service.
#[must_use]
pub fn kind_name(spec: &ServiceSpec) -> Name {
    of(spec).map_or(&spec.kind, |program| &program.name).clone()
}

/// The fields of a service as operators write them.
#[must_use]
pub fn written(spec: &ServiceSpec) -> Map<String, Value> {
    let mut fields = match of(spec) {
        Some(program) => program.written.clone(),
        None => {
            serde_json::to_value(spec).ok().and_then(|value| Map::deserialize(value).ok()).unwrap_or_default()
        }
    };
    fields.insert("kind".to_owned(), kind_name(spec).as_str().into());
    fields
}
