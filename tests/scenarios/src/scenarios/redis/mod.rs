//! Redis Cluster and replicated Redis.

pub mod cluster;
pub mod fenced;
pub mod full;
pub mod interrupted_reshard;
pub mod replicated;
