//! Turns agents' reports and heartbeats into commands.

mod failures;
pub mod liveness;
pub mod reports;
