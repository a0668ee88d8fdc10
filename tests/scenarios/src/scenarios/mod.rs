//! The scenarios, one folder per subject.

pub mod all_engines;
pub mod apps;
pub mod backups;
pub mod control_plane;
pub mod gateway;
pub mod hosts;
pub mod install;
pub mod mariadb;
pub mod nats;
pub mod network;
pub mod partial_failures;
pub mod platform;
pub mod postgres;
pub mod real_kernel;
pub mod redis;
pub mod s3;
pub mod security;
pub mod site;
pub mod waiting;
pub mod workloads;
