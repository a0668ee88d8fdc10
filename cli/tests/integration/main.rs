//! Integration tests of the CLI.

mod control;
mod import;
