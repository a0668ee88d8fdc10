//! Reads the operator's YAML: strict, with line, column and a hint in every error. Independent of service kinds.

mod check;
mod images;
mod library_errors;
mod limits;
mod parse;
mod suggest;
mod tree;

pub use library_errors::plain;
pub use limits::{MISTAKES_MAX, SERVICES_MAX, SPEC_LEN_MAX};
pub use parse::{Parsed, parse, parse_document};
pub use suggest::nearest;
pub use tree::Places;
