//! The agent: runs the containers of one host and reports their health. It knows no kind of service.
//!
//! The modules are layers, whose order is in `docs/development/code-layout.md`. The simulator runs [`decide`], which is pure.

pub mod container;
pub mod control;
mod copies;
pub mod decide;
pub mod doctor;
pub mod faults;
pub mod images;
pub mod lifecycle;
pub mod network;
pub mod probes;
pub mod reconcile;
pub mod shared;
pub mod state;
pub mod storage;
pub mod telemetry;

#[cfg(test)]
mod fixtures;
