//! PostgreSQL with Patroni and etcd.

pub mod bootstrap;
pub mod drills;
pub mod etcd;
pub mod operations;
pub mod quorum_loss;
pub mod sync_modes;
pub mod update;
