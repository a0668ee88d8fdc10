//! MariaDB with Galera.

pub mod arbitrator;
pub mod cluster;
pub mod quorum_loss;
