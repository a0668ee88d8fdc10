//! Reads the operator's YAML: strict, with line, column and a hint in every error. Independent of service kinds.

mod backup;
pub mod catalog;
mod check;
pub mod drills;
mod foreign;
pub mod generated;
mod host_mounts;
mod images;
mod library_errors;
mod limits;
mod notify;
mod parse;
mod phase;
mod places;
mod secrets;
mod spelling;
mod suggest;
mod tree;
mod variables;
mod yaml;

pub use foreign::{field_hint, foreign_file, meant_for};
pub use library_errors::plain;
pub use limits::{DIAGNOSTICS_MAX, SERVICES_MAX, SPEC_LEN_MAX};
pub use parse::{Parsed, parse, parse_document, parse_with_kinds};
pub use phase::Phase;
pub use places::Places;
pub use spelling::{SchemaOf, expand_port, schema_of, widen, widen_service};
pub use suggest::nearest;
pub use variables::unexpanded_variables;
