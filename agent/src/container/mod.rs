//! Containers: how a member's plan becomes one, and the interface to Docker.

pub mod activity;
pub(crate) mod dns;
pub mod footprint;
pub mod freezer;
pub mod hints;
pub mod host_mounts;
#[cfg(test)]
mod host_mounts_tests;
pub mod image_contents;
pub mod image_index;
pub mod image_names;
pub mod image_reader;
pub mod last_lines;
pub mod launcher;
pub mod open_files;
pub mod options;
pub mod pace;
pub mod priority;
pub mod profile;
pub mod runtime;
pub mod secrets;
pub mod status;
pub mod user;
pub mod writers;
