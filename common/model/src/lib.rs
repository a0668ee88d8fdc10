//! Pure types shared by every part: ids, spec, host plan, observations, network, views. No I/O, no clock.

pub mod backup;
pub mod ca;
pub mod capabilities;
pub mod compat;
pub mod connection;
pub mod host_mount;
pub mod ids;
pub mod image;
pub mod link;
pub mod network;
pub mod observed;
pub mod packages;
pub mod plan;
pub mod predicate;
pub mod reason;
pub mod spec;
pub mod time;
pub mod trace;
pub mod view;
