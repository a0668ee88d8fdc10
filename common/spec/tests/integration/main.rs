//! Integration tests of the spec parser.

mod properties;
mod yaml;
