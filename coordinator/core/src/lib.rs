//! Pure decisions: state, commands, apply, scheduler, reconcilers, kinds.
//!
//! ```text
//!  operator, agents ──▶ Command ──▶ Raft ──▶ apply ──▶ State ──▶ query ──▶ operator
//!                          ▲                             │
//!                          └──── reconcile (leader) ◀────┤
//!                                                        └──▶ plan ──▶ agents
//! ```
//!
//! No clock, no randomness, no I/O: the same state and time give the same answer on every coordinator.
//!
//! A module imports only those listed before it; `tests/tidy` checks this.

pub mod model;

pub mod state;

pub mod apply;

pub mod kind;

pub mod kinds;

pub mod facts;

pub mod observe;

pub mod placement;

pub mod images;

pub mod plan;

pub mod reconcile;

pub mod recovery;

pub mod query;

#[cfg(test)]
mod tests;
