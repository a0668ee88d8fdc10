//! Turns agents' reports and heartbeats into commands.

pub mod liveness;
pub mod reports;
