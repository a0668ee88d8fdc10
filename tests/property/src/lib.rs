//! Test helpers for several crates: mutated input for parsers, byte fixtures of stored formats, and linearizability checks.

pub mod bytes;
mod committed;
mod history;
pub mod json;
pub mod register;
mod skipped;
mod target;
pub mod text;

pub use committed::committed;
pub use history::{History, Ticket};
pub use target::Target;
