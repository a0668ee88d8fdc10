//! Fault injection for drills.

pub mod injector;
mod units;
