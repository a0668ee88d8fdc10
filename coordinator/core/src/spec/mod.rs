//! Reads a spec file: parsing, expansion of catalog services, validation and the JSON schema.

pub mod claims;
pub(crate) mod corrections;
pub(crate) mod drills;
pub(crate) mod engine_pins;
mod format_gate;
pub(crate) mod newer_settings;
pub(crate) mod phases;
pub mod schema;
mod schema_sharing;
pub mod spec_file;
pub mod validate;
pub(crate) mod wiring;
