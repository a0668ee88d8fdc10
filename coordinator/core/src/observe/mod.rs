//! Turns agents' reports and heartbeats into commands.

pub mod awaited;
pub mod copies;
pub mod disk_space;
pub mod disk_stamps;
mod failures;
pub(crate) mod findings;
mod impairment;
pub mod liveness;
pub mod reports;
mod soundness;
pub mod symptom;
