//! Pure decisions: the scheduler, host plans, reconcilers, and what operators are shown. Re-exports the state and the kinds, which they read.
//!
//! ```text
//!  operator, agents ──▶ Command ──▶ Raft ──▶ apply ──▶ State ──▶ status ──▶ operator
//!                          ▲                             │
//!                          └──── reconcile (leader) ◀────┤
//!                                                        └──▶ plan ──▶ agents
//! ```
//!
//! No clock, no randomness, no I/O: the same state and time give the same answer on every coordinator.
//!
//! A module imports only those listed before it; `tests/tidy` checks this.

pub use muster_kinds::{self as kinds, kind};
pub use muster_state::{apply, model, state};

pub mod facts;

pub mod observe;

pub mod placement;

pub mod images;

pub mod plan;

pub mod reconcile;

pub mod recovery;

pub mod spec;

pub mod describe;

pub mod updates;

pub mod status;

pub mod review;

pub mod problems;

pub mod report;

#[cfg(test)]
mod tests;
