//! What tests of several crates share: parsers under damaged input, committed bytes of formats, and histories of
//! concurrent clients. Decides nothing about any format.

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
