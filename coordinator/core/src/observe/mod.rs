//! Turns agents' reports and heartbeats into commands.

pub mod awaited;
mod copies;
mod failures;
pub(crate) mod findings;
pub mod impairment;
pub mod liveness;
pub mod reports;
