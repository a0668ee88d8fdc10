//! PostgreSQL with Patroni and etcd.

pub mod bootstrap;
pub mod bulk_load;
pub mod connecting;
pub mod drill_faults;
pub mod drills;
pub mod etcd;
pub mod fenced;
pub mod operations;
pub mod platform;
pub mod quorum_loss;
pub mod scheduled_drill;
pub mod sync_modes;
pub mod update;
