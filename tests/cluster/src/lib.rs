//! A test harness of real coordinator processes on loopback, and their clients. The assertions are in the tests; a harness
//! function that cannot continue panics with its last observation.

pub mod agent;
pub mod cluster;
pub mod node;
pub mod operator;
pub mod programs;
pub mod random;
pub mod register;
pub mod wait;
