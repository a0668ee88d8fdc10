//! Brings containers, networks and the disk to the state that the host plan describes.

mod crashes;
pub mod disk;
pub mod priorities;
mod provision;
pub mod quarantine;
mod renewal;
mod step_error;
pub mod steps;
pub mod tasks;
pub mod upkeep;
pub mod worker;
