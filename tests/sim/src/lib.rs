//! Deterministic simulation of the core and the agent's decision logic. A seed reproduces a run exactly.
//!
//! See `docs/development/simulation.md` for what is simulated, what is checked, and how to repeat a failure.

pub mod apps;
pub mod clocks;
pub mod each_entry;
pub mod echoes;
pub mod engines;
pub mod fences;
pub mod fencing;
pub mod galera_partition;
pub mod growth;
pub mod host;
pub mod operators;
pub mod oracle;
pub mod permanent_loss;
pub mod plant;
pub mod questions;
pub mod rate;
pub mod replacements;
pub mod restored_disks;
pub mod restores;
pub mod rng;
pub mod s3_late_return;
pub mod scenario;
pub mod settings;
pub mod shutdowns;
pub mod spec;
pub mod uses;
pub mod volumes;
pub mod world;
