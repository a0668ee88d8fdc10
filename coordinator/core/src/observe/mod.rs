//! Turns agents' reports and heartbeats into commands.

mod failures;
pub mod impairment;
pub mod liveness;
pub mod reports;
