//! The agent's decisions, as pure functions of the plan, the observations and the time, so that the simulator can run them.

pub mod diff;
pub mod disk_health;
pub mod disk_stamp;
pub(crate) mod down_hosts;
pub(crate) mod egress;
pub mod failures;
pub mod host;
pub mod leases;
pub mod network_problem;
pub mod outage;
pub mod packet_loss;
pub mod release;
pub mod report;
pub mod restart;
pub(crate) mod silence;
pub mod space;
pub mod watchdog;
