//! Brings containers, networks and the disk to the state that the host plan describes.

pub mod diff;
pub mod release;
pub mod report;
pub mod restart;
pub mod steps;
pub mod tasks;
pub mod upkeep;
pub mod worker;
