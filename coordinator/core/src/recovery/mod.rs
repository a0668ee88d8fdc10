//! Rebuilding the state after the control plane was lost or restored from a snapshot.

pub mod adoption;
pub mod incarnation;
mod reason;
pub mod state_copy;
