//! Deterministic simulation of the core and the agent's decision logic. A seed reproduces a run exactly.
//!
//! See `docs/development/simulation.md` for what is simulated, what is judged, and how a failure is replayed.

pub mod apart;
pub mod apps;
pub mod clocks;
pub mod each_entry;
pub mod echoes;
pub mod engines;
pub mod fences;
pub mod fencing;
pub mod for_good;
pub mod growth;
pub mod host;
pub mod late;
pub mod operators;
pub mod oracle;
pub mod plant;
pub mod questions;
pub mod rate;
pub mod replacements;
pub mod restores;
pub mod rng;
pub mod scenario;
pub mod settings;
pub mod spec;
pub mod uses;
pub mod volumes;
pub mod world;
