//! Chooses hosts, addresses and ports for members.

pub mod agents;
pub mod ports;
pub mod scheduler;
pub mod shared_volumes;
pub mod single;
