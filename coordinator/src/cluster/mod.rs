//! This node as a member of the Raft cluster: its replica, proposals, peers and clock.

pub mod checks;
pub mod dialer;
pub mod group;
pub mod hello;
pub mod log_time;
pub mod proposer;
pub mod replica;
pub mod wall_clock;
