//! The engines under what applications and their tools ordinarily do.
pub mod load;
pub mod s3;

pub mod databases;
pub mod mariadb;
pub mod pooled_switchover;
pub mod postgres_owner;
pub mod proxies;
pub mod read_only;
pub mod redis;
pub mod replication;
pub mod rollout;
pub mod versions;
