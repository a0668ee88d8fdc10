//! Rebuilding the state after the control plane was lost or restored from a snapshot.

pub mod adoption;
pub mod incarnation;
pub mod state_copy;
