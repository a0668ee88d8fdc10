//! Redis Cluster and replicated Redis.

pub mod cluster;
pub mod fenced;
pub mod interrupted_reshard;
pub mod replicated;
