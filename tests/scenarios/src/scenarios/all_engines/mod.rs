//! Scenarios that run against several engines on one platform.

pub mod confirmation;
pub mod drain;
pub mod drills;
pub mod drivers;
pub mod frozen_host;
pub mod host_loss;
pub mod lost_volume;
pub mod members;
pub mod metrics;
pub mod noisy_network;
pub mod one_writer;
pub mod outside;
pub mod platform;
pub mod power_cuts;
pub mod readers;
pub mod rollback;
pub mod singles;
pub mod unreachable_host;
