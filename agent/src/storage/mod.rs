//! Members' data directories and files, and the disk that holds them.

pub mod copy;
pub mod devices;
pub mod disk;
pub mod encryption;
pub mod files;
pub mod known_volumes;
mod unpack;
pub mod usage;
pub mod volume_check;
pub mod volumes;
pub mod write_check;
pub mod writeback;
