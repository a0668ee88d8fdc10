//! Fault injection for drills.

pub mod freezer;
pub mod injector;
mod units;
