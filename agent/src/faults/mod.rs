//! Fault injection for drills.

pub mod active;
pub mod freezer;
pub mod injector;
mod units;
