//! The replicated state, its stored formats, and the state machine that applies commands to it.
//!
//! A module imports only those listed before it; `tests/tidy` checks this.

pub mod model;

pub mod state;

pub mod apply;
