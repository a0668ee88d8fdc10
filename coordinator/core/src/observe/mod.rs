//! Turns agents' reports and heartbeats into commands.

pub mod copies;
mod failures;
mod impairment;
pub mod liveness;
pub mod reports;
mod soundness;
pub mod symptom;
