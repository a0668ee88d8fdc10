//! S3 storage.

pub mod cluster;
pub mod console;
pub mod dead_host;
pub mod heal;
pub mod late_return;
pub mod layouts;
pub mod metrics;
pub mod sdk;
pub mod transfers;
