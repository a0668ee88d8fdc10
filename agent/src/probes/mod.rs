//! Health checks, guards and actions: the requests that a host plan tells the agent to send to members.

pub mod action;
pub mod disk;
pub mod prober;
pub mod request;
mod setup;
pub mod watchdog;
