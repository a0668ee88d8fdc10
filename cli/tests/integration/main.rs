//! Integration tests of the CLI.

mod check;
mod control;
mod import;
