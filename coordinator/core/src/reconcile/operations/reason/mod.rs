//! The statuses, notes and pauses of operations, by subject.

pub mod drill;
pub mod procedure;
pub mod replace;
pub mod settings;
pub mod step;
pub mod switchover;
pub mod update;
