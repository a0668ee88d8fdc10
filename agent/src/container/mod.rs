//! Containers: how a member's plan becomes one, and the interface to Docker.

pub mod profile;
pub mod runtime;
pub mod status;
