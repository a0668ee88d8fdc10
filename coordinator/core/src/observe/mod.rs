//! Turns agents' reports and heartbeats into commands.

pub mod copies;
mod failures;
pub mod impairment;
pub mod liveness;
pub mod reports;
