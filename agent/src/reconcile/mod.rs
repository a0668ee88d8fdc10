//! Brings containers, networks and the disk to the state that the host plan describes.

mod crashes;
pub mod diff;
pub mod failures;
mod provision;
pub mod quarantine;
pub mod release;
pub mod report;
pub mod restart;
pub mod runs;
pub mod steps;
pub mod tasks;
pub mod upkeep;
pub mod worker;
