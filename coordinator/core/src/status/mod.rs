//! The views of the platform and its services, explanations and traces.

pub mod detail;
pub mod explain;
mod jobs;
mod outage;
mod reachability;
mod reason;
pub mod traces;
pub mod tunnel;
pub mod view;
mod writes;
